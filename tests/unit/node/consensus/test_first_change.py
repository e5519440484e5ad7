"""A follower of the pinset never starts from a state that lacks the pins of before a restart or a join."""

from contextlib import AsyncExitStack, aclosing
from types import SimpleNamespace

import pytest
import trio

from node import PinAdded, PinRemoved
from node.monitoring.watches import Watches
from pinstate import PinState
from raft_over_libp2p import Change, NoState, ProposalRefused, RaftConfig, StateLost
from raft_over_libp2p.storage.filesystem import read_file, replace_file
from tests.support.node.world import FIVE_PEERS, PEERS, a_world, pin

PINS = [pin(str(number)) for number in range(3)]
ONE_BY_ONE = {"raft": RaftConfig(max_append_entries=1, max_inflight_appends=1)}


@pytest.fixture
def crashing(monkeypatch) -> None:
    async def no_snapshot(*_: object) -> None:
        """Stop as after a crash."""

    monkeypatch.setattr("node.consensus.Consensus._prepare_shutdown", no_snapshot)


class SilentMembers:
    """Stands in for ``ClusterStatus``."""

    def find(self, _cid: bytes) -> None:
        return None

    async def status(self, _cid: bytes) -> None:
        await trio.sleep_forever()

    async def status_all(self, *_: object, **__: object):
        yield await trio.sleep_forever()


async def commit_pins(world) -> None:
    async with world.peer(PEERS[0]) as peer, world.peer(PEERS[1]):
        for each in PINS:
            await peer.log_pin(each)


