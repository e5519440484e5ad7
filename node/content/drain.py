"""Moves the content of a member to other members, so that it can be removed.

Moves are in the pinset, and the member remembers that it takes no new pins. So any member can run the next
round. Only a round on the same member continues the verifications of the last one.

A member also keeps copies that are not allocated to it, such as an upload whose holders still fetch it, and
its status does not show them. So it is drained only when other members have verified *every* pin.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node.content.copies import is_holder, needed_to_be_safe
from node.content.drain_checks import DrainChecks, Stored
from node.content.holders import Inquiry
from node.content.known_copies import KnownCopies
from node.content.pin_survey import CALL_FAILED, reason_of
from node.content.planner import Goal, Plan
from node.content.progress import (
    NO_COPY,
    NOT_STORED,
    NOT_VERIFIED,
    SHARED,
    TOO_FEW,
    Progress,
    Rounds,
)
from node.content.reconciler import LACKING, Reconciler
from node.pinset.stored_state import reading
from node.rpc.client import CallOutcomeUnknown
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NotAMember, OutcomeUnknown, ProposalRefused

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.content.cluster_pins import ClusterPins
    from node.content.intake import Intake

INTAKE_S: Final = 60.0
"""How long a drain waits until the drained member's metrics are withdrawn or expired (30 s by default).

