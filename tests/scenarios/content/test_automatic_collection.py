"""A member above ``gc_watermark`` collects its garbage by itself, and harms no pin or upload."""

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import pairwise
from unittest.mock import patch

import pytest
import trio

from node.blocks.block_stream import Parcel, send_parcels
from node.content.status.surveyor import Surveyor
from node.content.upkeep.garbage_collection import GarbageCollection
from node.errors import IPFSError
from node.ipfs import awaited_pins
from node.ipfs.repo_info import encode_block
from node.space import automatic_collection
from node.space.automatic_collection import QUIET_S
from node.tracker.integrity.healer import Healer
from node.tracker.tracker import IPFSTracker
from node.work.backoff import Backoff
from node.work.task import BackgroundTask
from tests.scenarios.content.steps import stored
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, lone_block, options_for, pin, scenario
from tests.simulation.content.uploading import ADD, before_commands, body_of
from tests.support.long_cases import first_in_ci

WITHIN_S = 90
_NEVER_S = 100
"""A collection that has not begun after this time is not due."""
_CALM = {"pin_recover_interval_s": 7200, "scrub_interval_s": 0, "repair_after_s": 0}


@dataclass
class Watch:
    """When the Kubo of a member began each collection and each unpin."""

    collections: list[float] = field(default_factory=list)
    unpins: list[float] = field(default_factory=list)
    on_collection: Callable[[], None] = lambda: None

    def note(self, command: str, _request: object) -> None:
        if command == "repo/gc":
            self.collections.append(trio.current_time())
            self.on_collection()
        elif command == "pin/rm":
            self.unpins.append(trio.current_time())

    @property
    def shortest_quiet_s(self) -> float:
        return min(at - unpin for at in self.collections for unpin in self.unpins if unpin <= at)

    async def until_collection(self) -> None:
        begun = trio.Event()
        self.on_collection = begun.set
        with trio.fail_after(WITHIN_S):
            await begun.wait()


async def watched(machine: Machine, watermark: float = 0.001, **settings: object) -> Watch:
    """Restart ``machine`` with the setting. By default, it is above the watermark with any content."""
    cluster, watch = machine.cluster, Watch()
    changed = replace(cluster.config.cluster, gc_watermark=watermark, **settings)
    with patch.object(cluster, "config", replace(cluster.config, cluster=changed)):
        machine.crash()
        await trio.sleep(5)
    before_commands(machine, watch.note)
    await trio.sleep(15)
    return watch


async def restart(machine: Machine) -> None:
    with patch.object(machine.cluster, "config", machine.process._config):
        machine.crash()
        await trio.sleep(5)


async def remove(machine: Machine, file: File) -> None:
    assert (await machine.request(f"DELETE /pins/{file.text}")).is_success


async def leave_garbage(machine: Machine, name: str = "garbage") -> File:
    await remove(machine, file := await stored(File(name), machine))
    return file


async def upload(taker: Machine, file: File, *holders: Machine) -> None:
    reply = await taker.request(f"{ADD}&{options_for(*holders)}", body_of(file))
    assert reply.is_success, reply
    assert all(file.is_on(holder) and file.cid in holder.kubo.pins for holder in holders)


def obstacle_of(machine: Machine) -> str:
    return machine.backend.content.collector.obstacle


def task_of(machine: Machine) -> BackgroundTask:
    return machine.backend.content.collector.tasks[0]


def spy(owner: type, name: str):
    return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


# -- when it runs


