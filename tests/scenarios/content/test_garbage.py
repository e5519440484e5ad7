"""The cluster's garbage collection destroys nothing that is pinned."""

from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import patch

import pytest
import trio

from node.content.upkeep import garbage_collection
from node.ipfs.repo_info import REPO_GC, encode_garbage
from node.rpc.methods import REPO_GC_LOCAL
from node.rpc.wire import EMPTY_STRUCT
from node.tracker.pinning.pin_batches import PinBatches
from pinstate.cid import cid_text
from tests.scenarios.content.steps import collect, stored
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, lone_block, pin, scenario


def serves_only_the_method_of_go(monkeypatch: pytest.MonkeyPatch, machine: Machine) -> None:
    """Give ``machine`` the collection of a Go peer, from its next start on."""
    streams = garbage_collection.GarbageCollection.streams

    def of_go(self: garbage_collection.GarbageCollection) -> dict[str, Any]:
        if self._consensus.peer_id != machine.peer:
            return streams(self)

        async def serve(_caller, arguments):
            await anext(arguments)
            yield encode_garbage(await self._collect_here_unless([]))

        return {str(REPO_GC_LOCAL): serve}

    monkeypatch.setattr(garbage_collection.GarbageCollection, "streams", of_go)


@scenario()
async def test_collection_of_another_member_gets_the_repogc_timeout(
    cluster: Cluster, monkeypatch
) -> None:
    collect_here = garbage_collection.GarbageCollection._collect_here_unless

    async def slowly(self, cids):
        await trio.sleep(5)
        return await collect_here(self, cids)

    monkeypatch.setattr(garbage_collection.GarbageCollection, "_collect_here_unless", slowly)
    monkeypatch.setattr("node.limits.GARBAGE_COLLECTION_S", 1)

    assert dict.fromkeys(cluster.machines) == await collect(cluster.machines[0])


@scenario()
async def test_lost_pins_are_restored_before_a_collection(cluster: Cluster, monkeypatch) -> None:
    first, second = cluster.machines
    monkeypatch.setattr(garbage_collection, "MAX_EXPOSED_PINS", 1)
    monkeypatch.setattr(garbage_collection, "MAX_RESTORING_PINS", 1)
    files = [await stored(File(str(n)), *cluster.machines[n % 2 :]) for n in range(4)]

    for asked, query in ((first, ""), (second, "local=true"), (first, "force=true")):
        second.kubo.pins.clear()
        assert {None} == set((await collect(asked, query)).values())
        assert all(file.is_on(second) and file.cid in second.kubo.pins for file in files)


@pytest.mark.parametrize("has_root", [True, False])
@scenario()
async def test_unpinned_blocks_of_a_pin_without_a_copy_stay(cluster: Cluster, has_root: bool):
    source, holder = cluster.machines
    file = File("exposed")
    source.kubo.add_blocks(file.blocks if has_root else file.leaves)
    await pin(holder, file.cid, holder)

    assert {source: {file.text}, holder: {file.text}} == await collect(holder)
    assert {source: {file.text}} == await collect(source, "local=true")
    reply = await holder.backend.rpc.call(source.peer, REPO_GC_LOCAL, EMPTY_STRUCT, timeout_s=99)
    assert file.text in REPO_GC.reply.decode(reply).error
    assert 400 == (await holder.request("POST /ipfs/gc?force=yes")).status
    assert file.leaves.keys() <= source.kubo.blocks.keys()

    source.kubo.on_removal = lambda *_: None  # That check forbids what the user now asks for.
    assert {source: None, holder: None} == await collect(holder, "force=true")
    assert {} == source.kubo.blocks


@scenario()
async def test_collection_waits_for_a_pin_that_is_being_fetched(cluster: Cluster) -> None:
    source, holder = cluster.machines
    file = File("late")
    source.kubo.add_blocks(file.blocks)
    await pin(holder, file.cid, holder)

    async def connect_soon() -> None:
        await trio.sleep(3)
        cluster.connect_kubos(cluster.machines)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(connect_soon)
        assert {source: None, holder: None} == await collect(source)
    assert (False, True) == (file.is_on(source), file.is_on(holder))


@scenario()
async def test_pin_of_one_block_stops_only_members_that_may_have_it(cluster: Cluster, monkeypatch):
    source, holder = cluster.machines
    block, direct = lone_block(b"block"), File("direct")
    await pin(holder, block, holder)
    await pin(holder, direct.cid, holder, options="mode=direct")

    assert {source: None, holder: None} == await collect(holder)

    source.kubo.add_blocks({block: b"block"})
    source.kubo.unreadable.add(block)
    assert {source: {cid_text(block)}, holder: None} == await collect(holder)

    monkeypatch.setattr(garbage_collection, "MAX_EXPOSED_PINS", 1)
    assert None not in (await collect(holder)).values()


@scenario()
async def test_silent_holder_stops_a_collection_only_if_it_is_the_last(cluster: Cluster) -> None:
    first, second = cluster.machines
    await stored(File("shared"), first, second)
    second.kubo.is_up = False

    found = await collect(first)
    assert (None, True) == (found[first], "does not answer" in found[second])

    second.kubo.is_up = True
    await trio.sleep(40)
    file = await stored(File("alone"), second)
    second.kubo.is_up = False

    assert {file.text} == (await collect(first))[first]


