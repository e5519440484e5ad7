"""Checks that a member is up to date, so that its list of missing pins is complete.

A member that lags, or has no IPFS daemon, lists nothing either. So before it lists, a member must show that
it knows the latest pin, and that its IPFS daemon works. A Python member shows both in the opening of its
list. Any other member, and one that lags, must answer for the latest pin and for one of its own.
"""

import math
from collections.abc import Iterable, Reversible, Sequence
from contextlib import aclosing
from typing import Final

import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.content.members.member_trackers import MemberTrackers
from node.content.placement.copy_rules import has_applied, is_outage, is_without_ipfs
from node.content.status.survey_result import Surveyed
from node.errors import IPFSError
from node.pinset.holders import is_holder
from node.pinset.search import PinIndex, PinSearch
from node.pinset.stored_state import look_up
from node.rpc.errors import MethodMissing
from node.rpc.unusual import Report
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.pin import PinType

PROBE_S: Final = 5.0
"""For a member to show that it has applied the latest pin."""
MAX_RECHECKED_PINS: Final = 256
"""Unexpectedly unpinned pins that a member is asked about again. A Go member gives that status to a pin
that it finishes during the listing."""
_PAUSE_S: Final = 0.2
_REVIEWED: Final = int(TrackerStatus.CLUSTER_ERROR | TrackerStatus.UNEXPECTEDLY_UNPINNED)
_NO_STATUS: Final = "it could not tell a status"


class Probe:
    """The probe of one member. The member has a ``failure`` until it passes."""

    def __init__(self, consensus: Consensus, trackers: MemberTrackers, member: Surveyed) -> None:
        self.timeout = trio.move_on_at(trio.current_time() + PROBE_S)
        """Ends the questions to a member that has not passed in time."""
        self.passed_at = math.inf
        self.has_lagged = False
        self.lost: list[bytes] = []
        """The first pins that the member has listed as lost."""
        self._consensus = consensus
        self._trackers = trackers
        self._member = member
        member.failure = f"it did not answer within {PROBE_S:g} s"

    def accept(self) -> None:
        """Mark the probe as passed, and remove its deadline so that the member can list its pins."""
        if not self.timeout.cancel_called:
            self.timeout.deadline, self.passed_at = math.inf, trio.current_time()
            self._member.failure = ""

    async def ask(self, latest: Reversible[bytes], own: Sequence[bytes]) -> None:
        """Accept the member if it knows the last of the ``latest`` pins, and one of its ``own``."""
        member = self._member
        try:
            for cid in list(reversed(latest)):
                if await self._status(cid):
                    break
            for cid in own:
                info, pin = await self._status(cid), pinset_of(self._consensus).get(cid)
                if info and pin and is_holder(member.peer, pin):
                    member.ipfs_id, member.has_ipfs = info.ipfs_id, not is_without_ipfs(info)
                    self.accept()
                    return
            member.failure = "its pins changed during the count"
        except MethodMissing:  # Release 0.1 holds no content.
            member.has_ipfs = False
            self.accept()

    async def _status(self, cid: bytes) -> PinInfo | None:
        """Return the status once the member has applied the pin, or None if the pin is removed."""
        await look_up(pinset_of(self._consensus), [cid])
        while pin := pinset_of(self._consensus).get(cid):
            info = await self._trackers.status(self._member.peer, cid)
            if is_outage(info):
                raise IPFSError(info.error or _NO_STATUS)
            # The error about a CID on the denylist does not describe the pin.
            if info.status is TrackerStatus.CLUSTER_ERROR or has_applied(info, pin):
                return info
            self._member.failure = "it has not applied the latest pins"
            await trio.sleep(_PAUSE_S)
        return None

    def review(self, reports: Iterable[Report]) -> None:
        """Note the lost pins among ``reports``. An outage makes the whole list unreliable."""
        for report in reports:
            if not report[1] & _REVIEWED:
                continue
            info = self._member.info(*report)
            is_lost = info.status is TrackerStatus.UNEXPECTEDLY_UNPINNED
            if is_outage(info):
                self._member.failure = self._member.failure or info.error or _NO_STATUS
            elif is_lost and len(self.lost) < MAX_RECHECKED_PINS:
                self.lost.append(info.cid)


async def newest_pins(index: PinIndex, peer: PeerID) -> list[bytes]:
    """Return the CIDs of some pins that ``peer`` is to hold, newest first."""
    async with aclosing(index.find(PinSearch(holder=peer.multihash))) as pages:
        async for page in pages:
            if cids := [hit.pin.cid for hit in page if hit.pin.type != PinType.META]:
                return cids
    return []
