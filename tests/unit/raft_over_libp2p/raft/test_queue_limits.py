"""Calls that have ended leave nothing in a queue beyond its limit."""

from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raft_over_libp2p import OutcomeUnknown, ProposalRefused, limits
from raft_over_libp2p.raft.disk_writer import DiskWriter
from raft_over_libp2p.raft.pending import PendingProposals, PendingReads, Proposal
from raft_over_libp2p.storage.memory import MemoryLog, MemoryStable
from raft_over_libp2p.types import LogType
from tests.unit.raft_over_libp2p.raft.steps import record, three


@pytest.mark.slow
async def test_abandoned_forwards_behind_a_patient_one_are_not_sent_again(autojump_clock) -> None:
    async with three() as (cluster, leader, follower):
        cluster.network.cut(follower.server_id, leader.server_id)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follower.raft.propose, b"patient")
            await wait_all_tasks_blocked()
            for _ in range(3):
                with pytest.raises(OutcomeUnknown):
                    await follower.raft.propose(b"abandoned", timeout_s=0.1)
            cluster.network.heal()
        await follower.raft.propose(b"last")

        assert [b"patient", b"last"] == follower.fsm.applied


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["MAX_PROPOSALS_QUEUED", "MAX_PROPOSAL_BYTES_QUEUED"])
async def test_abandoned_forwards_in_the_batch_of_a_patient_one_count_towards_the_limit(
    autojump_clock, monkeypatch, limit: str
) -> None:
    monkeypatch.setattr(limits, limit, 2)
    async with three() as (cluster, leader, follower):
        cluster.network.cut(follower.server_id, leader.server_id)
        await wait_all_tasks_blocked()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follower.raft.propose, b"a")
            nursery.start_soon(record, [], partial(follower.raft.propose, b"b", timeout_s=0.1))
            await trio.sleep(0.2)
            with pytest.raises(ProposalRefused, match="2 operations of 2 bytes wait"):
                await follower.raft.propose(b"c")
            cluster.network.heal()

        assert 2 == await follower.raft.propose(b"c")


async def test_cancelled_calls_leave_the_queues_of_a_driver_that_makes_no_turns() -> None:
    proposals, reads = PendingProposals(lambda *_: False), PendingReads()

    with trio.move_on_after(0):
        await proposals.propose(Proposal((b"",), LogType.COMMAND, b""), lambda: None, timeout_s=9)
    with trio.move_on_after(0):
        await reads.read_index(lambda: None)

    assert (False, False) == (proposals.has_new, reads.has_new)


def test_probes_of_a_disk_that_does_not_respond_do_not_pile_up() -> None:
    writer = DiskWriter(MemoryLog(), MemoryStable(), persisted=pytest.fail, failed=pytest.fail)

    for _ in range(3):
        writer.probe()

    assert 1 == writer._queue.qsize()
