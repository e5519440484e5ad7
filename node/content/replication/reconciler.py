"""Changes the holders of stored pins, one batch at a time. Its callers supply the pins and a goal.

:meth:`Reconciler.plan` finds the copies and asks the planner. :meth:`Reconciler.apply` commits the new
holders and retries fetches. :meth:`Reconciler.finish` ends moves and replacements. Invariants:

1. A status, or a survey, may add a holder. Only a verification drops a holder or removes a replaced pin.
2. No call waits for a fetch or for a long verification. The caller repeats it with the same start times.
3. A replaced pin whose successor is gone loses its mark, and stays.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node import limits
from node.api.pin_names import names_of
from node.consensus import Consensus
from node.content.members.holders import Holders
from node.content.members.member_trackers import MemberTrackers
from node.content.members.receivers import Receivers
from node.content.members.stored_sizes import StoredSizes
from node.content.moves import Moves
from node.content.placement.copy_rules import needed_to_be_safe
from node.content.placement.pin_dates import after_removal
from node.content.placement.planner import Candidates, Goal, Plan, plan
from node.content.placement.replaced_pins import (
    marked,
    predecessor_of,
    replaced_views,
    unmarked,
    with_view,
)
from node.content.replication.budget import Budget
from node.content.replication.known_copies import KnownCopies
from node.content.status.surveyor import Surveyor
from node.content.sweeper import CHANGED, Undone
from node.rpc.errors import CALL_FAILED
from node.tracker.interface import TrackerStatus
from pinstate.pin import Pin, PinType
from pinstate.state import PinState

LACKING: Final = ~TrackerStatus.PINNED
"""The statuses of a holder without a copy."""
LOST: Final = TrackerStatus.UNEXPECTEDLY_UNPINNED
"""The status of a holder that does not fetch its copy. A Go member may overlook a new allocation."""
_TOO_FEW: Final = "lost a holder, and too few other peers can hold content"
_NO_ROOM: Final = "lost a holder, and no other peer has room"


class Applied(NamedTuple):
    """The CIDs whose allocations were changed."""

    planned: set[bytes]
    """They got the holders of their plans."""
    finished: set[bytes]
    """They lost the leaving members."""


@dataclass(eq=False, repr=False)
class Reconciler:
    """Brings pins to their goal. The methods raise ``RaftError``."""

    _consensus: Consensus
    _moves: Moves
    _holders: Holders
    _trackers: MemberTrackers
    _surveyor: Surveyor
    _sizes: StoredSizes
    _receivers: Receivers

    def budget(self) -> Budget:
        """Return a budget of space for one command, or for one round of a background task."""
        return Budget(self._trackers, self._sizes, self._receivers)

    def known_copies(self, budget: Budget | None = None) -> KnownCopies:
        """Return an empty record of copies, which one pass over the pins shares between its plans."""
        return KnownCopies(self._consensus, self._holders, self._surveyor, budget or self.budget())

    def candidates(self) -> Candidates:
        """Return the members from which a plan would choose now."""
        return self._moves.candidates()

    async def plan(self, pins: Sequence[Pin], goal: Goal, known: KnownCopies) -> list[Plan]:
        """Return the plans for stored ``pins``, and change nothing. A sharded file's root needs none."""
        pins = [pin for pin in pins if pin.type != PinType.META]
        copies = await known.of(pins, without=goal.excluded)
        candidates = self.candidates()
        goal = replace(goal, spared=goal.spared & known.inquiry.failed)

        def plan_among(among: Candidates, pin: Pin) -> Plan:
            return plan(pin, copies[pin.cid], among, goal, known.unhealable(pin))

        if goal.returning:  # That member has the content, so it needs no room.
            return [plan_among(candidates, pin) for pin in pins]
        # The drafts only show which pins need a place, so a program's allocator is not asked for them.
        unranked = replace(candidates, rank=None)
        refusing = {pin.cid: known.without_room(pin) for pin in pins}
        drafts = [plan_among(unranked.with_full(refusing[pin.cid]), pin) for pin in pins]
        return await known.budget.fit(
            drafts, candidates, plan_among, known.inquiry.failed, refusing
        )

    async def with_whole_copy(
        self, pins: Sequence[Pin], began: Mapping[bytes, float]
    ) -> set[bytes]:
        """Return the CIDs of those ``pins`` of which a holder has verified its copy since ``began``."""
        verified = await self._holders.verified(pins, began, needed=lambda _pin: 1)
        return {cid for cid, holders in verified.items() if holders}

    async def apply(
        self,
        plans: Sequence[Plan],
        known: KnownCopies,
        *,
        retried: TrackerStatus | None = None,
        leaving: Collection[bytes] = (),
        began: float = 0.0,
    ) -> Applied:
        """Carry out the ``plans`` of the latest call of :meth:`plan`. Pins that have changed are skipped.

        Holders with a ``retried`` status are asked to fetch the content now. The ``leaving`` members are
        dropped where the other holders have verified their copies since ``began``.
        """
        changing = [each for each in plans if each.new != each.old]
        done = await self._moves.commit([(each.old, each.new) for each in changing])
        planned = {each.old.cid for each, is_done in zip(changing, done, strict=True) if is_done}
        known.budget.book(
            [each for each in plans if each.new == each.old or each.old.cid in planned]
        )
        if retried:  # The commit of a changed pin has the same effect.
            await self._retry([each for each in plans if each.new == each.old], known, retried)
        ready = [each.new for each in plans if each.can_spare(leaving)]
        finished = await self._moves.finish(ready, {p.cid: began for p in ready}, leaving=leaving)
        return Applied(planned, {pin.cid for pin in finished})

    async def _retry(
        self, plans: Sequence[Plan], known: KnownCopies, retried: TrackerStatus
    ) -> None:
        fetches = [
            (member, each.old.cid)
            for each in plans
            for member, info in known.lacks(each.old).items()
            if info.status & retried and (member in each.holders or each.old.is_everywhere)
        ]
        waiting, unable = iter(fetches), known.inquiry.failed | known.inquiry.without_ipfs

        async def recover() -> None:
            for member, cid in waiting:
                try:
                    if member not in unable:
                        await self._trackers.recover(PeerID(member), cid)
                except CALL_FAILED:
                    unable.add(member)

        async with trio.open_nursery() as nursery:
            for _ in fetches[: limits.MAX_CONCURRENT_STATUSES]:
                nursery.start_soon(recover)

    async def finish_moves(self, pins: Sequence[Pin], began: Mapping[bytes, float]) -> list[Pin]:
        """Drop the surplus holders of ``pins`` where that is safe, and return the new pins."""
        return await self._moves.finish(pins, began)

    async def finish(
        self, pins: Sequence[Pin], state: PinState, began: Mapping[bytes, float]
    ) -> bool:
        """Drop the surplus holders of ``pins``, and remove those that are replaced, where that is safe.

        Tell whether any pin was changed.
        """
        moved = await self.finish_moves(pins, began)
        return await self._remove_replaced(pins, state, began) or bool(moved)

    async def _remove_replaced(
        self, pins: Sequence[Pin], state: PinState, began: Mapping[bytes, float]
    ) -> bool:
        """Remove each name that a newer pin replaces, if enough members have verified the newer pin.

        A call removes at most one name from a pin, because each change starts from the same stored pin.
        """
        changes: dict[bytes, tuple[Pin, Pin | None]] = {}
        waiting: list[tuple[Pin, Pin, Pin]] = []
        for pin in pins:
            for view, cid in replaced_views(pin):
                if (new := state.get(cid)) is None:
                    changes[pin.cid] = pin, with_view(pin, unmarked(view))
                # We wait while every name of the newer pin is marked as replaced too. Otherwise two pins
                # that name each other as the replacement would both be unpinned.
                elif len(replaced_views(new)) < len(names_of(new)):
                    waiting.append((pin, view, new))
        waiting.sort(key=lambda each: began[each[0].cid])
        successors = {new.cid: new for _, _, new in waiting}
        latest = {new.cid: began[old.cid] for old, _, new in waiting}
        verified = await self._holders.verified(list(successors.values()), latest)
        olds = {old.cid: old for old, _, new in waiting if new.is_everywhere}
        copies = await self._holders.confirmed(list(olds.values()))
        for old, view, new in waiting:
            if len(verified[new.cid]) >= needed_to_be_safe(new, len(copies.get(old.cid, ()))):
                # An earlier version that waits for ``old`` must first wait for ``new`` instead.
                if earlier := predecessor_of(old, state.get):
                    changes[earlier.cid] = earlier, marked(earlier, new.cid)
                else:
                    changes[old.cid] = old, after_removal(old, view.name, 0)
        return any(await self._moves.commit(list(changes.values())))


def results_of(plans: Sequence[Plan], applied: Applied) -> list[str]:
    """Return a text for each pin that was to change, and for each that stays short of holders."""
    changing = [plan.old.cid for plan in plans if plan.new != plan.old]
    return [
        *("allocated to other peers" if cid in applied.planned else CHANGED for cid in changing),
        *(
            _NO_ROOM if plan.copies_without_room else _TOO_FEW
            for plan in plans
            if plan.has_too_few_holders and not plan.allocator_error
        ),
        *(Undone(plan.allocator_error) for plan in plans if plan.allocator_error),
    ]
