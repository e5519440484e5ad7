"""Outcomes of proposals if entries are not applied one after the other."""

import pytest
import trio
import trio.testing

from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused
from raft_over_libp2p.raft.pending import PendingProposals, Proposal
from raft_over_libp2p.types import Configuration, Index, LogType, Term
from tests.unit.raft_over_libp2p.raft.cluster import running


async def test_what_became_of_an_entry_that_a_snapshot_covers_is_unknown(autojump_clock) -> None:
    proposals, proposal = (
        PendingProposals(lambda *_: False),
        Proposal((b"",), LogType.CONFIGURATION, b""),
    )

    async with trio.open_nursery() as nursery:

        async def await_it() -> None:
            with pytest.raises(OutcomeUnknown, match="entry 5 may still be applied: a snapshot"):
                await proposals.await_appended(proposal, Index(5), Term(1), timeout_s=5)

        nursery.start_soon(await_it)
        await trio.testing.wait_all_tasks_blocked()
        proposals.on_snapshot_adopted(
            SnapshotMeta(
                index=Index(8),
                term=Term(2),
                configuration=Configuration(),
                configuration_index=Index(1),
            )
        )


async def test_each_proposal_times_out_at_its_own_deadline(autojump_clock) -> None:
    proposals, ended = PendingProposals(lambda *_: False), {}

    async def propose(timeout_s: float) -> None:
        with pytest.raises(ProposalRefused, match="not proposed within"):
            await proposals.propose(
                Proposal((b"",), LogType.COMMAND, b""), lambda: None, timeout_s=timeout_s
            )
        ended[timeout_s] = trio.current_time()

    async with trio.open_nursery() as background:
        background.start_soon(proposals.expire)
        async with trio.open_nursery() as callers:
            for timeout_s in (5, 1, 3):
                callers.start_soon(propose, timeout_s)
                await trio.testing.wait_all_tasks_blocked()
        background.cancel_scope.cancel()

    assert ({1: 1, 3: 3, 5: 5}, False) == (ended, proposals.has_new)


async def test_shielded_proposal_times_out_after_its_server_was_cancelled(autojump_clock) -> None:
    with trio.CancelScope() as outer:
        async with running(1) as cluster:
            leader = await cluster.leader()
            outer.cancel()

            with trio.fail_after(5, shield=True), pytest.raises(ProposalRefused):
                await leader.raft.apply(b"a", timeout_s=1)
