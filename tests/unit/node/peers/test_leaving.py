"""A peer that removes itself at its stop, and returns with its log."""

from contextlib import suppress
from pathlib import PurePosixPath
from random import Random

import pytest
import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.consensus.component import SHUTDOWN_STEP_S
from node.peers.absence_note import Absence, AbsenceNote
from node.peers.leaving import LEAVE_S, Departure, Outcome
from raft_over_libp2p.core.leader import Leader
from raft_over_libp2p.errors import DiskFull, OutcomeUnknown, RaftError, StorageError
from raft_over_libp2p.storage.filesystem import replace_file
from raft_over_libp2p.types import Suffrage
from tests.support.long_cases import first_in_ci
from tests.support.node.world import FIVE_PEERS, PEERS, pin
from tests.support.raft.fake_filesystem import FakeFileSystem
from tests.unit.node.peers.join_rig import line, serve
from tests.unit.node.peers.pods import running

A, B, C = PEERS


def test_leaving_fits_into_the_time_for_a_shutdown() -> None:
    assert limits.API_GRACE_S + LEAVE_S + SHUTDOWN_STEP_S < limits.SHUTDOWN_S


def test_a_change_of_the_note_survives_every_crash() -> None:
    disk, folder = FakeFileSystem(), PurePosixPath("/raft")
    disk.mkdir("/raft")
    disk.sync_directory("/")

    AbsenceNote(disk, folder).write(Absence(is_non_voter=True))
    written = {AbsenceNote(image, folder).read().is_non_voter for image in disk.crash_images(100)}
    AbsenceNote(disk, folder).delete()
    deleted = {AbsenceNote(image, folder).exists for image in disk.crash_images(100)}

    assert ({True}, {False}) == (written, deleted)


def test_a_damaged_note_is_named() -> None:
    disk = FakeFileSystem()
    replace_file(disk, "/ABSENT", b"{")

    with pytest.raises(StorageError, match="/ABSENT is damaged"):
        AbsenceNote(disk, PurePosixPath("/")).read()


@pytest.mark.slow
@pytest.mark.parametrize("role", ["leader", "follower", "non-voter"])
async def test_a_peer_leaves_and_returns_in_the_same_history(
    autojump_clock: trio.abc.Clock, role: str
) -> None:
    async with running(A, B, C) as pods:
        world = pods.world
        peer = (world.leader if role == "leader" else world.followers[0]).peer_id
        other = world.peers[next(each for each in PEERS if each != peer)]
        if role == "non-voter":
            await world.leader.raft.demote_voter(str(peer))
            await trio.sleep(1)
        log_id = world.peers[peer].history().log_id

        assert Departure(Outcome.DONE) == await pods.leave(peer)
        await pods.stop(peer)
        await other.log_pin(pin("meanwhile"), timeout_s=0.5)  # No election is needed.
        assert peer not in other.peers()

        await pods.start(peer)
        with trio.fail_after(30):
            await pods.rejoin(peer)
        back = world.peers[peer]
        assert back.state().get(pin("meanwhile").cid)
        assert log_id == back.history().log_id
        assert (role != "non-voter") == world.leader.raft.configuration().is_voter(str(peer))


@pytest.mark.slow
async def test_a_peer_that_stops_while_it_is_added_still_leaves(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B) as pods, trio.open_nursery() as nursery:
        await pods.start(C)
        pods.note(C).write(Absence(is_non_voter=False))
        assert Outcome.UNKNOWN is (await pods.leave(C)).outcome

        nursery.start_soon(pods.world.leader.log_add_peer, line(C))
        assert Departure(Outcome.DONE) == await pods.leave(C)


