"""Reads from one survey which members lack which pins.

Members list only the pins that they lack, so a healthy cluster sends and keeps nearly nothing.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Reversible, Sequence
from typing import Final, NamedTuple

from node.content.members.member_trackers import SILENCE_PER_PIN_S
from node.content.placement.copy_rules import FAILED, FETCHING, is_outage
from node.content.status.status_table import Reports, StatusTable
from node.content.status.survey_result import Surveyed
from node.content.status.survey_round import Plan
from node.errors import Cause
from node.rpc.causes import causes_in
from node.tracker.interface import TrackerStatus
from node.work.batches import batched

_BATCH_PINS: Final = 64
_LACKING: Final = FAILED | FETCHING
# A count reads millions of statuses, and operations on flags are slow.
_CLUSTER_ERROR: Final = int(TrackerStatus.CLUSTER_ERROR)
_PINNED: Final = int(TrackerStatus.PINNED)
_FETCHING: Final = int(FETCHING)


def plan_of_count(latest: Reversible[bytes], *, is_fresh: bool) -> Plan:
    """Return what a count asks the members. With ``is_fresh``, their IPFS daemons list their pins first."""
    listed = _LACKING & ~TrackerStatus.UNPIN_ERROR  # A Go member would have to list twice.
    return Plan(wanted=_LACKING, filter=listed, is_fresh=is_fresh, probes_with=latest)


class Lack(NamedTuple):
    """The members that lack one pin, and those of them that are fetching it."""

    cid: bytes
    members: int
    fetching: int
    is_unhealable: bool
    """Whether one of them has a damaged copy that it cannot heal."""


class MissingCopies:
    """The pins that each member lacks. A set of members is an integer with one bit for each."""

    def __init__(self, members: Sequence[Surveyed], table: StatusTable, pin_count: int) -> None:
        self.members = members
        self.bits = {member.peer.multihash: 1 << number for number, member in enumerate(members)}
        self.holders = [member for member in members if member.is_probed and member.has_ipfs]
        """The members that listed what they lack."""
        self.unknown = self._set_of(member for member in members if not member.is_probed)
        """The members that did not tell, or that were not asked because they are to hold no pin."""
        self.without_ipfs = self._set_of(m for m in members if m.is_probed and not m.has_ipfs)
        users = Counter(member.ipfs_id for member in self.holders if member.ipfs_id)
        self.shared = [
            self._set_of(member for member in self.holders if member.ipfs_id == ipfs_id)
            for ipfs_id, count in users.items()
            if count > 1
        ]
        """The sets of holders that share an IPFS daemon."""
        most_s = pin_count * SILENCE_PER_PIN_S
        self.cost_s = max(
            (min(m.cost_s, most_s) if m.failure else m.cost_s for m in members), default=0
        )
        """The time that the members spent on their lists, without the waits for members that hung."""
        self.lacks_room = False
        """Whether :meth:`lacks` has met a holder without room for its copy."""
        self._table = table

    def _set_of(self, members: Iterable[Surveyed]) -> int:
        return sum(self.bits[member.peer.multihash] for member in members)

    def lacks(self) -> Iterator[list[Lack]]:
        """Yield the pins that a member lacks, in batches. Raises ``ScratchFailed``."""
        for batch in batched(self._table.by_cid(), _BATCH_PINS):
            yield [self._lack(cid, reports) for cid, reports in batch]

    def _lack(self, cid: bytes, reports: Reports) -> Lack:
        members = fetching = 0
        needs_holder = False
        for number, report in reports.items():
            _, status, _, error, _, _ = report
            is_unknown = status == _CLUSTER_ERROR and is_outage(self.members[number].info(*report))
            if status != _PINNED and not is_unknown:
                members |= 1 << number
                fetching |= 1 << number if status & _FETCHING and not error else 0
            needs_holder |= bool(error and causes_in(error, Cause.UNHEALABLE))
            self.lacks_room = self.lacks_room or bool(error and causes_in(error, Cause.NO_ROOM))
        return Lack(cid, members, fetching, needs_holder)
