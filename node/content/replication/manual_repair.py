"""Brings pins up to their replication factor and spreads them over the groups, at the operator's request.

A member that a repair replaces stays allocated behind the others, and ``UnfinishedMoves`` drops it when these
store the content. The repair itself drops only members that have no IPFS daemon.
"""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Final

from node.content.cluster_pins import ClusterPins
from node.content.placement.copy_rules import needed_copies
from node.content.placement.planner import Goal, Plan
from node.content.replication.known_copies import KnownCopies
from node.content.replication.progress import (
    MEMBER_FULL,
    NO_COPY,
    NOT_STORED,
    NOT_VERIFIED,
    SHARED,
    Progress,
    Rounds,
)
from node.content.replication.reconciler import LACKING, LOST, Reconciler
from node.content.status.cluster_status import ClusterStatus
from node.pinset.stored_state import reading

MEMBER_DOWN: Final = (
    "the pin is for all members, but one or its IPFS daemon is down; start or remove it"
)


@dataclass(eq=False, repr=False)
class Repair:
    """Gives pins the holders that they lack."""

    _pins: ClusterPins
    _status: ClusterStatus
    _reconciler: Reconciler

    def __post_init__(self) -> None:
        self._rounds = Rounds()

    async def run_round(
        self, *, is_dry_run: bool = False, retries: bool = True, timeout_s: float
    ) -> AsyncGenerator[Progress]:
        """Check each pin once, and yield the progress after each batch. Raises ``RaftError``.

        With ``retries``, holders that lack content are asked to fetch it now. ``timeout_s`` limits the
        wait for an up-to-date pinset.
        """
        if not is_dry_run:
            self._pins.check_may_write()
        state = await self._pins.latest_state(timeout_s=timeout_s)
        progress = Progress(total=len(state))
        rounds = Rounds() if is_dry_run else self._rounds
        began = rounds.begin(is_first=retries)
        retried = LACKING if retries else LOST
        budget = rounds.budget(self._reconciler.budget)
        async with aclosing(self._reconciler.known_copies(budget)) as known:
            await known.survey(len(state))
            async for batch in reading(state, progress.batches(state.unordered())):
                plans = await self._reconciler.plan(batch, Goal(spreads=True), known)
                leaving = known.inquiry.without_ipfs
                shrinking = {plan.old.cid for plan in plans if plan.can_spare(leaving)}
                if is_dry_run:
                    budget.book(plans)
                    changed = shrinking | {plan.old.cid for plan in plans if plan.new != plan.old}
                else:
                    planned, finished = await self._reconciler.apply(
                        plans, known, retried=retried, leaving=leaving, began=began
                    )
                    changed = planned | finished
                progress.changed += len(changed)
                self._count(plans, known, shrinking - changed, progress)
                rounds.note(progress)
                yield progress
        await progress.complete(self._status)
        rounds.note(progress)
        yield progress

    def _count(
        self, plans: Sequence[Plan], known: KnownCopies, unverified: set[bytes], progress: Progress
    ) -> None:
        candidates, inquiry = self._reconciler.candidates(), known.inquiry
        # A member that takes no new pins still stores those for everywhere.
        storing = frozenset(candidates.members) - inquiry.without_ipfs
        down = inquiry.failed - candidates.able
        for plan in plans:
            pin = plan.old
            holders = storing if pin.is_everywhere else plan.holders
            lacking, full = holders - plan.copies, known.without_room(pin) - plan.holders
            progress.without_copy += not plan.copies
            if plan.allocator_error or len(holders) < needed_copies(pin):
                progress.add_unplaced(plan, known.budget, is_waiting=bool(lacking))
            elif pin.is_everywhere and lacking and lacking <= down | full:
                progress.add(
                    pin,
                    MEMBER_DOWN if lacking & down else MEMBER_FULL,
                    is_stuck=True,
                    is_waiting=False,
                )
            elif lacking:
                progress.add(pin, NOT_STORED if plan.copies else NO_COPY)
            elif not pin.is_everywhere and inquiry.distinct(holders) != holders:
                progress.add(pin, SHARED, is_stuck=True, is_waiting=False)
            elif pin.cid in unverified:
                progress.add(pin, NOT_VERIFIED)