@pytest.mark.long
@pytest.mark.parametrize("follower_mode", first_in_ci(1, [False, True]))
@scenario(**_CALM)
async def test_space_of_a_removed_pin_returns_once(cluster: Cluster, follower_mode: bool) -> None:
    other, member = cluster.machines
    watch = await watched(member, follower_mode=follower_mode)
    kept, gone = File("kept"), File("gone")
    for file in (kept, gone):
        member.kubo.add_blocks(file.blocks)
        other.kubo.add_blocks(file.blocks)
        assert (await other.request(f"POST /pins/{file.text}?replication=-1")).is_success
    await trio.sleep(_NEVER_S)
    assert [] == watch.collections

    await remove(other, gone)
    await trio.sleep(WITHIN_S)

    assert (kept.blocks, True) == (member.kubo.blocks, gone.is_on(other))
    await trio.sleep(_NEVER_S)
    await restart(member)
    await trio.sleep(_NEVER_S)
    assert 1 == len(watch.collections)


@scenario(**_CALM)
async def test_member_collects_only_above_the_watermark_or_on_a_full_disk(cluster: Cluster):
    _, member = cluster.machines
    watch = await watched(member, 50)
    await leave_garbage(member)
    member.kubo.max_bytes = 2 * member.kubo.size_bytes + 1
    await trio.sleep(_NEVER_S)
    assert [] == watch.collections

    member.kubo.max_bytes -= 2
    await watch.until_collection()

    member.kubo.max_bytes = 1_000_000
    await trio.sleep(30)
    await leave_garbage(member)
    await trio.sleep(_NEVER_S)
    with patch.object(member.backend.content.collector, "_full_peers", return_value={member.peer}):
        await trio.sleep(2 * _NEVER_S)
    assert 2 == len(watch.collections)


@pytest.mark.long
@scenario(**_CALM)
async def test_unpin_before_a_restart_counts_and_the_start_delays_it(cluster: Cluster) -> None:
    _, member = cluster.machines
    watch = await watched(member)
    await leave_garbage(member, "first")
    await watch.until_collection()
    await trio.sleep(1)
    file = await leave_garbage(member, "second")
    await trio.sleep(3)

    crashed_at = trio.current_time()
    await restart(member)
    await trio.sleep(WITHIN_S)

    assert not file.is_on(member)
    assert watch.collections[-1] >= crashed_at + QUIET_S


@pytest.mark.long
@scenario(**_CALM)
async def test_failed_upload_counts_unless_the_last_collection_freed_little(cluster: Cluster):
    other, member = cluster.machines
    watch = await watched(member)
    await stored(File("kept"), member)
    await leave_garbage(member)
    await trio.sleep(_NEVER_S)
    with pytest.raises(IPFSError):
        async with member.backend.content.upload_room.uploading():
            raise IPFSError("an upload fails before it has stored a block")
    await trio.sleep(_NEVER_S)
    assert 2 == len(watch.collections)

    with pytest.raises(IPFSError):
        async with member.backend.content.upload_room.uploading():
            raise IPFSError("it fails again")
    await upload(other, File("pushed"), member)
    await trio.sleep(_NEVER_S)
    assert 2 == len(watch.collections)

    await leave_garbage(member)
    await watch.until_collection()


@pytest.mark.long
@scenario(**_CALM)
async def test_collection_by_command_leaves_none_due(cluster: Cluster) -> None:
    _, member = cluster.machines
    watch = await watched(member, 50)
    await stored(File("kept"), member)
    await leave_garbage(member)
    await trio.sleep(5)

    await member.request("POST /ipfs/gc")
    member.kubo.max_bytes = member.kubo.size_bytes
    await trio.sleep(_NEVER_S)

    assert 1 == len(watch.collections)


@scenario(size=3, has_store=True, has_go_holder=True, **_CALM)
async def test_only_a_member_that_pins_on_kubo_has_the_task(cluster: Cluster) -> None:
    assert not cluster.machines[1].backend.content.collector.is_enabled
    for machine in cluster.machines:
        await watched(machine)

    enabled = [machine.backend.content.collector.is_enabled for machine in cluster.machines]
    assert [False, True, False] == enabled


# -- moved copies


