"""A member removes blocks only while its own pins are paused, and deletes none that they need."""

from contextlib import suppress
from types import SimpleNamespace

import pytest
import trio
from starlette.responses import Response

from node.errors import IPFSError
from node.http.proxy.app import build_proxy
from node.ipfs.car import Block
from node.ipfs.pin_gate import DaemonBusy
from tests.scenarios.content.steps import altered_blocks_of, collect, search_of_nobody, stored
from tests.simulation.content.asgi import send_request
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin, scenario
from tests.simulation.content.uploading import count_commands, upload_each
from tests.support.kubo.model import KuboPin


async def long_pin(cluster: Cluster) -> File:
    """Return a file that the first member stores, and of which the second one has only the root."""
    source, holder = cluster.machines
    file = await stored(File("long"), source)
    holder.kubo.add_blocks({file.cid: file.blocks[file.cid]})
    await pin(source, file.cid, source, holder)
    await trio.sleep(2)
    return file


def altered_block(machine: Machine) -> Block:
    """Give ``machine`` an unpinned block with a wrong hash, and return the good block."""
    block = Block(*File("altered").leaves.popitem())
    machine.kubo.add_blocks({block.cid: b"altered"})
    return block


async def stores_after_connecting(cluster: Cluster, file: File) -> bool:
    cluster.connect_kubos(cluster.machines)
    await trio.sleep(4)
    return file.cid in cluster.machines[1].kubo.pins


@pytest.mark.parametrize("query", ["", "force=true"])
@scenario()
async def test_holder_refuses_to_collect_the_blocks_of_a_running_pin(cluster: Cluster, query: str):
    (source, holder), file = cluster.machines, await long_pin(cluster)
    calls = count_commands(holder)

    found = await collect(source, query)

    assert (None, True) == (found[source], file.text in found[holder])
    assert (0, bool(query)) == (calls["repo/gc"], bool(calls["pin/update"]))
    assert await stores_after_connecting(cluster, file)


@scenario(pin_recover_interval_s=720)
async def test_collection_pauses_the_retry_of_a_failed_pin(cluster: Cluster) -> None:
    file = await long_pin(cluster)
    await trio.sleep(25)

    with trio.fail_after(5):
        assert dict.fromkeys(cluster.machines) == await collect(cluster.machines[0])

    assert await stores_after_connecting(cluster, file)


@scenario()
async def test_removal_of_an_altered_block_pauses_a_running_pin(cluster: Cluster) -> None:
    holder, file = cluster.machines[1], await long_pin(cluster)
    block = altered_block(holder)

    with trio.fail_after(2):
        await holder.backend.ipfs.remove_if_altered(block.cid)

    assert block.cid not in holder.kubo.blocks
    assert await stores_after_connecting(cluster, file)


@pytest.mark.long
@scenario()
async def test_unasked_removals_that_hang_delay_uploads_only_briefly(cluster: Cluster) -> None:
    holder = cluster.machines[0]
    holder.kubo.pins[File("lost").cid] = KuboPin("recursive", "")  # Each block/rm waits for it.
    calls = count_commands(holder)
    for file in map(File, "abcd"):
        holder.kubo.add_blocks({file.cid: b"altered"})
        await pin(holder, file.cid, holder)

    for number in range(30):
        await trio.sleep(3)
        with trio.fail_after(8):
            assert (await upload_each(holder, [File(str(number))]))[0].is_success

    assert 1 == calls["block/rm"]


@scenario()
async def test_pins_do_not_time_out_while_they_are_paused(cluster: Cluster) -> None:
    holder, file = cluster.machines[1], await long_pin(cluster)
    for number in range(12):  # More than the workers, so that some pins move to the slow queue.
        await pin(holder, File(str(number)).cid, holder)
    await trio.sleep(5)

    async with holder.backend.ipfs.gate.closed(waits_for_uploads=True):
        late = File("late")
        await pin(holder, late.cid, holder)
        await trio.sleep(25)
    await trio.sleep(5)

    assert ["", ""] == [(await holder.backend.tracker.status(f.cid)).error for f in (file, late)]
    assert await stores_after_connecting(cluster, file)