@pytest.mark.parametrize("has_database", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_first_change_after_a_crash_waits_for_the_old_pins(
    autojump_clock, crashing, tmp_path, has_database
) -> None:
    async with a_world() as world:
        await commit_pins(world)
        async with world.peer(PEERS[0], database=tmp_path if has_database else None) as peer:
            changes = peer.changes()
            with trio.move_on_after(10) as waiting:
                await anext(changes)
            assert (True, None) == (waiting.cancelled_caught, changes.take())
            with pytest.raises(NoState):  # A local read does not wait.
                peer.state()
            async with world.peer(PEERS[1]):
                assert Change(PinState(PINS), None) == await anext(changes)


async def test_subscription_to_states_waits_for_the_pins_after_the_snapshot(
    autojump_clock, crashing
) -> None:
    async with a_world() as world:
        async with world.peer(PEERS[0], []) as peer:
            await peer.log_pin(PINS[0])
            await peer.raft.snapshot()
            await peer.log_pin(PINS[1])
        async with world.peer(PEERS[0], []) as peer, aclosing(peer._oplog.subscribe()) as states:
            assert 1 == len(peer.state())
            assert PinState(PINS[:2]) == await anext(states)


async def test_shutdown_ends_the_wait_without_a_change(autojump_clock, crashing) -> None:
    async with a_world() as world:
        await commit_pins(world)
        async with world.peer(PEERS[0]) as peer, trio.open_nursery() as nursery:
            changes, states = peer.changes(), peer._oplog.subscribe()
            nursery.start_soon(peer.shutdown)

            assert [] == [change async for change in changes]
            with pytest.raises(ProposalRefused):
                await anext(states)


async def test_peer_that_stopped_with_a_snapshot_needs_no_leader(autojump_clock) -> None:
    async with a_world() as world:
        async with world.peer(PEERS[0], []) as peer:
            await peer.log_pin(PINS[0])
        async with world.peer(PEERS[0], []) as peer:
            assert Change(PinState(PINS[:1]), None) == peer.changes().take()


async def test_new_cluster_of_one_yields_its_empty_state_without_a_leader(autojump_clock) -> None:
    async with a_world() as world, world.peer(PEERS[0], []) as peer:
        assert Change(PinState(), None) == peer.changes().take()
        assert Change(PinState(), None) == await anext(peer.changes())
        assert (0, None) == (trio.current_time(), peer.raft.leader())


async def test_new_cluster_of_several_yields_its_empty_state_without_a_write(
    autojump_clock,
) -> None:
    async with a_world() as world, world.peer(PEERS[0]) as one, world.peer(PEERS[1]) as two:
        with trio.fail_after(10):
            assert 2 * [Change(PinState(), None)] == [await anext(p.changes()) for p in (one, two)]


@pytest.mark.parametrize("first", [None, PinState([pin("first")])], ids=["empty", "first pinset"])
async def test_wiped_founder_yields_nothing_until_its_cluster_returns(
    autojump_clock, first
) -> None:
    def opened(number: int):
        return world.peer(PEERS[number], state=first)

    async with a_world() as world:
        async with opened(0) as peer, opened(1), opened(2):
            await peer.log_pin(PINS[0])
            await trio.sleep(2)
        world.wipe(PEERS[0])
        async with opened(0) as wiped:
            changes = wiped.changes()
            with trio.move_on_after(60) as waiting:
                await anext(changes)
            assert (True, None) == (waiting.cancelled_caught, changes.take())

            async with opened(1), opened(2):
                assert PINS[0].cid in (await anext(changes)).state


async def test_wiped_founder_that_votes_for_a_late_founder_yields_nothing(autojump_clock) -> None:
    """Its vote admits the wiped peer as a founder. Two of five voters still elect no leader."""
    without_pre_votes = {"raft": RaftConfig(pre_vote_disabled=True)}
    async with a_world(FIVE_PEERS) as world:
        async with AsyncExitStack() as stack:
            for peer in FIVE_PEERS[:4]:
                await stack.enter_async_context(world.peer(peer, FIVE_PEERS))
            await world.peers[FIVE_PEERS[0]].log_pin(PINS[0])
        world.wipe(FIVE_PEERS[0])
        async with (
            world.peer(FIVE_PEERS[0], FIVE_PEERS) as wiped,
            world.peer(FIVE_PEERS[4], FIVE_PEERS, **without_pre_votes),
        ):
            await trio.sleep(30)

            assert wiped.raft._driver.standing.is_admitted
            assert wiped.changes().take() is None


@pytest.mark.slow
@pytest.mark.parametrize("is_go", [False, True])
@pytest.mark.parametrize("by_snapshot", [False, True])
async def test_joining_peer_starts_from_the_pins_of_its_cluster(
    autojump_clock, is_go, by_snapshot
) -> None:
    config = RaftConfig(max_append_entries=1, max_inflight_appends=1, trailing_logs=0)
    async with (
        a_world() as world,
        world.peer(PEERS[0], [], raft=config) as leader,
        world.peer(PEERS[1], None) as new,
        trio.open_nursery() as nursery,
    ):
        if is_go:
            world.network.speak_only_go(leader.raft.server_id)
        for each in PINS:
            await leader.log_pin(each)
            if by_snapshot and each is PINS[0]:
                await leader.raft.snapshot()
        nursery.start_soon(leader.raft.add_nonvoter, str(new.peer_id))

        assert Change(PinState(PINS), None) == await anext(new.changes())


@pytest.mark.slow
async def test_member_that_lost_its_folder_returns_by_the_advice_that_it_gives(
    autojump_clock, caplog
) -> None:
    async with a_world() as world, world.peer(PEERS[0]) as peer, world.peer(PEERS[1]):
        async with world.peer(PEERS[2]) as third:
            await third.log_pin(PINS[0])
            await trio.sleep(2)
        kept = read_file(world.disks[PEERS[2]], "/peer/raft.member", 4096)
        world.wipe(PEERS[2])
        replace_file(world.disks[PEERS[2]], "/peer/raft.member", kept)
        with pytest.raises(StateLost, match="call log_rm_peer"):
            async with world.peer(PEERS[2]):
                pass

        await peer.log_rm_peer(PEERS[2])
        async with world.peer(PEERS[2], None) as third:
            assert "has lost its Raft state" in caplog.text
            await peer.log_add_peer(PEERS[2])
            assert Change(PinState(PINS[:1]), None) == await anext(third.changes())


@pytest.mark.slow
async def test_watch_of_a_joining_peer_reports_no_old_removal(autojump_clock) -> None:
    async with (
        a_world() as world,
        world.peer(PEERS[0], [], **ONE_BY_ONE) as leader,
        world.peer(PEERS[1], None) as new,
        trio.open_nursery() as nursery,
    ):
        for write in (leader.log_pin, leader.log_unpin, leader.log_pin):
            await write(PINS[0])
        watches = Watches(new, SilentMembers(), SimpleNamespace(with_names=str, unnamed=list))
        nursery.start_soon(watches.run)
        watch = watches.open()
        await leader.add_peer(new.peer_id)
        await new.ready()
        await leader.log_pin(PINS[1])

        async for event in watch:
            if isinstance(event, PinAdded | PinRemoved):
                break

        assert PinAdded(PINS[1]) == event
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("is_go", [False, True])
async def test_founder_that_lost_all_its_files_does_not_take_the_cluster_for_new(
    autojump_clock, is_go
) -> None:
    async with (
        a_world() as world,
        world.peer(PEERS[0], **ONE_BY_ONE) as peer,
        world.peer(PEERS[1], **ONE_BY_ONE),
    ):
        async with world.peer(PEERS[2]):
            for each in PINS:
                await peer.log_pin(each)
        world.wipe(PEERS[2])
        for other in PEERS[:2] if is_go else ():
            world.network.speak_only_go(str(other))
        async with world.peer(PEERS[2]) as wiped:
            assert Change(PinState(PINS), None) == await anext(wiped.changes())
