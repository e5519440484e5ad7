"""The ``state`` of ``Consensus.open`` reaches every member, or the program hears that it does not."""

from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest
import trio

from node import Consensus
from pinstate import Pin, PinState
from pinstate.errors import UnstorablePin
from raft_over_libp2p import (
    DataFolder,
    LocalProtocolError,
    MemoryStores,
    RaftConfig,
    ServerID,
    StateLost,
)
from raft_over_libp2p.core.ready import HardState, SnapshotMeta
from raft_over_libp2p.gate.first_state import EMPTY, fingerprint_of
from raft_over_libp2p.gate.standing import Standing
from raft_over_libp2p.gate.survivors import TERM_GAP
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.transport.host_claims import HostClaim
from raft_over_libp2p.types import Configuration, LogEntry, LogType
from raft_over_libp2p.wire.log_entry import encode_entry
from tests.support.node.world import FIVE_PEERS, World, a_world, pin

A, B, C, D, E = FIVE_PEERS
THREE = [A, B, C]


def named(*names: str) -> PinState:
    return PinState(Pin.of(pin(name).cid, name=name) for name in names)


OLD, SAME_SIZE = named("old 1", "old 2"), named("old 1", "old 3")


async def names_at(member: Consensus) -> set[str]:
    await member.wait_for_sync(timeout_s=30)
    return {each.name for each in member.state()}


def warnings_in(caplog: pytest.LogCaptureFixture) -> str:
    return "\n".join(each.message for each in caplog.records if each.levelname == "WARNING")


async def expect_refusal(world: World, founders: list, state: PinState, peer=C) -> None:
    with pytest.raises(LocalProtocolError, match="founded with different states"):
        async with world.peer(peer, founders, state=state):
            await trio.sleep(30)
    with DataFolder.open("/peer/raft", ServerID(str(peer)), fs=world.disks[peer]) as folder:
        assert 1 == folder.log.last_index()


