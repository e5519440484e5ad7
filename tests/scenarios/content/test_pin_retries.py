"""A pin that lacks a block is read once for each retry, and is stored when that block appears."""

from collections import Counter
from unittest.mock import patch

import pytest
import trio

from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.tracker.integrity.healer import Healer
from tests.scenarios.content.steps import collect, stored
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, options_for, pin, scenario
from tests.simulation.content.uploading import before_commands, upload_each


def incomplete_on(holder: Machine, file: File) -> Counter[str]:
    """Store ``file`` without its last leaf. Return counts of its pins and of the reads of its first leaf."""
    (first, *_, last), calls = file.leaves, Counter[str]()
    holder.kubo.add_blocks({cid: block for cid, block in file.blocks.items() if cid != last})

    def count(command, request) -> None:
        if (command, request.cids) in [("pin/add", [file.cid]), ("block/get", [first])]:
            calls[command] += 1

    before_commands(holder, count)
    return calls


@pytest.mark.long
@scenario(has_transfers=True, pin_recover_interval_s=100)
async def test_incomplete_pin_is_read_once_in_each_interval(cluster: Cluster) -> None:
    (other, holder), file = cluster.machines, File("gap")
    calls = incomplete_on(holder, file)
    await pin(holder, file.cid, holder)

    with patch.object(Healer, "retry_all") as end_pauses:
        await trio.sleep(70)
        assert {"pin/add": 1, "block/get": 1} == calls
        for _ in range(10):
            await trio.sleep(10)
            assert "no block arrived" in (await holder.backend.tracker.status(file.cid)).error
    assert ({"pin/add": 2, "block/get": 2}, False) == (calls, end_pauses.called)

    other.kubo.add_blocks(file.blocks)
    await trio.sleep(40)
    assert file.cid in holder.kubo.pins


@pytest.mark.parametrize("trigger", ["recover", "upload"])
@scenario(has_transfers=True, pin_recover_interval_s=720)
async def test_user_ends_the_pause_of_an_incomplete_pin(cluster: Cluster, trigger: str) -> None:
    (other, holder), file = cluster.machines, File("gap")
    incomplete_on(holder, file)
    await pin(holder, file.cid, holder)
    await trio.sleep(45)

    if trigger == "upload":
        with trio.fail_after(1):
            await upload_each(other, [file], options_for(holder))
    else:
        other.kubo.add_blocks(file.blocks)
        await other.request(f"POST /pins/{file.text}/recover")
        await trio.sleep(6)

    assert file.cid in holder.kubo.pins


@scenario(has_transfers=True, pin_recover_interval_s=720)
async def test_pull_that_outlasts_the_pin_timeout_stores_the_pin(cluster: Cluster) -> None:
    (other, holder), file = cluster.machines, File("large")
    incomplete_on(holder, file)
    other.kubo.add_blocks(file.blocks)
    read = holder.kubo._do_block_get

    async def read_slowly(request):
        await trio.sleep(8)
        async for block in read(request):
            yield block

    holder.kubo._do_block_get = read_slowly
    await pin(holder, file.cid, holder)
    await trio.sleep(70)

    assert file.cid in holder.kubo.pins


@scenario(pin_recover_interval_s=720, repair_after_s=10)
async def test_automatic_repair_does_not_restart_a_failed_pin(cluster: Cluster) -> None:
    source, holder = cluster.machines
    file = await stored(File("gap"), source)
    calls = incomplete_on(holder, file)

    await pin(source, file.cid, source, holder)
    await trio.sleep(70)

    assert 1 == calls["pin/add"]
    assert "no block arrived" in (await holder.backend.tracker.status(file.cid)).error


@pytest.mark.long
@scenario(has_transfers=True, has_go_holder=True, pin_recover_interval_s=720)
async def test_failing_pushes_slow_down(cluster: Cluster) -> None:
    source, go = cluster.machines
    file = await stored(File("pushed"), source)

    with patch.object(IPFSDaemon, "put_blocks", side_effect=IPFSError("seeded")) as put:
        await pin(source, file.cid, go)
        await trio.sleep(250)
        before = put.call_count
        await trio.sleep(65)

    assert 0 < before == put.call_count


