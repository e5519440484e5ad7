"""``Consensus.history`` changes whenever the pinset may lose pins that nobody removed."""

from contextlib import AsyncExitStack
from itertools import combinations

import pytest
import trio

from node.consensus.history import History
from pinstate import OpCodec, PinState
from raft_over_libp2p import Configuration, DataFolder, DiskFull
from raft_over_libp2p.oplog import OpFSM
from raft_over_libp2p.raft.recover_cluster import recover_cluster, restore_chunks
from tests.support.node.world import PEERS, World, a_world, pin

A = PEERS[0]


async def run(world: World, peers=(A,)) -> list[History]:
    """Start ``peers``, commit a pin, and stop them."""
    async with AsyncExitStack() as stack:
        running = [await stack.enter_async_context(world.peer(peer, peers)) for peer in peers]
        await running[0].log_pin(pin("a"))
        await trio.sleep(3)
        return [each.history() for each in running]


def folder_of(world: World, peer=A) -> DataFolder:
    return DataFolder.open("/peer/raft", str(peer), fs=world.disks[peer])


def recover(folder: DataFolder, peers=(A,), **options) -> None:
    members = Configuration.of_voters(*map(str, peers))
    recover_cluster(folder, OpFSM(PinState(), OpCodec()), members, **options)


def are_different(histories: list[History]) -> bool:
    return not any(
        a.log_id == b.log_id or a.cluster_id == b.cluster_id != ""
        for a, b in combinations(histories, 2)
    )


@pytest.mark.slow
async def test_members_share_a_history_that_survives_restarts_and_rehearsals(
    autojump_clock,
) -> None:
    async with a_world() as world:
        first = await run(world, PEERS)
        with folder_of(world) as folder:
            recover(folder, is_rehearsal=True)
            last_index = folder.log.last_index()
        second = await run(world, PEERS)

    assert {first[0].cluster_id} == {each.cluster_id for each in first + second} != {""}
    assert [each.log_id for each in first] == [each.log_id for each in second]
    assert (0, last_index) == (first[0].opened_index, second[0].opened_index)


@pytest.mark.slow
async def test_each_founding_and_each_restore_begins_a_history(autojump_clock) -> None:
    async with a_world() as world:
        found = await run(world)
        world.wipe(A)
        found += await run(world)
        with folder_of(world) as folder:
            backup = folder.snapshots.list()[0].meta
        for _ in range(2):
            world.wipe(A)
            async with world.peer(A, None) as blank:
                found.append(blank.history())
            with folder_of(world) as folder:
                restore_chunks(folder, OpFSM(PinState(), OpCodec()).snapshot(), backup)
            found += await run(world)

    assert are_different(found)
    assert (True, backup.index) == (bool(found[-1].cluster_id), found[-1].opened_index)


@pytest.mark.slow
@pytest.mark.parametrize("peers", [PEERS[:1], PEERS[:2]], ids=len)
async def test_each_recovery_with_the_same_members_begins_a_history(autojump_clock, peers) -> None:
    async with a_world() as world:
        found = (await run(world, PEERS))[:1]
        for _ in range(2):
            for peer in [*peers, A]:
                with folder_of(world, peer) as folder:
                    recover(folder, peers)
            found += (await run(world, peers))[:1]
        restarted, *_ = await run(world, peers)

    assert are_different(found)
    assert found[-1].log_id == restarted.log_id


@pytest.mark.slow
async def test_recovery_that_fails_after_its_snapshot_begins_a_history(autojump_clock) -> None:
    def fail(_record) -> None:
        raise DiskFull("no space for the record")

    async with a_world() as world:
        before, *_ = await run(world, PEERS)
        with folder_of(world) as folder:
            folder.cluster.save = fail
            with pytest.raises(DiskFull):
                recover(folder)

        assert are_different([before, *await run(world)])