@pytest.mark.slow
async def test_a_learner_that_leaves_returns_as_a_voter(
    autojump_clock: trio.abc.Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(A, B) as pods:
        await pods.start(C)
        leader = pods.world.leader
        monkeypatch.setattr(Leader, "_has_caught_up", lambda *_: False)
        with pytest.raises(OutcomeUnknown):
            await leader.raft.join(str(C), timeout_s=3)
        assert Suffrage.STAGING is pods.world.peers[C].raft.configuration().suffrage(str(C))

        assert Departure(Outcome.DONE) == await pods.leave(C)
        monkeypatch.undo()
        await pods.stop(C)
        await pods.start(C)
        with trio.fail_after(30):
            await pods.rejoin(C)

        assert leader.raft.configuration().is_voter(str(C))


async def test_the_last_voter_stays(autojump_clock: trio.abc.Clock) -> None:
    async with running(A) as pods:
        assert Departure(Outcome.NOT_DONE, "it is the last voter") == await pods.leave(A)
        assert not pods.note(A).exists


@pytest.mark.slow
async def test_a_peer_stays_if_the_others_would_have_no_majority(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B, C) as pods:
        down, leaving = (each.peer_id for each in pods.world.followers)
        await pods.stop(down)

        departure = await pods.leave(leaving)

        assert Outcome.NOT_DONE is departure.outcome
        assert f"cannot store entries: {down}" in departure.reason
        await pods.world.leader.log_pin(pin("still works"), timeout_s=1)


@pytest.mark.slow
@pytest.mark.parametrize("is_go", [False, True])
async def test_a_voter_that_has_lost_its_log_does_not_count_for_the_majority(
    autojump_clock: trio.abc.Clock, is_go: bool
) -> None:
    async with running(A, B, C) as pods:
        lost, leaving = (each.peer_id for each in pods.world.followers)
        await pods.stop(lost)
        pods.world.wipe(lost)
        pods.world.network.isolate(str(lost))  # It does not get the log again.
        await pods.start(lost)
        if is_go:
            serve(pods.world, lost, lacks="Cluster.Report")

        departure = await pods.leave(leaving)

        assert Outcome.NOT_DONE is departure.outcome
        assert str(lost) in departure.reason
        await pods.world.leader.log_pin(pin("still works"), timeout_s=1)


@pytest.mark.slow
async def test_a_voter_with_a_full_disk_does_not_count_for_the_majority(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B, C) as pods:
        full, leaving = (each.peer_id for each in pods.world.followers)
        pods.world.disks[full].full_writes = range(2**62)

        assert Outcome.NOT_DONE is (await pods.leave(leaving)).outcome


@pytest.mark.slow
async def test_the_only_voter_that_reaches_the_others_stays(autojump_clock: trio.abc.Clock) -> None:
    async with running(A, B, C) as pods:
        hub, (one, two) = pods.world.leader, (str(each.peer_id) for each in pods.world.followers)
        pods.world.network.cut(one, two)
        pods.world.network.cut(two, one)
        await trio.sleep(5)

        departure = await pods.leave(hub.peer_id)

        assert Outcome.NOT_DONE is departure.outcome
        assert "cannot connect to each other" in departure.reason
        await hub.log_pin(pin("still works"), timeout_s=1)


@pytest.mark.slow
async def test_a_peer_that_cannot_write_its_note_stays(
    autojump_clock: trio.abc.Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_arguments: object) -> None:
        raise DiskFull("no space")

    monkeypatch.setattr("node.peers.absence_note.replace_file", refuse)
    async with running(A, B) as pods:
        assert Outcome.NOT_DONE is (await pods.leave(A)).outcome
        assert A in pods.world.leader.peers()


@pytest.mark.slow
async def test_a_removal_by_the_operator_lasts(autojump_clock: trio.abc.Clock) -> None:
    async with running(A, B, C) as pods:
        removed = pods.world.followers[0].peer_id
        await pods.world.leader.log_rm_peer(removed)
        await trio.sleep(1)

        assert Departure(Outcome.NOT_DONE, "it is no member") == await pods.leave(removed)
        assert not pods.note(removed).exists


@pytest.mark.slow
async def test_a_removal_that_a_peer_missed_lasts(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B, C) as pods:
        removed = pods.world.followers[0].peer_id
        await pods.stop(removed)
        await pods.world.leader.log_rm_peer(removed)
        await trio.sleep(30)
        await pods.start(removed)

        assert Outcome.NOT_DONE is (await pods.leave(removed)).outcome
        assert not pods.note(removed).exists


@pytest.mark.slow
async def test_a_peer_without_a_leader_has_no_note_if_it_is_killed_while_it_leaves(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B, C) as pods:
        peer = pods.world.followers[0].peer_id
        pods.world.network.isolate(str(peer))
        await trio.sleep(30)

        with trio.move_on_after(LEAVE_S / 2) as killed:
            await pods.leave(peer)

        assert (True, False) == (killed.cancelled_caught, pods.note(peer).exists)


@pytest.mark.slow
async def test_a_peer_returns_after_all_other_members_were_replaced(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B) as pods:
        await pods.leave(A)
        await pods.stop(A)
        await pods.start(C)
        await pods.world.leader.log_add_peer(line(C))
        await pods.leave(B)
        await pods.stop(B)
        await pods.start(A)

        with trio.fail_after(30):
            await pods.rejoin(A)

        assert {A, C} == set(pods.world.leader.peers())


@pytest.mark.slow
async def test_a_leader_that_does_not_answer_leaves_the_outcome_unknown(
    autojump_clock: trio.abc.Clock,
) -> None:
    async def hang(*_arguments: object, **_options: object) -> None:
        await trio.sleep(2 * LEAVE_S)

    async with running(A, B) as pods:
        pods.world.leader._membership.remove = hang
        peer, started = pods.world.followers[0].peer_id, trio.current_time()

        assert Outcome.UNKNOWN is (await pods.leave(peer)).outcome
        assert trio.current_time() - started <= LEAVE_S + 1e-6
        assert pods.note(peer).exists


@pytest.mark.slow
@pytest.mark.parametrize("is_done", [False, True])
async def test_a_removal_of_unknown_outcome_is_repeated_or_confirmed(
    autojump_clock: trio.abc.Clock, is_done: bool
) -> None:
    async def lose_answer(peer: PeerID, **options: object) -> None:
        leader._membership.remove = remove
        if is_done:  # The peer does not get the entry, as after a change of the leader.
            pods.world.network.isolate(str(peer))
            await remove(peer, **options)
        raise OutcomeUnknown("leadership was lost")

    async with running(A, B, C) as pods:
        leader, peer = pods.world.leader, pods.world.followers[0].peer_id
        remove, leader._membership.remove = leader._membership.remove, lose_answer

        assert Departure(Outcome.DONE) == await pods.leave(peer)
        assert peer not in leader.peers()
        assert pods.note(peer).has_left()


@pytest.mark.slow
async def test_a_refusal_after_an_unknown_outcome_keeps_the_note(
    autojump_clock: trio.abc.Clock,
) -> None:
    async def lose_answer(*_arguments: object, **_options: object) -> None:
        pods.world.cut_off(other)
        raise OutcomeUnknown("leadership was lost")

    async with running(A, B, C) as pods:
        peer, other = (each.peer_id for each in pods.world.followers)
        pods.world.leader._membership.remove = lose_answer

        assert Outcome.UNKNOWN is (await pods.leave(peer)).outcome
        assert pods.note(peer).exists


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(2, range(6)))
async def test_the_remaining_peer_has_a_quorum_after_four_of_five_leave_at_once(
    autojump_clock: trio.abc.Clock, seed: int
) -> None:
    """The first leader that gets a request loses its leadership, and the outcome stays unknown."""
    rng, outcomes = Random(seed), []

    def interrupt(consensus: Consensus) -> None:
        async def remove(peer: PeerID, **options: object) -> None:
            if consensus.raft.is_leader and options["forwarded_by"] and not is_interrupted.is_set():
                is_interrupted.set()
                with suppress(RaftError):
                    await consensus.transfer_leadership(rng.choice(pods.world.followers).peer_id)
                raise OutcomeUnknown("leadership was lost")
            await original(peer, **options)

        original, consensus._membership.remove = consensus._membership.remove, remove

    async def leave_and_stop(peer: PeerID) -> None:
        await trio.sleep(rng.random() / 50)
        outcomes.append(await pods.leave(peer))
        await pods.stop(peer)

    async with running(*FIVE_PEERS) as pods:
        staying, is_interrupted = rng.choice(pods.world.followers), trio.Event()
        async with trio.open_nursery() as nursery:
            for consensus in pods.world.peers.values():
                interrupt(consensus)
                if consensus is not staying:
                    nursery.start_soon(leave_and_stop, consensus.peer_id)

        assert is_interrupted.is_set()
        assert [Departure(Outcome.DONE)] * 4 == outcomes
        await staying.log_pin(pin("alone"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(2, range(8)))
async def test_peers_that_leave_and_crash_at_any_time_all_return(
    autojump_clock: trio.abc.Clock, seed: int
) -> None:
    rng, acknowledged = Random(seed), []
    outcomes: dict[PeerID, Outcome] = {}

    def moment_s() -> float:
        return rng.choice((0.005, 0.02, 0.3, 8)) * rng.random()

    async def leave_or_crash(peer: PeerID) -> None:
        await trio.sleep(moment_s())
        with trio.move_on_after(moment_s()):
            outcomes[peer] = (await pods.leave(peer)).outcome
        await (pods.stop(peer) if rng.random() < 0.5 else pods.crash(peer, rng))
        if seed % 2 and outcomes.get(peer) is Outcome.DONE:
            pods.drop_cluster_id(peer)  # It then returns with an empty log.

    async def come_back(peer: PeerID) -> None:
        with trio.move_on_after(moment_s()):
            await pods.rejoin(peer)
        await pods.crash(peer, rng)
        await pods.start(peer)
        await pods.rejoin(peer)

    async def write() -> None:
        with suppress(RaftError):
            await pods.world.peers[rng.choice(PEERS)].log_pin(pin("during"), timeout_s=3)
            acknowledged.append(pin("during"))

    async with running(A, B, C) as pods:
        stopped = rng.sample(PEERS, rng.randint(1, 3))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            for peer in stopped:
                nursery.start_soon(leave_or_crash, peer)
        for peer in stopped:
            await pods.start(peer)
        await trio.sleep(15)
        members = pods.world.leader.peers()
        untrue = {peer: Outcome.DONE if peer in members else Outcome.NOT_DONE for peer in PEERS}
        assert not outcomes.items() & untrue.items()

        with trio.fail_after(300):
            async with trio.open_nursery() as nursery:
                for peer in stopped:
                    nursery.start_soon(come_back, peer)
        for consensus in pods.world.peers.values():
            await consensus.wait_for_sync(timeout_s=30)
            assert 3 == len(consensus.raft.configuration().voters)
            assert all(consensus.state().get(each.cid) for each in acknowledged)