@pytest.mark.long
@scenario(**_CALM)
async def test_collection_follows_a_move_after_60_to_90_s(cluster: Cluster) -> None:
    target, source = cluster.machines
    cluster.connect_kubos(cluster.machines)
    watch = await watched(source)
    file = await stored(File("moved"), source)

    await pin(source, file.cid, target)
    await trio.sleep(120)

    assert QUIET_S <= watch.shortest_quiet_s <= WITHIN_S
    assert (False, True) == (file.is_on(source), file.is_on(target))


@pytest.mark.long
@scenario(**_CALM)
async def test_steady_uploads_neither_fail_nor_starve_the_collection(cluster: Cluster) -> None:
    holder, taker = cluster.machines
    watch = await watched(taker)
    taker.kubo.collection_s = 5
    began = trio.current_time()

    for number in range(60):
        await upload(taker, File(str(number)), holder)
        await trio.sleep(3)

    assert len(watch.collections) >= 2
    assert watch.collections[0] <= began + WITHIN_S
    assert watch.shortest_quiet_s >= QUIET_S
    await trio.sleep(2 * WITHIN_S)
    assert {} == taker.kubo.blocks


@scenario(**_CALM)
async def test_copy_with_its_evidence_stays_while_a_collection_is_prepared(cluster: Cluster):
    target, source = cluster.machines
    cluster.connect_kubos(cluster.machines)
    watch = await watched(source)
    file = await stored(File("moved"), source)
    holders, is_prepared = source.backend.content.holders, trio.Event()
    verified, verify = holders.verified, GarbageCollection.verify_own_copies

    async def verified_late(*arguments, **options):
        await is_prepared.wait()
        return await verified(*arguments, **options)

    async def verify_slowly(garbage: GarbageCollection) -> bool:
        is_prepared.set()
        await trio.sleep(8)
        return await verify(garbage)

    holders.verified = verified_late
    await pin(source, file.cid, target)
    with patch.object(GarbageCollection, "verify_own_copies", verify_slowly):
        await leave_garbage(source)
        await watch.until_collection()
        assert file.cid in source.kubo.pins

    await trio.sleep(2 * WITHIN_S)
    assert not file.is_on(source)


# -- guards


@scenario(**_CALM)
async def test_pin_without_a_copy_holds_it_back_until_that_pin_is_removed(cluster: Cluster):
    other, member = cluster.machines
    watch = await watched(member)
    await pin(other, (dead := File("dead")).cid, other)
    cluster.connect_kubos(cluster.machines)

    with spy(Surveyor, "unusual") as surveys:
        await leave_garbage(member)
        await trio.sleep(300)
    assert ([], 1) == (watch.collections, surveys.call_count)
    assert f"{dead.text} (no holder reports a copy)" in obstacle_of(member)
    assert "`raft-node pin rm`" in obstacle_of(member)
    await upload(member, passing := File("passing"), other)
    await trio.sleep(10)
    assert passing.cid not in member.kubo.pins

    await remove(other, dead)
    await trio.sleep(20)
    assert "" == obstacle_of(member)
    await watch.until_collection()
    assert 0 == task_of(member).total_failures


@pytest.mark.long
@scenario(**_CALM)
async def test_obstacle_ends_when_no_collection_is_due(cluster: Cluster) -> None:
    other, member = cluster.machines
    await watched(member)
    await pin(other, File("dead").cid, other)
    await leave_garbage(member)
    await trio.sleep(WITHIN_S)
    assert obstacle_of(member)

    member.kubo.max_bytes *= 1000
    await trio.sleep(40)

    assert "" == obstacle_of(member)


@scenario(**_CALM)
async def test_collection_finds_own_damage_before_kubo_deletes_the_leaves(cluster: Cluster):
    _, member = cluster.machines
    watch = await watched(member)
    file = await stored(File("damaged"), member)
    member.kubo.damage(file.cid, "empty")

    await leave_garbage(member)
    await trio.sleep(_NEVER_S)

    assert [] == watch.collections
    assert f"{file.text} (a copy is damaged)" in obstacle_of(member)


