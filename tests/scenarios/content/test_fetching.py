"""Holders fetch small content in batches from the Kubos that they are connected to."""

from unittest.mock import patch

import pytest
import trio

from pinstate.cid import cid_text
from tests.simulation.content import fault_scripts
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.fetching import counted, pin_at_once, provide
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.stage import File, pin, scenario
from tests.simulation.content.uploading import before_commands, files_of
from tests.support.kubo.blocks import links_of, split
from tests.support.kubo.model import KuboPin
from tests.support.long_cases import first_in_ci

_OWN = KuboPin("recursive", "mine")


@scenario(kubo_s=0.0002)
async def test_small_files_share_their_calls_and_leave_no_other_pin(cluster: Cluster) -> None:
    cids, holder = provide(cluster, 60), cluster.machines[1]

    with counted(holder) as calls:
        await pin_at_once(holder, cids)
        await trio.sleep(2)

    assert set(cids) == holder.kubo.pins.keys()
    assert 1 <= calls["block/put"] <= calls["pin/add"] <= 8
    assert calls.total() < len(cids)


@pytest.mark.parametrize("obstacle", first_in_ci(1, ["missing root", "missing leaf", "large"]))
@scenario(kubo_s=0.0002)
async def test_content_that_does_not_arrive_holds_up_no_other_pin(
    cluster: Cluster, obstacle: str
) -> None:
    cids, (source, holder) = provide(cluster, 60), cluster.machines
    root, BLOCKS[root] = split(bytes(range(120)))
    *leaves, _ = BLOCKS[root]
    lacking = {"missing root": root, "missing leaf": leaves[0], "large": leaves[-1]}[obstacle]
    source.kubo.add_blocks({cid: block for cid, block in BLOCKS[root].items() if cid != lacking})
    limit = 4 if obstacle == "large" else 16

    with counted(holder) as calls, patch("node.ipfs.daemon._SMALL_DAG_BLOCKS", limit):
        await pin_at_once(holder, [*cids[:30], root, *cids[30:]])
        await trio.sleep(0.25 if obstacle == "large" else 0.55)

    assert calls["refs"]
    assert set(cids) == holder.kubo.pins.keys()
    status = f"GET /pins/{cid_text(root)}?local=true"
    assert "pinning" in repr(await holder.request(status))
    await trio.sleep(130)
    assert "no block arrived" in repr(await holder.request(status))


def test_pins_of_a_failed_batch_are_made_alone() -> None:
    fault_scripts.pins_of_a_failed_batch_are_made_alone()


@scenario(kubo_s=0.0002)
async def test_pin_that_the_operator_makes_during_a_shared_fetch_stays(cluster: Cluster) -> None:
    cids, holder = provide(cluster, 20), cluster.machines[1]
    refs, own = holder.kubo._do_refs, {}

    def pin_meanwhile(request):
        if not request.flag("recursive"):
            return refs(request)
        [parent] = request.cids
        own.update(dict.fromkeys(links_of(parent, holder.kubo.blocks[parent])[:1], _OWN))
        holder.kubo.pins.update(own)
        return refs(request)

    with patch.object(holder.kubo, "_do_refs", pin_meanwhile):
        await pin_at_once(holder, cids)
        await trio.sleep(2)

    assert own
    assert own.items() <= holder.kubo.pins.items()


@pytest.mark.parametrize("has_gap", [False, True])
@scenario(kubo_s=0.0002)
async def test_taker_keeps_whole_files_in_shared_calls(cluster: Cluster, *, has_gap: bool) -> None:
    (taker, holder), files = cluster.machines, [File(str(number)) for number in range(32)]
    for file in files:
        taker.kubo.add_blocks(file.blocks)
    if has_gap:
        del taker.kubo.blocks[next(cid for cid in files[5].blocks if cid != files[5].cid)]

    with counted(taker) as calls:
        async with trio.open_nursery() as nursery:
            for file in files:
                nursery.start_soon(pin, taker, file.cid, holder)

    assert {file.cid for file in files} - {
        files[5].cid if has_gap else b""
    } == taker.kubo.pins.keys()
    assert calls["pin/add"] <= 5
    assert calls["refs"] <= 5 + 17 * has_gap


@scenario(kubo_s=0.0002)
async def test_taker_keeps_whole_files_although_each_shared_call_stalls(cluster: Cluster) -> None:
    (taker, holder), lone = cluster.machines, File("lone")
    files, broken = {file.cid: file for file in files_of(80)}, set()
    for file in (*files.values(), lone):
        taker.kubo.add_blocks(file.blocks)

    def lose_a_leaf(command, request):
        if command == "pin/add" and len(request.cids) > 1:
            broken.add(request.cids[0])
            del taker.kubo.blocks[next(iter(files[request.cids[0]].leaves))]

    async def pin_and_check(cid):
        await pin(taker, cid, holder)
        assert cid in taker.kubo.pins or cid in broken

    before_commands(taker, lose_a_leaf)
    async with trio.open_nursery() as nursery:
        for cid in files:
            nursery.start_soon(pin_and_check, cid)
        await trio.sleep(1)
        await pin_and_check(lone.cid)

    assert broken