@scenario()
async def test_resumed_pin_keeps_a_pin_that_was_made_meanwhile(cluster: Cluster) -> None:
    holder, file, own = cluster.machines[1], await long_pin(cluster), KuboPin("recursive", "mine")

    async with holder.backend.ipfs.gate.closed(waits_for_uploads=False):
        holder.kubo.add_blocks(file.blocks)
        holder.kubo.pins[file.cid] = own
    await trio.sleep(2)

    assert own is holder.kubo.pins[file.cid]


@scenario()
async def test_pins_resume_when_a_removal_is_cancelled(cluster: Cluster) -> None:
    holder, file = cluster.machines[1], await long_pin(cluster)

    for after_s in (0.5, 3):
        with trio.move_on_after(after_s):
            async with holder.backend.ipfs.gate.closed(waits_for_uploads=True):
                await trio.sleep_forever()

    assert await stores_after_connecting(cluster, file)
    assert (await upload_each(holder, [File("new")]))[0].is_success


@pytest.mark.parametrize(("takes_s", "is_refused"), [(5, False), (15, True)])
@scenario()
async def test_collection_spares_a_running_upload(cluster: Cluster, takes_s: int, is_refused: bool):
    taker = cluster.machines[0]
    add = taker.kubo._do_add

    async def add_slowly(request):
        async for answer in add(request):
            await trio.sleep(takes_s)
            yield answer

    async def collect_soon() -> None:
        await trio.sleep(1)
        refusal = "refused, because an upload is running; try again later"
        assert {taker: refusal if is_refused else None} == await collect(taker, "local=true")

    taker.kubo._do_add = add_slowly
    async with trio.open_nursery() as nursery:
        nursery.start_soon(collect_soon)
        assert (await upload_each(taker, [File("slow")]))[0].is_success


@scenario()
async def test_upload_stores_no_block_during_a_collection(cluster: Cluster) -> None:
    taker, file = cluster.machines[0], File("late")

    async with trio.open_nursery() as nursery, taker.backend.content.garbage.pins_paused():
        nursery.start_soon(upload_each, taker, [file])
        await trio.sleep(5)
        assert not taker.kubo.blocks

    assert file.cid in taker.kubo.pins


@scenario()
async def test_proxy_passes_block_rm_on_only_while_pins_are_paused(cluster: Cluster) -> None:
    holder, config = cluster.machines[1], cluster.config

    async def forward(request, _target, send) -> None:
        assert 0 == holder.backend.ipfs.gate.open_for_s
        await Response()(request.scope, request.receive, send)

    async def proxy(scope, receive, send) -> None:
        upstream = SimpleNamespace(forward=forward)
        app = build_proxy(holder.backend, config.proxy, config.proxy_target, upstream)
        await app(scope | {"raw_path": scope["path"].encode()}, receive, send)

    assert (await send_request(proxy, "POST /api/v0/block/rm?arg=a", b"")).is_success
    file = await long_pin(cluster)
    refusal = await send_request(proxy, "POST /api/v0/block/rm?arg=a", b"")
    assert f"{file.text} is being pinned" in str(refusal)


@scenario()
async def test_nothing_is_removed_while_a_cancelled_removal_waits(cluster: Cluster) -> None:
    machine = cluster.machines[0]
    ipfs, block, calls = machine.backend.ipfs, altered_block(machine), count_commands(machine)
    altered = altered_blocks_of(machine, ipfs)
    altered.hold(block)

    async with machine.kubo.lock.for_pin(File("own").cid):
        with suppress(IPFSError):
            await ipfs.remove_if_altered(block.cid)
        assert "earlier" in await altered.replace(search_of_nobody(machine, ipfs), lambda: None)
        with pytest.raises(DaemonBusy, match="earlier"):
            async with machine.backend.content.garbage.pins_paused():
                pass

    assert (1, 0) == (calls["block/rm"], calls["repo/verify"])