@pytest.mark.long
@scenario(**_CALM)
async def test_collection_ends_no_pause_and_has_no_other_member_verify(cluster: Cluster) -> None:
    other, member = cluster.machines
    watch = await watched(member)
    await stored(File("whole"), other)
    damaged, dead = await stored(File("damaged"), member), File("dead")
    member.kubo.damage(next(iter(damaged.leaves)), "missing")
    await member.request(f"POST /pins/{damaged.text}/recover")
    await pin(other, dead.cid, other, member)
    await trio.sleep(60)

    with (
        spy(IPFSTracker, "_retry") as retries,
        spy(Healer, "retry_all") as all_healings,
        spy(Healer, "_request") as healings,
        spy(Healer, "verify") as verifications,
    ):
        await leave_garbage(member)
        await trio.sleep(WITHIN_S)

    assert ([], True) == (watch.collections, dead.text in obstacle_of(member))
    assert (0, 0, 0) == (retries.call_count, all_healings.call_count, healings.call_count)
    assert other.backend.tracker._healer not in [
        call.args[0] for call in verifications.call_args_list
    ]


@scenario(size=3, **_CALM)
async def test_member_that_is_down_holds_it_back_only_as_the_last_holder(cluster: Cluster):
    _, down, member = cluster.machines
    watch = await watched(member)
    await stored(File("shared"), down, member)
    alone = await stored(File("alone"), down)
    down.switch_off()
    await trio.sleep(30)

    await leave_garbage(member)
    await trio.sleep(WITHIN_S)
    assert ([], True) == (watch.collections, alone.text in obstacle_of(member))

    await remove(member, alone)
    await watch.until_collection()


@pytest.mark.long
@scenario(**_CALM)
async def test_member_without_a_leader_fails_visibly_and_collects_later(cluster: Cluster):
    other, member = cluster.machines
    watch = await watched(member, 50)
    await leave_garbage(member)
    await trio.sleep(5)
    other.crash(math.inf)
    await trio.sleep(30)

    member.kubo.max_bytes = member.kubo.size_bytes
    await trio.sleep(240)
    assert ([], True) == (watch.collections, task_of(member).is_failing)

    other.switch_on()
    await trio.sleep(240)
    assert (1, False) == (len(watch.collections), task_of(member).is_failing)


@pytest.mark.long
@scenario(**_CALM)
async def test_collection_that_kubo_aborts_is_repeated_ever_more_rarely(cluster: Cluster):
    _, member = cluster.machines
    watch = await watched(member)

    with patch.object(member.kubo, "_broken_links", return_value=["could not retrieve links"]):
        await leave_garbage(member)
        await trio.sleep(480)

    *_, shorter, longer = (later - at for at, later in pairwise(watch.collections))
    assert 60 < 1.5 * shorter < longer
    assert task_of(member).is_failing
    assert "could not retrieve links" in task_of(member).last_error


@scenario(**_CALM)
async def test_member_that_shares_its_kubo_does_not_collect(cluster: Cluster) -> None:
    other, member = cluster.machines
    other.kubo.id = member.kubo.id
    other.kubo.restart()
    watch = await watched(member)

    await leave_garbage(member)
    await trio.sleep(_NEVER_S)

    assert [] == watch.collections
    assert f"{other} uses the same IPFS daemon" in obstacle_of(member)


# -- uploads


@pytest.mark.parametrize("makes_room", [True, False])
@scenario(**_CALM)
async def test_upload_through_a_full_member_waits_for_its_collection(
    cluster: Cluster, makes_room: bool
) -> None:
    _, member = cluster.machines
    watch, new = await watched(member), File("new")
    kept, gone = [await stored(File(name), member) for name in ("kept", "gone")]
    member.kubo.limit_bytes = member.kubo.size_bytes if makes_room else 1
    member.kubo.collection_s = 20
    await trio.sleep(20)
    await remove(member, gone)
    await watch.until_collection()
    assert member.peer in member.backend.monitor.full_peers()

    with trio.fail_after(30):
        reply = await member.request(f"{ADD}&replication=2", body_of(new))

    assert (makes_room, makes_room) == (reply.is_success, new.is_on(member))
    assert (True, False) == (kept.is_on(member), gone.is_on(member))


