"""Takes back the pins that moved in this peer's absence, if their holders share a group.

This is the part of the automatic repair that runs on the returning member, because only that member knows
which copies it still has. So it needs nothing new from the leader or the other members. Invariants:

1. ``UnpinEvidence`` asks here before it releases a moved copy, and keeps the copy while the answer is open.
   Its queue paces and retries this work. After a restart, the tracker finds the same copies again.
2. Taking back is an ordinary move. The crowded holder stays until this peer has verified its copy.
3. Each such move lessens the crowding, and follows an absence or a broken link
   (``node.tracker.pinning.absences``). It waits while a repair is known or suspected to miss this peer.
4. The repair is on if it is on for any member. A silent member counts as off after ``DECISION_WAIT_S``.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from keys.peer_id import PeerID
from node.content.counts.counter import CopyCounter
from node.content.placement.cordon import Cordon
from node.content.placement.planner import Goal, plan
from node.content.replication.reconciler import Reconciler
from node.errors import Cause
from node.ipfs.commands import suppress_unless_outage
from node.ipfs.daemon import IPFSDaemon
from node.tracker.ownership.owned_pins import OwnedPins, covers
from node.tracker.pinning.absences import Absences
from pinstate.pin import Pin

DECISION_WAIT_S: Final = 3600.0
"""How long this peer waits for a holder's group, for a silent member's counts, or for a copy to heal."""
_NO_GROUP: Final = "this peer may take the pin back, and waits to learn the groups of the holders"
_HEALING: Final = "this peer may take the pin back, and waits for its damaged copy to heal"
_NO_SETTING: Final = "this peer may take the pin back, and waits to learn whether a member repairs"
_TAKING: Final = "this peer is to take the pin back, because its holders share a group"


@dataclass(eq=False, repr=False)
class TakeBack:
    """Decides about the moved copies of this peer."""

    _own: PeerID
    _reconciler: Reconciler
    _absences: Absences
    _owned_pins: OwnedPins
    _ipfs: IPFSDaemon
    _cordon: Cordon
    _counter: CopyCounter

    async def decide(self, moved: Sequence[Pin]) -> dict[bytes, str]:
        """Take back those of the ``moved`` pins that are due. Return why copies must stay, by CID.

        Raises ``RaftError`` and ``IPFSUnavailable``.
        """
        own, counts = self._own.multihash, self._counter.counts
        pins = [p for p in self._absences.moved_in_absence(moved) if p.replication_factor_max > 1]
        is_open = pins and not self._cordon.is_draining
        answers = [counts, *await self._counter.counts_of_others()] if is_open else []
        repairs = [answer for answer in answers if answer and answer.is_repair_on]
        may_wait = min(self._absences.present_s, self._absences.since_dispute_s) < DECISION_WAIT_S
        if not is_open or (not repairs and (all(answers) or not may_wait)):
            self._cede(pins)
            return {}
        candidates, goal = self._reconciler.candidates(), Goal(returning=own)
        kept, due = {}, []
        for pin in pins:
            draft = plan(pin, frozenset(), candidates, goal)
            members = [p for p in (own, *(pin.allocations or ())) if p in candidates.members]
            if draft.new != pin and may_wait and self._may_heal(pin):
                kept[pin.cid] = _HEALING
            elif draft.new != pin:
                due.append(pin)
            elif draft.allocator_error:
                kept[pin.cid] = draft.allocator_error
            elif may_wait and not candidates.knows_groups(members):
                kept[pin.cid] = _NO_GROUP
        fresh = [each for each in repairs if not each.is_stale]
        # A repair that still misses this peer would move the pins away again.
        is_noticed = fresh and not any(str(self._own) in each.unknown_members for each in fresh)
        if due and is_noticed and self._absences.present_s and not self._absences.is_disputed:
            if await self._cordon.has_missed_drain(candidates.members):
                self._cede(pins)
                return {}
            due = [pin for pin in due if await self._is_stored(pin)]
            known = self._reconciler.known_copies()
            plans = await self._reconciler.plan(due, goal, known)
            if not self._cordon.is_draining:
                await self._reconciler.apply(plans, known)
        return kept | {pin.cid: _TAKING if repairs else _NO_SETTING for pin in due}

    def _cede(self, pins: Sequence[Pin]) -> None:
        for pin in pins:
            self._absences.cede(pin.cid)

    def _may_heal(self, pin: Pin) -> bool:
        """Tell whether the copy is damaged, and the healer has not given up on it."""
        causes = self._owned_pins.damage.causes_of(pin.cid)
        return Cause.DAMAGED in causes and Cause.HEALING_FAILED not in causes

    async def _is_stored(self, pin: Pin) -> bool:
        mode = None
        with suppress_unless_outage():  # A denylist may name this CID.
            mode = await self._ipfs.pin_mode(pin.cid)
        return covers(mode, pin) and not self._owned_pins.damage.error_of(pin.cid)
