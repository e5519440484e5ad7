"""A peer that removes itself at its stop, and returns with its log."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import PurePosixPath
from random import Random

import pytest
import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus.component import SHUTDOWN_STEP_S
from node.embedding.same_history import HistoryCheck
from node.monitoring.unconnected import link_report
from node.peers.absence_note import Absence, AbsenceNote
from node.peers.join import Joiner
from node.peers.leaving import LEAVE_S, Departure, Outcome, leave, until_member
from node.rpc.client import RpcClient
from node.rpc.peer_report import PeerReport, encode_report
from raft_over_libp2p.errors import DiskFull, RaftError
from raft_over_libp2p.raft.single_error import single_error
from tests.node.peers.test_join import FakeSwarm, line, serve
from tests.node.world import PEERS, World, a_world, pin
from tests.storage.fake_filesystem import FakeFileSystem

A, B, C = PEERS


class Pods:
    """Starts, stops and crashes the peers of a world."""

    def __init__(self, world: World, nursery: trio.Nursery) -> None:
        self.world = world
        self.told: list[str] = []
        self._nursery = nursery

    def note(self, peer: PeerID) -> AbsenceNote:
        return AbsenceNote(self.world.disks[peer], PurePosixPath("/peer/raft"))

    async def start(self, peer: PeerID, first: list[PeerID] | None = None) -> None:
        async def report(_caller: PeerID, _argument: bytes) -> bytes:
            links = link_report(self.world.peers[peer].status())
            return encode_report(
                PeerReport(has_ipfs=True, is_disk_full=False, leader=None, links=links)
            )

        async def run(task_status: trio.TaskStatus[None]) -> None:
            async with self.world.peer(peer, first) as consensus:
                serve(self.world, peer, {"Cluster.Report": report})
                task_status.started()
                await consensus._stopped.wait()

        self.world.swarm.down.discard(peer)
        await self._nursery.start(run)

    async def stop(self, peer: PeerID) -> None:
        await self.world.peers[peer].shutdown()
        self.world.swarm.down.add(peer)

    async def crash(self, peer: PeerID, rng: Random) -> None:
        image = self.world.disks[peer].crash(rng)
        self.world.peers[peer]._is_stopping = True  # No transfer of leadership, and no snapshot.
        await self.stop(peer)
        self.world.disks[peer] = image

    async def leave(self, peer: PeerID) -> Departure:
        client = RpcClient(self.world.swarm.host(peer))
        return await leave(self.world.peers[peer], client, self.note(peer))

    async def rejoin(self, peer: PeerID) -> None:
        consensus, note = self.world.peers[peer], self.note(peer)
        if not note.exists:
            return
        host = self.world.swarm.host(peer)
        check = HistoryCheck(consensus, host, RpcClient(host), note)
        joiner = Joiner(
            FakeSwarm(self.world, peer),
            RpcClient(host),
            [line(other) for other in PEERS if other != peer],
            [line(peer).partition("/p2p/")[0]],
            consensus.status,
            self.told.append,
            is_non_voter=note.read().is_non_voter,
        )
        await joiner.rejoin(partial(until_member, consensus), check.objection)
        note.delete()


@asynccontextmanager
async def running(*members: PeerID) -> AsyncIterator[Pods]:
    with single_error():
        async with a_world() as world, trio.open_nursery() as nursery:
            pods = Pods(world, nursery)
            for peer in members:
                world.disks[peer].sync_directory("/")
                await pods.start(peer, list(members))
            for peer in members:
                await world.peers[peer].ready(timeout_s=30)
            yield pods
            nursery.cancel_scope.cancel()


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


async def test_a_peer_that_stops_while_it_is_added_still_leaves(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B) as pods, trio.open_nursery() as nursery:
        await pods.start(C)
        pods.note(C).write(Absence(is_non_voter=False))
        assert Outcome.UNKNOWN is (await pods.leave(C)).outcome

        nursery.start_soon(pods.world.leader.log_add_peer, line(C))
        assert Departure(Outcome.DONE) == await pods.leave(C)


async def test_the_last_voter_stays(autojump_clock: trio.abc.Clock) -> None:
    async with running(A) as pods:
        assert Departure(Outcome.NOT_DONE, "it is the last voter") == await pods.leave(A)
        assert not pods.note(A).exists


async def test_a_peer_stays_if_the_others_would_have_no_majority(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B, C) as pods:
        down, leaving = (each.peer_id for each in pods.world.followers)
        await pods.stop(down)

        departure = await pods.leave(leaving)

        assert Outcome.NOT_DONE is departure.outcome
        assert f"no response from {down}" in departure.reason
        await pods.world.leader.log_pin(pin("still works"), timeout_s=1)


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


async def test_a_peer_that_cannot_write_its_note_stays(
    autojump_clock: trio.abc.Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_arguments: object) -> None:
        raise DiskFull("no space")

    monkeypatch.setattr("node.peers.absence_note.replace_file", refuse)
    async with running(A, B) as pods:
        assert Outcome.NOT_DONE is (await pods.leave(A)).outcome
        assert A in pods.world.leader.peers()


async def test_a_removal_by_the_operator_lasts(autojump_clock: trio.abc.Clock) -> None:
    async with running(A, B, C) as pods:
        removed = pods.world.followers[0].peer_id
        await pods.world.leader.log_rm_peer(removed)
        await trio.sleep(1)

        assert Departure(Outcome.NOT_DONE, "it is no member") == await pods.leave(removed)
        assert not pods.note(removed).exists


async def test_a_removal_that_a_peer_missed_lasts_if_the_peer_is_killed_while_it_leaves(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B, C) as pods:
        removed = pods.world.followers[0].peer_id
        await pods.stop(removed)
        await pods.world.leader.log_rm_peer(removed)
        await trio.sleep(30)
        await pods.start(removed)

        with trio.move_on_after(LEAVE_S / 2) as killed:
            await pods.leave(removed)

        assert (True, False) == (killed.cancelled_caught, pods.note(removed).exists)


async def test_a_peer_returns_after_all_other_members_were_replaced(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B) as pods:
        await trio.sleep(5)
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


async def test_a_peer_that_left_does_not_take_its_log_to_another_cluster(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A, B) as pods:
        await pods.leave(A)
        await pods.stop(B)
        await pods.start(C, [C])

        with trio.move_on_after(10):
            await pods.rejoin(A)

        assert "has none of the members in this peer's log" in pods.told[-1]
        assert not any("asking" in text for text in pods.told)


@pytest.mark.parametrize("seed", range(8))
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
        for peer, outcome in outcomes.items():
            assert outcome is not (Outcome.DONE if peer in members else Outcome.NOT_DONE)

        with trio.fail_after(300):
            async with trio.open_nursery() as nursery:
                for peer in stopped:
                    nursery.start_soon(come_back, peer)
        for consensus in pods.world.peers.values():
            await consensus.wait_for_sync(timeout_s=30)
            assert 3 == len(consensus.raft.configuration().voters)
            assert all(consensus.state().get(each.cid) for each in acknowledged)
