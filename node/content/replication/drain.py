"""Moves the content of a member to other members, so that it can be removed.

Moves are in the pinset, and the member remembers that it takes no new pins. So any member can run the next
round. Only a round on the same member continues the verifications of the last one.

A member also keeps copies that are not allocated to it, such as an upload whose holders still fetch it, and
its status does not show them. So it is drained only when other members have verified *every* pin.

The moves begin at once, while other members may still allocate new pins to the drained one. So a round
succeeds only with a pinset that it has read after all members have stopped that. A Python member says when
it has stopped. Any other member, and one that does not answer, has stopped when the metrics have expired.
"""

from collections import defaultdict
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.content.cluster_pins import ClusterPins
from node.content.members.holders import Inquiry
from node.content.placement.copy_rules import needed_to_be_safe
from node.content.placement.cordon import Cordon
from node.content.placement.planner import Goal, Plan
from node.content.replication.drain_verification import DrainVerification, Stored
from node.content.replication.known_copies import KnownCopies
from node.content.replication.progress import (
    BATCH_PINS,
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
from node.pinset.holders import is_holder
from node.pinset.stored_state import reading
from node.rpc.asking import ask_all
from node.rpc.errors import CALL_FAILED, CallOutcomeUnknown, reason_of
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NotAMember, OutcomeUnknown, ProposalRefused

CORDON_S: Final = 60.0
"""The longest wait until no member counts the drained member's metrics. They last 30 s by default."""
COMMIT_S: Final = 1.0
"""The time allowed for a member to commit the last pin that it allocated to the drained member."""
SETTLE_S: Final = 0.5
"""The time allowed for the holders to store the newest pins of a pass. A busy cluster always has new pins."""
_POLL_S: Final = 0.1
_EARLY_ANSWER_S: Final = 0.25
"""How long the first pass waits for the members to confirm that they allocate no pins to the drained one."""
MAX_PASSES: Final = 3
"""Of one round: the first checks all pins, and each other one those that were written meanwhile."""

BLOCKED: Final = "another holder is down or full, and no member can replace it; start or remove it"
_ADVICE: Final = "Add no pins between the end of the drain and `peers rm`"
NOT_HELD: Final = "the holders lack copies, and the drained member may keep one for them"


class _Round(NamedTuple):
    """What the passes of one round share."""

    peer: PeerID
    progress: Progress
    known: KnownCopies
    checks: DrainVerification
    retries: bool


class _Closing(NamedTuple):
    """Records which members have stopped allocating pins to a drained member."""

    told_at: float
    """When the drained member was last found to take new pins, and was told to stop."""
    confirmed_at: dict[PeerID, float]
    """When each member first said that it had stopped."""


@dataclass(eq=False, repr=False)
class Drain:
    """Drains members. Methods raise ``RaftError``, such as ``NotAMember``."""

    _consensus: Consensus
    _pins: ClusterPins
    _status: ClusterStatus
    _reconciler: Reconciler
    _cordon: Cordon
    _verification_since: Callable[[float], DrainVerification]

    def __post_init__(self) -> None:
        self._rounds: defaultdict[PeerID, Rounds] = defaultdict(Rounds)
        self._checks: dict[PeerID, DrainVerification] = {}
        self._closings: dict[PeerID, _Closing] = {}

    async def run_round(
        self, peer: PeerID, *, retries: bool = False, timeout_s: float
    ) -> AsyncGenerator[Progress]:
        """Advance the move of each pin, and yield the progress after each batch.

        ``peer`` may be removed if the last progress ``is_done``. The arguments are as in ``Repair``.
        """
        self._pins.check_may_write()
        size = len(await self._pins.latest_state(timeout_s=timeout_s))
        self._check_member(peer)
        was_open = peer.multihash in self._reconciler.candidates().able
        progress = Progress(total=0, warning=await self._cordon_off(peer))
        checked, rounds = PinState(), self._rounds[peer]
        began, checks = rounds.begin(is_first=retries), self._checks.get(peer)
        budget = rounds.budget(self._reconciler.budget)
        if checks is None or checks.began != began:
            checks = self._checks[peer] = self._verification_since(began)
            was_open = True
        if was_open or progress.warning:
            self._closings[peer] = _Closing(trio.current_time(), {})
        closing = self._closings[peer]
        with trio.move_on_after(_EARLY_ANSWER_S):  # Then ``COMMIT_S`` passes during the first pass.
            await self._ask_until_closed(peer, closing)
        async with aclosing(self._reconciler.known_copies(budget)) as known:
            await known.survey(size)
            round_ = _Round(peer, progress, known, checks, retries)
            for number in range(MAX_PASSES):
                if number == 1 and not (progress.unfinished or progress.warning):
                    progress.warning = await self._wait_until_closed(peer, closing)
                state = await self._pins.latest_state(timeout_s=timeout_s)
                if state is checked or progress.unfinished:
                    break
                async with aclosing(self._run_pass(round_, state, checked)) as steps:
                    async for _ in steps:
                        rounds.note(progress)
                        yield progress
                checked, budget.counts_arrivals = state, False
        await progress.complete(self._status)
        rounds.note(progress)
        if not progress.waiting:
            self._checks.pop(peer, None)
        yield progress

    async def count(self, peer: PeerID, *, timeout_s: float) -> AsyncGenerator[Progress]:
        """Count, as ``without_copy``, the pins that no member but ``peer`` stores. Change nothing."""
        state = await self._pins.latest_state(timeout_s=timeout_s)
        # A survey takes minutes in a large pinset, and `peers rm` reads this count for seconds only.
        progress, known = Progress(total=len(state)), self._reconciler.known_copies()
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
        self._closings.pop(peer, None)
        try:
            await self._cordon.set_draining(peer, is_draining=False)
        except CallOutcomeUnknown as error:
            raise OutcomeUnknown(f"{peer} may still take no pins: {error}") from error
        except CALL_FAILED as error:
            raise ProposalRefused(f"the drain was not cancelled: {reason_of(error)}") from error
        await self._cordon.forget_drain(peer, self._consensus.peers())

    def _check_member(self, peer: PeerID) -> None:
        if peer not in self._consensus.peers():
            raise NotAMember(f"{peer} is not a member of this cluster")

    async def _cordon_off(self, peer: PeerID) -> str:
        """Tell ``peer`` to take no new pins. Return a warning if it cannot be told."""
        try:
            if not await self._cordon.set_draining(peer, is_draining=True):
                return f"a Go peer, or one of an earlier release, still takes new pins. {_ADVICE}"
        except CALL_FAILED as error:
            return (
                f"the member could not be told to take no new pins: {reason_of(error)}. {_ADVICE}"
            )
        return ""

    async def _ask_until_closed(self, peer: PeerID, closing: _Closing) -> None:
        """Poll each member until it stops allocating pins to ``peer``, or until a request to it fails."""

        async def ask(member: PeerID) -> None:
            while allocates := await self._cordon.allocates(member, peer):  # noqa: ASYNC110 - a poll
                await trio.sleep(_POLL_S)
            if allocates is not None:
                closing.confirmed_at[member] = trio.current_time()

        await ask_all((m for m in self._consensus.peers() if m not in closing.confirmed_at), ask)

    async def _wait_until_closed(self, peer: PeerID, closing: _Closing) -> str:
        """Wait until no member allocates pins to ``peer``. Return a warning if that is not certain."""
        with trio.move_on_after(CORDON_S) as waiting:
            await self._ask_until_closed(peer, closing)
        if waiting.cancelled_caught:
            raise ProposalRefused(
                f"{peer} gets new pins until its last metrics expire; try again later"
            )
        expire_at = closing.told_at + self._cordon.lifetime_s
        ends = [closing.confirmed_at.get(member, expire_at) for member in self._consensus.peers()]
        if max(ends) > trio.current_time() + CORDON_S:
            return (
                f"a member did not confirm that it stopped allocating pins to this one. {_ADVICE}"
            )
        await trio.sleep_until(max(ends) + COMMIT_S)
        return ""

    async def _run_pass(
        self, round_: _Round, state: PinState, checked: PinState
    ) -> AsyncGenerator[None]:
        """Advance the pins of ``state`` that differ from those of ``checked``, and yield now and then."""
        progress, checks = round_.progress, round_.checks
        progress.total, progress.checked = len(state), 0
        settled_at, slow = trio.current_time() + SETTLE_S, list[Stored]()
        async for batch in reading(state, progress.batches(state.unordered())):
            written = [pin for pin in batch if pin != checked.get(pin.cid)]
            slow += await checks.collect(
                checks.unverified(await self._move(round_, written, settled_at))
            )
            yield
            if len(slow) >= BATCH_PINS:
                async with aclosing(_wait_for(slow, round_)) as seconds:
                    async for _ in seconds:
                        yield
                slow = []
        async with aclosing(_wait_for(slow, round_)) as seconds:
            async for _ in seconds:
                yield

    async def _move(self, round_: _Round, pins: Sequence[Pin], settled_at: float) -> list[Stored]:
        """Move ``pins`` from the drained member to others, and add unfinished moves to the progress.

        Returns the pins that other members store already. Their copies still need a verification. The
        holders of such pins get until ``settled_at`` to store them.
        """
        peer, progress, known, checks, retries = round_
        leaving = frozenset([peer.multihash])
        while True:
            pins = [found for pin in pins if (found := self._pins.find(pin.cid))]
            plans = await self._reconciler.plan(pins, Goal(excluded=leaving), known)
            able = self._reconciler.candidates().able - leaving
            stored, moving = _sort(plans, peer, able, known.inquiry)
            is_settled = all(peer.multihash in (plan.old.allocations or ()) for plan in moving)
            if is_settled or trio.current_time() >= settled_at:
                break
            await trio.sleep(_POLL_S)
        retried = LACKING if retries else LOST
        applied = await self._reconciler.apply(
            moving, known, retried=retried, leaving=leaving, began=checks.began
        )
        progress.changed += len(applied.planned)
        overtaken = []
        for plan in moving:
            if plan.old.cid in applied.finished:
                continue
            if _has_left(peer, plan.old, self._pins.find(plan.old.cid)):
                overtaken.append(plan.old)  # Another member has just finished this move.
            else:
                progress.without_copy += not plan.copies
                _count_unfinished(plan, peer, known, progress)
        if overtaken:
            stored += await self._move(round_, overtaken, trio.current_time() + SETTLE_S)
        return stored


async def _wait_for(slow: Sequence[Stored], round_: _Round) -> AsyncGenerator[None]:
    """Wait for long verifications while they advance, and count the pins that stay unverified."""
    async with aclosing(round_.checks.wait(slow)) as seconds:
        async for _ in seconds:
            yield
    for each in await round_.checks.collect(slow):
        round_.progress.add(each.pin, NOT_VERIFIED)


def _has_left(peer: PeerID, old: Pin, new: Pin | None) -> bool:
    return is_holder(peer, old) and new is not None and not is_holder(peer, new)


def _sort(
    plans: Sequence[Plan], peer: PeerID, able: frozenset[bytes], inquiry: Inquiry
) -> tuple[list[Stored], list[Plan]]:
    """Return the pins that have enough copies and are not allocated to ``peer``, and the other plans."""
    stored, moving = [], []
    for plan in plans:
        pin = plan.old
        # Two drained members must not rely on each other.
        copies = plan.copies & able if pin.is_everywhere else plan.copies
        needed = needed_to_be_safe(pin, len(able))
        is_stored = len(inquiry.distinct(copies)) >= needed
        if is_stored and peer.multihash not in (pin.allocations or ()):
            stored.append(Stored(pin, copies, needed))
        else:
            moving.append(plan)
    return stored, moving


def _count_unfinished(plan: Plan, peer: PeerID, known: KnownCopies, progress: Progress) -> None:
    pin, inquiry = plan.new, known.inquiry
    others = [holder for holder in pin.allocations or () if holder != peer.multihash]
    if plan.has_too_few_holders or plan.allocator_error:
        progress.add_unplaced(plan, known.budget, is_waiting=plan.is_fetching)
    elif not plan.is_fetching and inquiry.distinct(plan.holders) != plan.holders:
        progress.add(pin, SHARED, is_stuck=True, is_waiting=False)
    elif pin.is_everywhere and not plan.is_fetching and known.without_room(pin):
        progress.add(pin, MEMBER_FULL, is_stuck=True, is_waiting=False)
    elif not is_holder(peer, pin):
        progress.add(pin, NOT_HELD)
    elif plan.is_fetching or plan.holders.issuperset(others[: pin.replication_factor_max]):
        reason = NOT_STORED if plan.copies else NO_COPY
        progress.add(pin, NOT_VERIFIED if plan.can_spare([peer.multihash]) else reason)
    else:
        progress.add(pin, BLOCKED, is_stuck=True, is_waiting=False)