Members allocate new pins to every peer whose metrics are valid.
"""
SETTLE_S: Final = 0.5
"""For the holders to store the newest pins before they are asked. A busy cluster always has new ones."""
MAX_PASSES: Final = 3
"""Of one round: the first checks all pins, and each other one those that were written meanwhile."""

BLOCKED: Final = "another holder is down or full, and no member can replace it; start or remove it"
NOT_HELD: Final = "the holders lack copies, and the drained member may keep one for them"


class Drain:
    """Drains members. Methods raise ``RaftError``, such as ``NotAMember``."""

    def __init__(self, consensus: Consensus, pins: ClusterPins, intake: Intake) -> None:
        self._consensus = consensus
        self._pins = pins
        self._intake = intake
        self._reconciler = Reconciler(pins.moves, pins.holders, pins.trackers)
        self._rounds: defaultdict[PeerID, Rounds] = defaultdict(Rounds)
        self._checks: dict[PeerID, DrainChecks] = {}

    async def run_round(
        self, peer: PeerID, *, retries: bool = False, timeout_s: float
    ) -> AsyncGenerator[Progress]:
        """Advance the move of each pin, and yield the progress after each batch.

        ``peer`` may be removed if the last progress ``is_done``. The arguments are as in ``Repair``.
        """
        self._pins.check_may_write()
        size = len(await self._pins.latest_state(timeout_s=timeout_s))
        self._check_member(peer)
        progress = Progress(total=0, warning=await self._stop_intake(peer))
        checked, rounds = PinState(), self._rounds[peer]
        began, checks = rounds.begin(is_first=retries), self._checks.get(peer)
        if checks is None or checks.began != began:
            checks = self._checks[peer] = DrainChecks(self._pins, began)
        async with aclosing(KnownCopies(self._consensus, self._pins.holders)) as known:
            await known.survey(self._pins.surveyor, size)
            for _ in range(MAX_PASSES):
                state = await self._pins.latest_state(timeout_s=timeout_s)
                if state is checked or progress.unfinished:
                    break
                await trio.sleep(SETTLE_S)
                progress.total, progress.checked = len(state), 0
                async for batch in reading(state, progress.batches(state.unordered())):
                    written = [pin for pin in batch if pin != checked.get(pin.cid)]
                    stored = checks.unverified(
                        await self._move(written, peer, progress, known, began, retries=retries)
                    )
                    async with aclosing(checks.wait(stored)) as seconds:
                        async for _ in seconds:
                            rounds.note(progress)
                            yield progress
                    for pin in await checks.collect(stored):
                        progress.add(pin, NOT_VERIFIED)
                    rounds.note(progress)
                    yield progress
                checked = state
        await progress.complete(self._pins)
        rounds.note(progress)
        if not progress.waiting:
            self._checks.pop(peer, None)
        yield progress

    async def count(self, peer: PeerID, *, timeout_s: float) -> AsyncGenerator[Progress]:
        """Count, as ``without_copy``, the pins that no member but ``peer`` stores. Change nothing."""
        state = await self._pins.latest_state(timeout_s=timeout_s)
        # A survey takes minutes in a large pinset, and `peers rm` reads this count for seconds only.
        progress, known = (
            Progress(total=len(state)),
            KnownCopies(self._consensus, self._pins.holders),
        )
        async for batch in reading(state, progress.batches(state.unordered())):
            copies = await known.of(batch, without=[peer.multihash])
            for pin in batch:
                if not copies[pin.cid]:
                    progress.without_copy += 1
                    progress.allocated_elsewhere += not is_holder(peer, pin)
            yield progress
        progress.is_complete = True
        yield progress

    async def cancel(self, peer: PeerID) -> None:
        """Let ``peer`` take new pins again."""
        self._check_member(peer)
        self._rounds.pop(peer, None)
        self._checks.pop(peer, None)
        try:
            await self._intake.set_draining(peer, is_draining=False)
        except CallOutcomeUnknown as error:
            raise OutcomeUnknown(f"{peer} may still take no pins: {error}") from error
        except CALL_FAILED as error:
            raise ProposalRefused(f"the drain was not cancelled: {reason_of(error)}") from error

    def _check_member(self, peer: PeerID) -> None:
        if peer not in self._consensus.peers():
            raise NotAMember(f"{peer} is not a member of this cluster")

    async def _stop_intake(self, peer: PeerID) -> str:
        """Wait until ``peer`` gets no new pins. Return a warning if it cannot be stopped."""
        advice = "Add no pins between the end of the drain and `peers rm`"
        try:
            if not await self._intake.set_draining(peer, is_draining=True):
                return f"a Go peer, or one of an earlier release, still takes new pins. {advice}"
        except CALL_FAILED as error:
            return f"the member could not be told to take no new pins: {reason_of(error)}. {advice}"
        with trio.move_on_after(INTAKE_S):
            while peer.multihash in self._pins.moves.candidates().able:  # noqa: ASYNC110 - metrics expire silently
                await trio.sleep(SETTLE_S / 5)
            return ""
        raise ProposalRefused(
            f"{peer} gets new pins until its last metrics expire; try again later"
        )

    async def _move(
        self,
        pins: Sequence[Pin],
        peer: PeerID,
        progress: Progress,
        known: KnownCopies,
        began: float,
        *,
        retries: bool,
    ) -> list[Stored]:
        """Move ``pins`` from the drained ``peer`` to other members, and add unfinished moves to ``progress``.

        Returns the pins that other members store already. Their copies still need a verification.
        """
        leaving = frozenset([peer.multihash])
        pins = [found for pin in pins if (found := self._pins.find(pin.cid))]
        plans = await self._reconciler.plan(pins, Goal(excluded=leaving), known)
        able = self._pins.moves.candidates().able - leaving
        moving, stored = [], []
        for plan in plans:
            pin = plan.old
            progress.without_copy += not plan.copies
            # Two drained members must not rely on each other.
            copies = plan.copies & able if pin.is_everywhere else plan.copies
            needed = needed_to_be_safe(pin, len(able))
            is_stored = len(known.inquiry.distinct(copies)) >= needed
            if is_stored and peer.multihash not in (pin.allocations or ()):
                stored.append(Stored(pin, copies, needed))
            else:
                moving.append(plan)
        applied = await self._reconciler.apply(
            moving, known, retried=LACKING if retries else None, leaving=leaving, began=began
        )
        progress.changed += len(applied.planned)
        for plan in moving:
            if plan.old.cid not in applied.finished:
                _count_unfinished(plan, peer, known.inquiry, progress)
        return stored


def _count_unfinished(plan: Plan, peer: PeerID, inquiry: Inquiry, progress: Progress) -> None:
    pin = plan.new
    others = [holder for holder in pin.allocations or () if holder != peer.multihash]
    if plan.has_too_few_holders:
        progress.add(pin, TOO_FEW, is_stuck=True, is_waiting=plan.is_fetching)
    elif not plan.is_fetching and inquiry.distinct(plan.holders) != plan.holders:
        progress.add(pin, SHARED, is_stuck=True, is_waiting=False)
    elif not is_holder(peer, pin):
        progress.add(pin, NOT_HELD)
    elif plan.is_fetching or plan.holders.issuperset(others[: pin.replication_factor_max]):
        reason = NOT_STORED if plan.copies else NO_COPY
        progress.add(pin, NOT_VERIFIED if plan.can_spare([peer.multihash]) else reason)
    else:
        progress.add(pin, BLOCKED, is_stuck=True, is_waiting=False)
