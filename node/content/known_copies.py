"""Tells a drain or a repair which members store a pin, with few questions in a large pinset.

One survey at the start of a round replaces the question about a pin at a member, if all this holds:

1. The member has proven that it knew the whole pinset (``node.content.survey_round``).
2. Its IPFS daemon listed its pins for this survey, and the member reported nothing about the pin.
3. The pin is the same as in the survey.

In all other cases the member is asked. No holder is dropped on this evidence: ``Moves.finish`` asks again.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from keys.peer_id import PeerID
from node.content.holders import Inquiry
from node.content.pin_survey import Survey, is_holder
from node.pinset.scratch_tables import ScratchFailed
from pinstate.pin import Pin

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.content.cluster_pins import ClusterPins

logger = logging.getLogger(__name__)

MAX_ASKED_PINS: Final = 2000
"""In a pinset of up to this size, the holders are asked about each pin."""


class KnownCopies:
    """The copies in one round. Close it after use."""

    def __init__(self, consensus: Consensus, pins: ClusterPins) -> None:
        self.inquiry = Inquiry()
        self._consensus = consensus
        self._pins = pins
        self._survey: Survey | None = None

    async def survey(self, pin_count: int) -> None:
        """Ask all members for their unusual statuses, if ``pin_count`` pins make that worthwhile."""
        if pin_count <= MAX_ASKED_PINS:
            return
        try:
            self._survey = await self._pins.surveyor.unusual(is_fresh=True)
        except ScratchFailed as error:
            logger.warning("the holders are asked about each pin, which is slow: %s", error)
            return
        for member in self._survey.members:
            if member.is_proven and member.ipfs_id:
                self.inquiry.ipfs_ids[member.peer.multihash] = member.ipfs_id

    async def aclose(self) -> None:
        """Remove the table of the survey."""
        if self._survey:
            await self._survey.table.aclose()

    async def of(
        self, pins: Sequence[Pin], *, without: PeerID | None = None
    ) -> dict[bytes, frozenset[bytes]]:
        """Return, by CID, the multihashes of the holders that store each pin.

        The member ``without`` does not count, and is not asked: it may be down.
        """
        members = self._consensus.peers()
        found, asked = {}, []
        for pin in pins:
            holders = [peer for peer in members if is_holder(peer, pin)]
            surveyed = self._surveyed(pin).intersection(holders) - {without}
            found[pin.cid] = frozenset(peer.multihash for peer in surveyed)
            others = tuple(p.multihash for p in holders if p not in surveyed and p != without)
            if len(others) == len(holders):
                asked.append(pin)
            elif others:
                asked.append(pin.replace(allocations=others, replication_factor_min=1))
        answers = await self._pins.holders.reporting(asked, self.inquiry)
        return found | {cid: found[cid] | copies for cid, copies in answers.items()}

    def _surveyed(self, pin: Pin) -> set[PeerID]:
        """Return the members that store ``pin`` by the survey, if they are its holders."""
        survey = self._survey
        if survey is None or survey.state.get(pin.cid) != pin:
            return set()
        reports = survey.table.get(pin.cid)
        return {
            member.peer
            for number, member in enumerate(survey.members)
            if member.is_proven and member.has_ipfs and not member.failure and number not in reports
            if member.peer.multihash not in self.inquiry.failed
        }