@scenario(has_transfers=True, pin_recover_interval_s=720)
async def test_pin_that_kills_the_daemon_rests_until_it_is_recovered(cluster: Cluster) -> None:
    holder, file = cluster.machines[1], File("fatal")
    holder.kubo.add_blocks(file.blocks)
    cluster.damage.cause(holder, next(iter(file.leaves)), "fatal")

    await pin(holder, file.cid, holder)
    await trio.sleep(60)

    assert 3 == len(holder.kubo.ends)
    assert "stopped during 3 attempts" in (await holder.backend.tracker.status(file.cid)).error
    holder.kubo.blocks.update(file.blocks)
    await holder.request(f"POST /pins/{file.text}/recover")
    await trio.sleep(2)
    assert file.cid in holder.kubo.pins


@pytest.mark.parametrize("first_reader", ["block/get", "pin/add"])
@scenario(has_transfers=True, pin_recover_interval_s=720, scrub_interval_s=0, is_quick=True)
async def test_pulls_and_attempts_to_pin_share_three_deaths(
    cluster: Cluster, first_reader: str
) -> None:
    holder, file = cluster.machines[1], File("gap")
    incomplete_on(holder, file)
    await pin(holder, file.cid, holder)
    await trio.sleep(70)
    pulls = holder.backend.tracker._scheduler.pulls

    cluster.damage.cause(holder, next(iter(file.leaves)), "fatal")
    pulls.allow(file.cid)
    pulls._queue.add(file.cid, after_s=0 if first_reader == "block/get" else 2)
    if first_reader == "pin/add":
        await holder.request(f"POST /pins/{file.text}/recover")
    await trio.sleep(60)

    assert [first_reader, "pin/add", "pin/add"] == [end.command for end in holder.kubo.ends]


@scenario(has_transfers=True, has_go_holder=True)
async def test_copy_whose_check_is_stopped_is_not_pushed(cluster: Cluster) -> None:
    source, go = cluster.machines
    file = await stored(File("fatal"), source)
    await source.backend.tracker.damage.deaths.note({file.cid: 2})

    await pin(source, file.cid, source, go)
    await trio.sleep(80)

    assert not go.kubo.blocks


def in_fetch_order(file: File) -> list[tuple[bytes, bytes]]:
    """Return the blocks of a deep ``file``, beginning with its root."""
    blocks = list(file.blocks.items())
    return blocks if blocks[0][0] == file.cid else blocks[::-1]


@pytest.mark.parametrize(
    ("collector", "at_once"), [("cluster", 0), ("cluster", 3), ("operator", 0)]
)
@scenario(pin_recover_interval_s=100)
async def test_collection_spares_a_retry_that_fetches_removed_blocks_again(
    cluster: Cluster, collector: str, at_once: int
) -> None:
    source, holder = cluster.machines
    file = await stored(File("deep", depth=30), source)
    blocks = in_fetch_order(file)
    holder.kubo.add_blocks(dict(blocks[:25]))
    await pin(source, file.cid, source, holder)
    await trio.sleep(40)
    if collector == "cluster":
        await collect(source)
    else:
        holder.kubo.blocks.clear()
    assert file.cid not in holder.kubo.blocks
    holder.kubo.add_blocks(dict(blocks[:at_once]))
    await trio.sleep(2 if collector == "cluster" else 70)
    assert (await holder.backend.tracker.status(file.cid)).error

    for cid, block in blocks[:10]:
        holder.kubo.add_blocks({cid: block})
        await trio.sleep(1)

    assert not (await holder.backend.tracker.status(file.cid)).error
    assert file.text in (await collect(source))[holder]
    assert file.cid in holder.kubo.blocks


@pytest.mark.parametrize("new_blocks", [0, 1])
@scenario(pin_recover_interval_s=720)
async def test_restarts_fail_only_a_pin_that_gets_no_further(cluster: Cluster, new_blocks: int):
    holder, file = cluster.machines[1], File("deep", depth=8)
    await pin(holder, file.cid, holder)

    for restarts in range(4):
        holder.kubo.add_blocks(dict(in_fetch_order(file)[: 1 + restarts * new_blocks]))
        await trio.sleep(6)
        holder.kubo.restart()
    holder.kubo.add_blocks(file.blocks)
    await trio.sleep(10)

    assert bool(new_blocks) == (file.cid in holder.kubo.pins)