@pytest.mark.long
@scenario(**_CALM)
async def test_long_overlapping_uploads_delay_the_collection_only_for_a_while(cluster: Cluster):
    _, member = cluster.machines
    watch = await watched(member)

    async def slow_upload() -> None:
        async with member.backend.ipfs.gate.uploading():
            began = trio.current_time()
            await trio.sleep(70)
            assert all(at < began for at in watch.collections)

    async with trio.open_nursery() as nursery:
        await leave_garbage(member)
        for _ in range(16):
            nursery.start_soon(slow_upload)
            await trio.sleep(25)
        assert 1 == len(watch.collections)


@pytest.mark.parametrize("collection_s", first_in_ci(1, [20, 120]))
@scenario(size=3, **_CALM)
async def test_uploads_wait_for_a_holder_that_collects(cluster: Cluster, collection_s: int):
    taker, _, holder = cluster.machines
    watch = await watched(holder)
    holder.kubo.collection_s = collection_s
    await leave_garbage(holder)
    await watch.until_collection()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(upload, holder, File("own"), holder)
        for number in range(12):
            nursery.start_soon(upload, taker, File(str(number)), holder)
            await trio.sleep(0.5)
        assert File("garbage").blocks == holder.kubo.blocks


@scenario(**_CALM)
async def test_uploads_whose_blocks_are_collected_before_the_commit_send_them_again(
    cluster: Cluster,
) -> None:
    taker, holder = cluster.machines
    watch = await watched(holder)
    holder.kubo.collection_s = 120
    commit, is_collecting, delays_s = taker.backend.pins.pin, trio.Event(), iter(range(16))

    async def commit_late(*arguments, **options):
        await is_collecting.wait()
        await trio.sleep(next(delays_s))  # The later pins are queued behind the first ones.
        return await commit(*arguments, **options)

    await leave_garbage(holder)
    watch.on_collection = is_collecting.set
    with patch.object(taker.backend.pins, "pin", commit_late):
        async with trio.open_nursery() as nursery:
            for number in range(16):
                nursery.start_soon(upload, taker, File(str(number)), holder)


async def push(sender: Machine, file: File, holder: Machine) -> None:
    blocks = [encode_block(cid, data) for cid, data in file.blocks.items()]
    await send_parcels(sender.backend.rpc, holder.peer, [Parcel(blocks, lambda: None)])


async def announce(machine: Machine, version: str) -> None:
    machine.backend.directory.version = version
    await trio.sleep(20)


@pytest.mark.parametrize(("pushes_after_s", "commit_s"), [(None, 20), (None, 120), (5, 0)])
@scenario(**_CALM)
async def test_upload_of_a_go_member_that_is_acknowledged_is_not_lost(
    cluster: Cluster, pushes_after_s: int | None, commit_s: int
) -> None:
    """Go pushes the blocks, commits the pin, and answers. It keeps no copy."""
    go, holder = cluster.machines
    watch = await watched(holder)
    await announce(go, "1.1.6")
    holder.kubo.collection_s, file = 10, File("of go")

    await leave_garbage(holder)
    if pushes_after_s is None:  # The blocks arrive just before the collection.
        while holder.backend.ipfs.gate._uploads.is_open:
            await push(go, file, holder)
            await trio.sleep(1)
    else:
        await watch.until_collection()
        await trio.sleep(pushes_after_s)
        await push(go, file, holder)
    await trio.sleep(commit_s)
    await pin(go, file.cid, holder)
    await trio.sleep(WITHIN_S)

    assert watch.collections
    assert file.blocks == holder.kubo.blocks


