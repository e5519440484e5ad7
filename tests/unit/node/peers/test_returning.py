"""A peer that has left takes its log only to a cluster that proves the same history."""

from pathlib import Path
from random import Random

import pytest
import trio

from keys.peer_id import PeerID
from node.config import Folder, load_config
from node.errors import FolderError
from node.maintenance.folder_setup import NewPeer, create_folder
from node.peers.leaving import Departure, Outcome
from node.peers.returning import replace_log, settle_replacement
from tests.support.long_cases import first_in_ci
from tests.support.node.world import PEERS, pin
from tests.unit.node.peers.join_rig import line, serve
from tests.unit.node.peers.pods import Pods, running

A, B, C = PEERS


async def leave_and_begin_anew(pods: Pods, founders: list[PeerID], *, has_id: bool) -> None:
    """Let A add B and leave. Then let B found another cluster, with a longer log.

    A creates the cluster's ID. If B had created it, B would take its folder for lost, and stop.
    """
    world = pods.world
    await pods.start(B)
    await world.leader.log_add_peer(line(B))
    await trio.sleep(5)
    await world.leader.log_pin(pin("old"))
    assert Departure(Outcome.DONE) == await pods.leave(A)
    for peer in (A, B):
        await pods.stop(peer)
    if not has_id:
        pods.drop_cluster_id(A)
    world.wipe(B)
    for peer in set(founders) - {A}:
        await pods.start(peer, founders)
    await trio.sleep(10)
    for _ in range(10):
        await world.leader.log_pin(pin("new"))
    await pods.start(A)


@pytest.mark.slow
async def test_without_proof_a_peer_returns_with_an_empty_log(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with running(A) as pods:
        before = pods.world.peers[A].history()
        await leave_and_begin_anew(pods, [B], has_id=False)

        with trio.fail_after(30):
            await pods.rejoin(A)

        back = pods.world.peers[A]
        await back.wait_for_sync(timeout_s=5)
        assert [pin("new").cid] == [each.cid for each in back.state().list()]
        assert before.log_id != back.history().log_id


@pytest.mark.slow
async def test_a_peer_returns_to_its_go_member_although_the_cluster_has_a_new_id(
    autojump_clock: trio.abc.Clock,
) -> None:
    """A cluster forgets its ID when all Python members leave, and the next Python leader creates one."""
    async with running(A) as pods:
        await leave_and_begin_anew(pods, [B, C], has_id=True)
        serve(pods.world, B, lacks="Consensus.NonVoters")

        with trio.fail_after(30):
            await pods.rejoin(A)

        assert [pin("new").cid] == [each.cid for each in pods.world.peers[A].state().list()]


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(3, range(12)))
async def test_a_peer_that_crashes_while_it_returns_mixes_no_histories(
    autojump_clock: trio.abc.Clock, seed: int
) -> None:
    """The model: A ends with exactly the cluster's pins, and keeps its log only in the old history."""
    rng, is_anew, has_id = Random(seed), seed % 3 == 0, seed % 3 == 1
    async with running(A, B) as pods:
        world, log_id = pods.world, pods.world.peers[A].history().log_id
        expected = {pin("old").cid}
        await world.leader.log_pin(pin("old"))
        assert Departure(Outcome.DONE) == await pods.leave(A)
        await pods.stop(A)
        if not has_id:
            pods.drop_cluster_id(A)
        if is_anew:
            await pods.stop(B)
            world.wipe(B)
            await pods.start(B, [B])
            expected.clear()
        for number in range(rng.randint(1, 6)):
            await world.peers[B].log_pin(pin(str(number)), timeout_s=30)
            expected.add(pin(str(number)).cid)
        await pods.start(A)

        for _ in range(rng.randint(1, 4)):
            with trio.move_on_after(rng.choice((0.003, 0.02, 0.3)) * rng.random()):
                await pods.rejoin(A)
            await pods.crash(A, rng)
            await pods.start(A)
        with trio.fail_after(120):
            await pods.rejoin(A)

        back = world.peers[A]
        await back.wait_for_sync(timeout_s=30)
        assert expected == {each.cid for each in back.state().list()}
        assert has_id == (log_id == back.history().log_id)
        assert back.raft.configuration().is_voter(str(A))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("founders", "has_id", "reason"),
    [
        ([B, C], True, "has another ID"),
        ([C], False, "has none of the members in this peer's log"),
        ([A, B, C], False, "lists this peer, but cannot prove"),
    ],
)
async def test_a_peer_keeps_its_log_away_from_another_cluster(
    autojump_clock: trio.abc.Clock, founders: list[PeerID], has_id: bool, reason: str
) -> None:
    async with running(A) as pods:
        await leave_and_begin_anew(pods, founders, has_id=has_id)
        left = pods.world.peers[A]
        last_index = left.raft.last_index

        with trio.move_on_after(30):
            await pods.rejoin(A)

        assert reason in pods.told[-1]
        assert (None, last_index) == (left.raft.leader(), left.raft.last_index)
        assert Departure(Outcome.DONE) == await pods.leave(A)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("has_id", "reason"),
    [(True, "shows yet that it is in sync"), (False, "no majority of the cluster")],
)
async def test_a_peer_keeps_its_log_while_the_cluster_has_no_majority(
    autojump_clock: trio.abc.Clock, has_id: bool, reason: str
) -> None:
    async with running(A, B, C) as pods:
        await pods.leave(A)
        for peer in (A, B):
            await pods.stop(peer)
        if not has_id:
            pods.drop_cluster_id(A)
        await trio.sleep(10)
        await pods.start(A)

        with trio.move_on_after(30):
            await pods.rejoin(A)

        assert reason in pods.told[-1]
        assert pods.note(A).has_left()