@pytest.mark.parametrize("has_database", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_joiner_gets_the_first_pinset_and_passes_it_on(
    autojump_clock, tmp_path: Path, caplog, has_database: bool
) -> None:
    def opened(peer, first, state=None):
        return world.peer(peer, first, tmp_path / str(peer) if has_database else None, state=state)

    async with a_world(THREE) as world, opened(A, [], OLD) as founder:
        assert OLD == founder.state()
        async with opened(B, None) as second, opened(C, None) as third:
            await founder.log_add_peer(B)
            await second.ready(timeout_s=30)
            await founder.transfer_leadership(B)
            await second.log_add_peer(C)
            await third.log_unpin(pin("old 1"))

            assert 3 * [{"old 2"}] == [await names_at(each) for each in (founder, second, third)]
    assert "" == warnings_in(caplog)


async def test_joiner_with_pins_of_its_own_is_refused_and_can_join_without_them(
    autojump_clock,
) -> None:
    async with a_world(THREE) as world, world.peer(A, []) as founder:
        with pytest.raises(ValueError, match=r"only this member would have.*log_pin"):
            async with world.peer(B, None, state=OLD):
                pytest.fail("the block began")

        async with world.peer(B, None) as joiner:
            await founder.log_add_peer(B)
            await joiner.log_pin(Pin.of(pin("new").cid, name="new"))
            assert {"new"} == await names_at(joiner)


@pytest.mark.parametrize("is_killed", [False, True])
async def test_new_state_never_enters_a_cluster_that_was_founded_without_one(
    autojump_clock, is_killed: bool
) -> None:
    async with a_world([A]) as world:
        world.disks[A].sync_directory("/")
        async with world.peer(A, []) as founder:
            await founder.log_pin(Pin.of(pin("new").cid, name="new"))
            killed = world.disks[A].crash(Random(0))  # It has no snapshot.
        if is_killed:
            world.disks[A] = killed

        with pytest.raises(ValueError, match="only this member") if is_killed else nullcontext():
            async with world.peer(A, [], state=OLD) as reopened:
                assert {"new"} == await names_at(reopened)


async def test_peer_that_names_a_running_cluster_as_founders_keeps_no_state_in_it(
    autojump_clock,
) -> None:
    async with a_world(THREE) as world, world.peer(A, [A, B]) as first, world.peer(B, [A, B]):
        await first.ready()
        with pytest.raises(LocalProtocolError, match="founded with different states"):
            async with world.peer(C, [A, B], state=OLD):
                await trio.sleep(30)


async def test_state_at_a_reopening_changes_nothing(autojump_clock, caplog) -> None:
    async with a_world([A]) as world:
        world.disks[A].sync_directory("/")
        async with world.peer(A, [], state=OLD) as founder:
            await founder.log_unpin(pin("old 1"))
            killed = world.disks[A].crash(Random(0))  # It has no later snapshot.
        for state in (None, OLD, named("other")):
            world.disks[A] = killed.crash(Random(0))
            async with world.peer(A, [], state=state) as reopened:
                assert {"old 2"} == await names_at(reopened)
    assert "" == warnings_in(caplog)


@pytest.mark.slow
async def test_power_failure_at_each_step_of_the_founding_loses_no_pin(autojump_clock) -> None:
    rng, images = Random(1), []
    async with a_world([A]) as world:
        disk = world.disks[A]
        disk.sync_directory("/")
        disk.after_change = lambda: images.extend(disk.crash(rng) for _ in range(3))
        async with world.peer(A, [], state=OLD):
            disk.after_change = None

        assert len(images) > 60
        for world.disks[A] in images:
            async with world.peer(A, [], state=OLD) as reopened:
                assert {"old 1", "old 2"} == await names_at(reopened)
                assert reopened.status().core.snapshot_index


async def test_founder_that_lost_its_folder_founds_no_second_cluster(autojump_clock) -> None:
    async with a_world([A]) as world:
        world.disks[A].open_file("/peer/raft.member", create=True).close()
        with pytest.raises(StateLost):
            async with world.peer(A, [], state=OLD):
                pass


async def test_pin_that_no_snapshot_can_hold_is_refused_and_the_folder_stays_new(
    autojump_clock,
) -> None:
    async with a_world([A]) as world:
        with pytest.raises(UnstorablePin, match="too large"):
            async with world.peer(A, [], state=PinState([pin("a").replace(name="n" * 2**21)])):
                pass
        async with world.peer(A, [], state=OLD) as founder:
            assert OLD == founder.state()


@pytest.mark.parametrize(("usual", "odd"), [(OLD, None), (None, OLD), (OLD, SAME_SIZE)], ids=str)
async def test_founder_with_another_state_stops_and_the_majority_goes_on(
    autojump_clock, usual, odd
) -> None:
    async with (
        a_world(THREE) as world,
        world.peer(A, state=usual) as first,
        world.peer(B, state=usual),
    ):
        await expect_refusal(world, THREE, odd)
        assert {str(C): "was founded with another state"} == first.status().unusable
        await first.log_pin(Pin.of(pin("new").cid, name="new"))

        world.wipe(C)
        async with world.peer(C, state=usual) as corrected:
            assert {"new", *(each.name for each in usual or ())} == await names_at(corrected)


async def test_order_of_the_pins_does_not_matter(autojump_clock, caplog) -> None:
    names = list(map(str, range(50)))
    async with (
        a_world(THREE) as world,
        world.peer(A, [A, B], state=named(*names)),
        world.peer(B, [A, B], state=named(*reversed(names))) as second,
    ):
        assert set(names) == await names_at(second)
    assert "" == warnings_in(caplog)


@asynccontextmanager
async def led_by_a_joiner(*, speaks_only_go: bool, meets_founders: bool = False):
    """Yield a world in which D has joined and leads, and the founder C has not started yet."""
    async with a_world(FIVE_PEERS) as world, AsyncExitStack() as stack:
        if speaks_only_go:
            world.network.speak_only_go(ServerID(str(D)))
        for peer, first in ((A, THREE), (B, THREE), (D, None)):
            await stack.enter_async_context(world.peer(peer, first, state=first and OLD))
        await world.peers[A].ready()
        await world.leader.raft.join(str(D))
        await world.leader.transfer_leadership(D)
        if not meets_founders:
            world.network.partition([str(A), str(B)], [str(C)])
        yield world


@pytest.mark.parametrize(
    ("speaks_only_go", "meets_founders", "odd"),
    [(False, False, SAME_SIZE), (True, False, None), (True, True, SAME_SIZE)],
    ids=["by the leader's greeting", "by the size of its snapshot", "by a founder's greeting"],
)
async def test_late_founder_with_another_state_stops_under_a_leader_that_joined(
    autojump_clock, speaks_only_go: bool, meets_founders: bool, odd
) -> None:
    async with led_by_a_joiner(
        speaks_only_go=speaks_only_go, meets_founders=meets_founders
    ) as world:
        await expect_refusal(world, THREE, odd)


async def test_member_that_joined_under_go_compares_late_founders(autojump_clock) -> None:
    async with led_by_a_joiner(speaks_only_go=True) as world, world.peer(E, None) as joiner:
        await world.leader.raft.join(str(E))
        await world.leader.transfer_leadership(joiner.peer_id)

        await expect_refusal(world, THREE, SAME_SIZE)


@pytest.mark.parametrize("state", [OLD, SAME_SIZE], ids=["right", "wrong"])
async def test_late_founder_that_meets_only_a_go_leader_is_compared_afterwards(
    autojump_clock, caplog, state: PinState
) -> None:
    async with led_by_a_joiner(speaks_only_go=True) as world, world.peer(C, state=state) as late:
        await late.ready(timeout_s=30)
        world.network.heal()
        await trio.sleep(5)
        await world.leader.transfer_leadership(A)
        await late.wait_for_sync(timeout_s=30)

    assert (state is SAME_SIZE) == (f"{C} was founded with another state" in warnings_in(caplog))


async def test_founder_without_a_possible_majority_stops_before_any_election(
    autojump_clock,
) -> None:
    async with a_world(FIVE_PEERS) as world, AsyncExitStack() as stack:
        for peer in (A, B):  # Two of four are no majority, but they leave C none either.
            await stack.enter_async_context(world.peer(peer, [A, B, C, D], state=OLD))

        await expect_refusal(world, [A, B, C, D], None)


async def test_member_with_commits_never_stops_for_a_founder_with_another_state(
    autojump_clock,
) -> None:
    async with a_world(THREE) as world, world.peer(A, [A, B], state=OLD) as first:
        async with world.peer(B, [A, B], state=OLD):
            await first.log_unpin(pin("old 1"))
        world.wipe(B)

        await expect_refusal(world, [A, B], None, peer=B)

        assert ["old 2"] == [each.name for each in first.state()]


async def test_later_snapshot_of_a_go_leader_replaces_the_state_of_a_late_founder(
    autojump_clock,
) -> None:
    async with led_by_a_joiner(speaks_only_go=True) as world:
        await world.leader.log_unpin(pin("old 1"))
        await world.leader.raft.snapshot()

        async with world.peer(C, state=named("of another size")) as late:
            assert {"old 2"} == await names_at(late)


async def test_founder_without_a_first_pinset_does_not_warn_of_go(autojump_clock, caplog) -> None:
    async with a_world(THREE) as world:
        world.network.speak_only_go(ServerID(str(B)))
        async with world.peer(A, [A, B]) as first, world.peer(B, [A, B]):
            await first.ready(timeout_s=30)

    assert "" == warnings_in(caplog)


@pytest.mark.parametrize(
    "change", ["none", "empty snapshot", "recovery", "adopted snapshot", "compacted"]
)
def test_folder_shows_its_first_state_only_while_the_log_continues_it(change: str) -> None:
    stores, first = MemoryStores("a"), Configuration.of_voters("a")
    assert fingerprint_of(stores) is None
    bootstrap_cluster(stores, first)

    if change == "recovery":
        stores.stable.save(HardState(TERM_GAP))
    elif change != "none":
        index = 1 if change == "empty snapshot" else 9
        meta = SnapshotMeta(index=index, term=1, configuration=first, configuration_index=1)
        write_snapshot(stores.snapshots, meta, [b"" if index == 1 else b"state"], 0)
        if change == "compacted":  # In the case before, a crash has prevented this.
            stores.log.reset(10)

    assert (EMPTY if change in {"none", "empty snapshot"} else None) == fingerprint_of(stores)


@pytest.mark.parametrize("founders", [[], THREE])
async def test_founder_claims_its_host_before_it_writes(
    autojump_clock, monkeypatch, founders
) -> None:
    other, own = (HostClaim(str(A), claims) for claims in 2 * [set()])
    monkeypatch.setattr("node.consensus.component.host_claim_of", lambda _transport: own)
    other.note_members([str(A)])
    async with a_world([A]) as world:
        with other.held(), pytest.raises(LocalProtocolError) if founders else nullcontext():
            async with world.peer(A, founders, state=OLD):
                pass

        with DataFolder.open("/peer/raft", ServerID(str(A)), fs=world.disks[A]) as folder:
            assert bool(founders) == folder.is_fresh


async def test_founder_that_starts_after_the_next_snapshots_gets_the_cluster_s_state(
    autojump_clock, caplog
) -> None:
    few = {"raft_max_snapshots": 1, "raft": RaftConfig(trailing_logs=0)}
    async with a_world(THREE) as world:
        for _ in range(2):
            async with world.peer(A, state=OLD, **few) as first, world.peer(B, state=OLD, **few):
                await first.log_unpin(pin("old 1"))
                await trio.sleep(1)
        async with (
            world.peer(A, **few),
            world.peer(B, **few),
            world.peer(C, state=named("other")) as late,
        ):
            assert {"old 2"} == await names_at(late)
            assert late._cluster_store.first_state is None
        with DataFolder.open("/peer/raft", ServerID(str(C)), fs=world.disks[C]) as folder:
            assert fingerprint_of(folder) is None  # Otherwise it would refuse a right founder.
    assert "may differ" not in warnings_in(caplog)


async def test_founder_with_a_state_stops_beside_a_founder_that_runs_go(autojump_clock) -> None:
    async with a_world(THREE) as world:
        world.network.speak_only_go(ServerID(str(B)))
        async with world.peer(B, [A, B]):
            with pytest.raises(LocalProtocolError, match="runs Go, and would not get the state"):
                async with world.peer(A, [A, B], state=OLD):
                    await trio.sleep(30)

            world.wipe(A)
            async with world.peer(A, [A, B]) as corrected:
                await corrected.log_pin(pin("a"))


async def test_founder_that_cannot_be_compared_causes_a_warning(
    autojump_clock, caplog, monkeypatch
) -> None:
    def as_in_0_7(standing: Standing, *peers):
        own = greeting_for(standing, *peers)
        return replace(own, first_state=None) if peers[0] == str(A) else own

    greeting_for = Standing.greeting_for
    async with a_world(THREE) as world:
        monkeypatch.setattr(Standing, "greeting_for", as_in_0_7)
        async with world.peer(A, [A, B], state=OLD) as first, world.peer(B, [A, B], state=OLD):
            assert {"old 1", "old 2"} == await names_at(first)

    assert f"{B} runs Go or an earlier release" in warnings_in(caplog)


async def test_cluster_that_release_0_7_founded_with_a_state_goes_on(autojump_clock) -> None:
    """Release 0.7 did not write a founder's ``state`` argument to disk until its next snapshot."""
    first = Configuration.of_voters(*(ServerID(str(peer)) for peer in THREE))
    async with a_world(FIVE_PEERS) as world, AsyncExitStack() as stack:
        for peer in THREE:
            with DataFolder.open("/peer/raft", ServerID(str(peer)), fs=world.disks[peer]) as folder:
                bootstrap_cluster(folder, first)
                folder.stable.save(HardState(2))
                encode_entry(noop := LogEntry(2, 2, LogType.NOOP, b""))
                folder.log.write(None, [noop])
                meta = SnapshotMeta(index=2, term=2, configuration=first, configuration_index=1)
                write_snapshot(folder.snapshots, meta, OLD.snapshot_chunks(), 0)
            member = await stack.enter_async_context(world.peer(peer, THREE, state=OLD))
        await member.log_unpin(pin("old 1"))
        for each in member.state():  # The upgrade step.
            await member.log_pin(each)
        await stack.enter_async_context(world.peer(D, None))
        await member.log_add_peer(D)

        assert 4 * [{"old 2"}] == [await names_at(each) for each in world.peers.values()]