@scenario(**_CALM)
async def test_upload_of_a_go_member_without_a_pin_holds_it_back_for_a_while(cluster: Cluster):
    go, holder = cluster.machines
    watch = await watched(holder)
    await announce(go, "1.1.6")
    await push(go, aborted := File("aborted"), holder)
    await trio.sleep(40)

    await leave_garbage(holder)
    await trio.sleep(_NEVER_S)
    assert f"an upload through {go} has no pin yet" in obstacle_of(holder)
    assert ([], 0) == (watch.collections, task_of(holder).total_failures)

    with patch.object(awaited_pins, "AWAITED_S", 0):
        await trio.sleep(WITHIN_S)
    assert (False, "") == (aborted.is_on(holder), obstacle_of(holder))


@pytest.mark.long
@pytest.mark.parametrize("version", ["1.1.6", "0.4.0"])
@scenario(**_CALM)
async def test_blocks_that_await_no_pin_do_not_delay_it(cluster: Cluster, version: str) -> None:
    """Garbage collection does not wait for an upload whose pin is committed or whose sender has a copy."""
    sender, holder = cluster.machines
    watch = await watched(holder)
    await announce(sender, "")
    await push(sender, file := File("sent"), holder)
    await announce(sender, version)

    if version == "0.4.0":
        await leave_garbage(holder)
    else:
        await remove(sender, await stored(file, holder))

    await watch.until_collection()


@pytest.mark.long
@scenario(**_CALM)
async def test_failed_uploads_are_collected_on_the_taker_and_on_the_holder(cluster: Cluster):
    taker, holder = cluster.machines
    await watched(taker)
    watch = await watched(holder)
    await upload(holder, kept := File("kept"), holder)
    await upload(taker, also_kept := File("also"), taker, holder)
    await trio.sleep(_NEVER_S)
    assert [] == watch.collections

    with patch.object(taker.backend.pins, "pin", side_effect=IPFSError("no commit")):
        reply = await taker.request(f"{ADD}&{options_for(holder)}", body_of(file := File("failed")))
    assert (False, True) == (reply.is_success, file.is_on(holder))
    await trio.sleep(WITHIN_S)

    assert also_kept.blocks == taker.kubo.blocks
    assert kept.blocks | also_kept.blocks == holder.kubo.blocks


@scenario(**_CALM)
async def test_pin_that_is_made_while_the_collection_waits_keeps_its_blocks(cluster: Cluster):
    other, member = cluster.machines
    await watched(member)
    await pin(other, lone_block(b"nobody has this"), other)  # The collection waits for this pin.
    file = await leave_garbage(member)
    with spy(GarbageCollection, "_settle") as settle, trio.fail_after(WITHIN_S):
        while not settle.called:  # noqa: ASYNC110 - the mock clock makes this cheap
            await trio.sleep(0.5)
    await trio.sleep(2)
    await pin(other, file.cid, other)
    await trio.sleep(_NEVER_S)
    assert file.is_on(member)


@pytest.mark.long
@scenario(**_CALM)
async def test_steady_removals_do_not_have_all_copies_read_again_and_again(cluster: Cluster):
    _, member = cluster.machines
    watch = await watched(member)
    [leaf, *_] = (await stored(File("kept"), member)).leaves
    await trio.sleep(20)
    reads = member.kubo.reads[leaf]
    for number in range(3):
        await leave_garbage(member, str(number))
        await watch.until_collection()
        await trio.sleep(5)
    assert reads + 1 == member.kubo.reads[leaf]


@pytest.mark.long
@scenario(**_CALM)
async def test_collections_that_follow_no_unpin_become_rare(cluster: Cluster) -> None:
    _, member = cluster.machines
    watch = await watched(member)
    for number in range(30):
        member.kubo.add_blocks(File(str(number)).blocks)
        with pytest.raises(IPFSError):
            async with member.backend.content.upload_room.uploading():
                raise IPFSError("the disk has refused the rest")
        await trio.sleep(20)
    assert [True, True] == [
        b - a > 120 * 2**n for n, (a, b) in enumerate(pairwise(watch.collections))
    ]