async def test_a_returning_peer_waits_for_free_space(autojump_clock: trio.abc.Clock) -> None:
    async with running(A, B) as pods, trio.open_nursery() as nursery:
        await pods.leave(A)
        await pods.stop(A)
        await pods.start(A)
        disk = pods.world.disks[A]
        disk.full_writes = range(disk.writes, disk.writes + 10**6)

        nursery.start_soon(pods.rejoin, A)
        await trio.sleep(30)

        assert "no space" in pods.told[-1]
        disk.full_writes = set()
        await trio.sleep(30)
        assert pods.world.leader.raft.configuration().is_voter(str(A))


async def test_a_new_peer_waits_for_free_space(autojump_clock: trio.abc.Clock) -> None:
    async with running(B) as pods, trio.open_nursery() as nursery:
        await pods.start(A)
        disk = pods.world.disks[A]
        disk.full_writes = range(disk.writes, disk.writes + 10**6)

        nursery.start_soon(pods.join, A, B)
        await trio.sleep(30)

        assert "no space" in pods.told[-1]
        disk.full_writes = set()
        await trio.sleep(30)
        assert pods.world.leader.raft.configuration().is_voter(str(A))


@pytest.mark.slow
async def test_an_operator_can_add_a_peer_that_has_left(autojump_clock: trio.abc.Clock) -> None:
    async with running(A, B) as pods:
        await pods.leave(A)
        await pods.stop(A)
        await pods.start(A)

        await pods.world.leader.add_peer(A)

        assert pods.world.leader.raft.configuration().is_voter(str(A))


def test_a_log_behind_a_link_is_not_replaced(tmp_path: Path) -> None:
    folder, log = Folder(tmp_path / "peer"), tmp_path / "log"
    create_folder(folder, NewPeer())
    log.mkdir()
    folder.raft.symlink_to(log)
    before = sorted(tmp_path.rglob("*"))

    with pytest.raises(FolderError, match="is a link"):
        replace_log(load_config(folder, {}), A)

    assert before == sorted(tmp_path.rglob("*"))


def test_a_replacement_that_cannot_be_finished_is_an_error_and_can_be_repeated(
    tmp_path: Path,
) -> None:
    folder = Folder(tmp_path / "peer")
    create_folder(folder, NewPeer())
    config = load_config(folder, {})
    (folder.path / "raft.emptied.tmp/log").mkdir(parents=True)
    folder.raft.touch()  # A folder cannot be renamed to a file.

    with pytest.raises(FolderError, match="Not a directory"):
        settle_replacement(config)
    folder.raft.unlink()
    settle_replacement(config)

    assert (folder.raft / "log").is_dir()
