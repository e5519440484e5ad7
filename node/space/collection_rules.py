"""Decides whether a member may collect its garbage. Nothing here does I/O or reads a clock.

Kubo deletes every block that none of its own pins covers. It does not know the cluster's pinset, so such a
block may be the last good one of a pin that is lost, damaged or still being fetched. Invariants:

1. A pin is *exposed* if no holder reports a copy, or if one reports damage. An unpinned block on any member
   may then be the only good one. A damaged copy protects nothing, because Kubo takes an emptied block
   for a node without links, and deletes the blocks below it.
2. A member without a copy of an exposed pin collects only if it certainly has no block of that pin. Only
   a pin of one block allows that proof. Without the root, nobody knows which blocks belong to a DAG.
3. A holder does not collect while a pin whose root block it has is queued or being fetched. If the pin
   waits for room, the holder collects as soon as another holder has verified its copy, and not before.
4. A member that cannot tell which blocks it has, or which pins it lacks, counts as having these blocks.
5. If too many pins are exposed to look at each, no member collects.
6. The operator can force a collection past invariants 1 to 5, but not past a pin that the member is making.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import islice
from typing import Final, NamedTuple

from keys.peer_id import PeerID
from node.errors import Cause
from node.pinset.holders import is_holder
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.ownership.temporary_pins import is_one_block
from pinstate.cid import cid_text
from pinstate.pin import Pin, PinType

_NAMED_PINS: Final = 5
_UNVERIFIED: Final = "it waits for room, and no other holder has verified its copy yet"
_UNSTORED: Final = (
    TrackerStatus.PIN_QUEUED | TrackerStatus.PINNING | TrackerStatus.UNEXPECTEDLY_UNPINNED
)


class Risk(NamedTuple):
    """A pin that a collection could harm."""

    pin: Pin
    reason: str
    members: frozenset[PeerID]
    """The members on which a collection could harm it."""
    is_exposed: bool
    without_room: frozenset[PeerID] = frozenset()
    """Those of ``members`` on which the pin waits for room."""

    def sparing(self, peers: Collection[PeerID]) -> Risk:
        """Return this risk without those of ``peers`` on which the pin waits for room."""
        spared = self.without_room.intersection(peers)
        return self._replace(members=self.members - spared, without_room=self.without_room - spared)


def risk_of(pin: Pin, infos: Mapping[PeerID, PinInfo], members: Collection[PeerID]) -> Risk | None:
    """Apply invariants 1 and 3 to the statuses of ``pin``."""
    if pin.type == PinType.META:  # Its parts are pins, too.
        return None
    held = {peer: info for peer, info in infos.items() if is_holder(peer, pin)}
    copies = {peer for peer, info in held.items() if info.status is TrackerStatus.PINNED}
    is_damaged = any(info.has_cause(Cause.DAMAGED) for info in held.values())
    if is_damaged or not copies:
        reason = "a copy is damaged" if is_damaged else "no holder reports a copy"
        return Risk(pin, reason, frozenset(members) - copies, is_exposed=True)
    waiting = frozenset(peer for peer, info in held.items() if info.has_cause(Cause.NO_ROOM))
    if restoring := waiting | {peer for peer, info in held.items() if info.status & _UNSTORED}:
        reason = _UNVERIFIED if restoring == waiting else "it waits to be stored here"
        return Risk(pin, reason, restoring, is_exposed=False, without_room=waiting)
    return None


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """What is known so far about the collection of one member.

    Some facts cost a survey of the cluster, and others hold only while the member's pins are paused. So a
    collection gathers them in stages, and asks :func:`obstacle_to` after each. It runs only if every stage
    passes. A default means that nothing of this kind stands in the way.
    """

    # Before an automatic collection:
    sharer: str = ""
    """Another member that uses the same IPFS daemon. This peer cannot pause that member's pins."""
    blocking: Mapping[bytes, str] = field(default_factory=dict)
    """The pins that stopped the last attempt and are still at risk, each with its reason."""
    late_upload: str = ""
    """Describes an upload through Go whose blocks are here, and whose pin is overdue."""

    # From the request and the survey:
    is_forced: bool = False
    survey_error: Exception | None = None
    has_daemon: bool = True
    failure: str = ""
    """Why the member did not tell which pins it lacks."""
    risks: Mapping[bytes, Risk] = field(default_factory=dict)
    """The pins that a collection on this member could harm."""
    has_more_exposed: bool = False

    # From the member's IPFS daemon:
    present: Collection[bytes] = ()
    """The root blocks of ``risks`` that the daemon may have."""
    begun: Sequence[bytes] = ()
    """The paused pins whose root block the daemon may have."""


class Reason(Enum):
    """The kinds of obstacles."""

    BEING_PINNED = auto()
    SHARED_DAEMON = auto()
    LATE_UPLOAD = auto()
    NO_SURVEY = auto()
    NO_DAEMON = auto()
    SILENT_MEMBER = auto()
    PINS_AT_RISK = auto()


class Obstacle(NamedTuple):
    """Why a collection may not run."""

    reason: Reason
    text: str = ""
    pins: Mapping[bytes, str] = {}
    """For ``PINS_AT_RISK``: why the content of each CID is in danger."""


def obstacle_to(facts: Facts) -> Obstacle | None:  # noqa: PLR0911 - one return for each rule
    """Return the first reason why the collection may not run, or None if ``facts`` allow it."""
    if facts.begun:
        return Obstacle(Reason.BEING_PINNED, f"{cid_text(facts.begun[0])} is being pinned")
    if facts.is_forced:
        return None
    if facts.sharer:
        return Obstacle(Reason.SHARED_DAEMON, f"{facts.sharer} uses the same IPFS daemon")
    if facts.blocking:
        return Obstacle(Reason.PINS_AT_RISK, pins=facts.blocking)
    if facts.late_upload:
        return Obstacle(Reason.LATE_UPLOAD, facts.late_upload)
    if facts.survey_error:
        return Obstacle(Reason.NO_SURVEY, f"the pins could not be checked ({facts.survey_error})")
    if not facts.has_daemon:
        return Obstacle(Reason.NO_DAEMON)
    if facts.failure:
        return Obstacle(Reason.SILENT_MEMBER, facts.failure)
    pins = {
        cid: risk.reason
        for cid, risk in facts.risks.items()
        if facts.has_more_exposed
        or cid in facts.present
        or (risk.is_exposed and not is_one_block(risk.pin))
    }
    named = [cid_text(cid) for cid in islice(pins, _NAMED_PINS)]
    if len(pins) > len(named) or facts.has_more_exposed:
        named.append("and more")
    text = f"it may have blocks that pins need ({', '.join(named)})"
    return Obstacle(Reason.PINS_AT_RISK, text, pins) if pins or facts.has_more_exposed else None