@scenario()
async def test_member_that_is_not_in_sync_collects_only_by_force(cluster: Cluster) -> None:
    first, second = cluster.machines
    second.crash(down_s=1000)

    assert "could not be checked" in (await collect(first, "local=true"))[first]
    assert {first: None} == await collect(first, "local=true&force=true")


@scenario()
async def test_collection_finds_damage_and_spares_the_good_blocks(cluster: Cluster) -> None:
    other, holder = cluster.machines
    file = await stored(File("damaged"), holder)
    holder.kubo.damage(file.cid, "empty")  # Kubo's collector would delete all leaves.

    assert {other: {file.text}, holder: {file.text}} == await collect(other)
    assert all(map(holder.kubo.has_intact, file.leaves))


@scenario()
async def test_unpinned_block_that_a_damaged_copy_needs_is_not_lost(cluster: Cluster) -> None:
    other, holder = cluster.machines
    file = await stored(File("needy"), holder)
    other.kubo.add_blocks(file.leaves)
    holder.kubo.damage(leaf := next(iter(file.leaves)), "missing")

    await collect(other, "local=true")

    assert other.kubo.has_intact(leaf) or file.is_on(holder)


@scenario()
async def test_holder_refuses_while_its_lost_pin_is_queued(cluster: Cluster) -> None:
    first, second = cluster.machines
    file = await stored(File("queued"), first, second)
    scheduler = second.backend.tracker._scheduler
    scheduler.pause()
    scheduler.resume = lambda **_: None  # As behind a long queue.
    second.kubo.pins.clear()

    assert {first: None, second: {file.text}} == await collect(first)


@scenario(has_go_holder=True)
async def test_member_that_cannot_refuse_is_not_asked_while_a_pin_has_no_copy(
    cluster: Cluster, monkeypatch
) -> None:
    python, go = cluster.machines
    serves_only_the_method_of_go(monkeypatch, go)
    go.crash()
    await trio.sleep(30)
    file, block = File("on go"), lone_block(b"block")
    go.kubo.add_blocks(file.blocks)
    await pin(python, file.cid, go)

    assert {python: None, go: None} == await collect(python)

    await pin(python, block, python)

    assert {python: None, go: {cid_text(block)}} == await collect(python)
    assert {python: None, go: None} == await collect(python, "force=true")
    assert file.is_on(go)


@scenario()
async def test_collection_asks_about_no_single_pin_of_a_healthy_cluster(cluster: Cluster) -> None:
    first, second = cluster.machines
    await stored(File("elsewhere"), second)
    first.backend.content.status.status = None

    with trio.fail_after(garbage_collection.SETTLE_S / 2):
        assert {first: None, second: None} == await collect(first)


@pytest.mark.parametrize("is_taken", [False, True], ids=["queued", "taken by its batch"])
@scenario()
async def test_collection_keeps_pins_that_follow_its_survey(
    cluster: Cluster, is_taken: bool
) -> None:
    member, _ = cluster.machines
    first, *files = (File(name) for name in "abc")
    paused, absent_in = garbage_collection.GarbageCollection.pins_paused, PinBatches._absent_in
    has_taken = trio.Event()

    async def ask_slowly(self, batch):
        has_taken.set()
        await trio.sleep(0.03)
        return await absent_in(self, batch)

    @asynccontextmanager
    async def pin_and_pause(self):
        # The first pin starts at once. The next two arrive soon after it, so they wait for a batch.
        for file in (first, *files):
            member.kubo.add_blocks(file.blocks)
            await pin(member, file.cid, member)
            await trio.sleep(0.05 if file is first else 0)
        if is_taken:
            await has_taken.wait()
        async with paused(self):
            yield

    with (
        patch.object(garbage_collection.GarbageCollection, "pins_paused", pin_and_pause),
        patch.object(PinBatches, "_absent_in", ask_slowly),
    ):
        await member.request("POST /ipfs/gc?local=true")
    await trio.sleep(3)

    assert [True] * 2 == [file.is_on(member) and file.cid in member.kubo.pins for file in files]


@scenario()
async def test_collection_finds_a_gap_in_a_stream_of_pins(cluster: Cluster) -> None:
    member, _ = cluster.machines
    garbage, files = File("garbage"), [File(str(number)) for number in range(200)]
    member.kubo.add_blocks(garbage.blocks)
    pinned = []

    async def stream() -> None:
        for file in files:
            # Pin before adding the blocks, because garbage collection may delete any unpinned block.
            await pin(member, file.cid, member)
            member.kubo.add_blocks(file.blocks)
            pinned.append(file)
            await trio.sleep(0.07)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stream)
        await trio.sleep(1)
        [result] = (await member.request("POST /ipfs/gc?local=true")).objects
        assert len(pinned) < len(files)
        nursery.cancel_scope.cancel()
    await trio.sleep(3)

    assert garbage.cid not in member.kubo.blocks, result
    assert all(file.is_on(member) for file in pinned)