@pytest.mark.long
@scenario(**_CALM)
async def test_small_uploads_cause_a_collection_only_when_they_add_up(
    cluster: Cluster,
):
    holder, taker = cluster.machines
    watch = await watched(taker)
    for number in range(10):
        await stored(File(f"kept {number}"), taker)

    with patch.object(automatic_collection, "_LITTLE", 0.3):
        for number in range(2):
            await upload(taker, File(f"rare {number}"), holder)
        await trio.sleep(_NEVER_S)
        assert [] == watch.collections

        for number in range(5):
            await upload(taker, File(f"many {number}"), holder)
        await watch.until_collection()


@scenario(**_CALM)
async def test_one_small_upload_is_collected_after_a_long_wait(cluster: Cluster) -> None:
    holder, taker = cluster.machines
    watch = await watched(taker)

    with patch.multiple(automatic_collection, _LITTLE=10, _SMALL_UPLOADS_S=_NEVER_S + 50):
        await upload(taker, file := File("small"), holder)
        await trio.sleep(_NEVER_S)
        assert file.is_on(taker)

        await watch.until_collection()
        await trio.sleep(5)
        assert (False, True) == (file.is_on(taker), file.is_on(holder))


async def longest_wait_s(member: Machine, within_s: float) -> float:
    """Return how long the automatic collection has held an upload at most."""
    waits_s, until = [], trio.current_time() + within_s
    while (began := trio.current_time()) < until:
        async with member.backend.ipfs.gate.uploading():
            waits_s.append(trio.current_time() - began)
        await trio.sleep(1)
    return max(waits_s)


@pytest.mark.long
@scenario(**_CALM)
async def test_one_long_upload_does_not_stall_the_others(cluster: Cluster) -> None:
    _, member = cluster.machines
    await watched(member)
    await leave_garbage(member)

    async with member.backend.ipfs.gate.uploading():
        assert await longest_wait_s(member, 150) < 1


@scenario(**_CALM)
async def test_pin_without_a_copy_stalls_uploads_only_briefly(cluster: Cluster) -> None:
    other, member = cluster.machines
    await watched(member)
    await pin(other, File("dead").cid, other)
    await leave_garbage(member)

    with patch.object(automatic_collection, "_PATIENCE", Backoff(60, 60)):  # as in a later attempt
        assert 0 < await longest_wait_s(member, WITHIN_S) < 15


@scenario(**_CALM)
async def test_full_member_advises_to_wait_only_for_a_collection_that_comes(cluster: Cluster):
    _, member = cluster.machines
    await watched(member)
    file = await stored(File("pinned"), member)
    member.kubo.add_blocks(File("of the operator").blocks)
    member.kubo.limit_bytes = member.kubo.size_bytes

    async def problems() -> str:
        await trio.sleep(10)
        return str((await member.request("GET /raft/overview")).objects[0]["problems"])

    assert "not pinned; run `raft-node ipfs gc`" in await problems()
    await remove(member, file)
    assert "not pinned; wait for the automatic collection" in await problems()


@pytest.mark.long
@scenario(**_CALM)
async def test_status_says_that_a_stream_of_slow_pins_holds_it_back(cluster: Cluster) -> None:
    other, member = cluster.machines
    watch = await watched(member)
    await leave_garbage(member)
    files, obstacles = [File(str(number)) for number in range(40)], []

    for fetched, new in pairwise(files):
        await pin(other, new.cid, other)
        await trio.sleep(5)
        other.kubo.add_blocks(fetched.blocks)
        obstacles.append(obstacle_of(member))

    assert ([], True) == (watch.collections, all(obstacles[-12:]))
    assert any("attempts found unfinished pins" in text for text in obstacles)
