"""Tells the reconciler which members store a pin, with few questions in a large pinset.

One survey at the start of a round replaces the question about a pin at a member, if all this holds:

1. The member has proven that it knew the whole pinset (``node.content.status.survey_round``).
2. Its IPFS daemon listed its pins for this survey, and the member reported nothing about the pin.
3. The pin is the same as in the survey.

In all other cases the member is asked. No holder is dropped on this evidence: ``Moves.finish`` asks again.
"""

import logging
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from node.consensus import Consensus
from node.content.members.holders import Holders, Inquiry
from node.content.replication.budget import Budget
from node.content.status.survey_result import Survey
from node.content.status.surveyor import Surveyor
from node.errors import Cause
from node.pinset.holders import is_holder
from node.pinset.scratch_tables import ScratchFailed
from node.tracker.interface import PinInfo
from pinstate.pin import Pin

logger = logging.getLogger(__name__)

MAX_ASKED_PINS: Final = 2000
"""In a pinset of up to this size, the holders are asked about each pin."""


class KnownCopies:
    """The copies in one round. Close it after a :meth:`survey`."""

    def __init__(
        self, consensus: Consensus, holders: Holders, surveyor: Surveyor, budget: Budget
    ) -> None:
        self.budget = budget
        """The space for the copies that the round adds."""
        self.inquiry = Inquiry()
        self._consensus = consensus
        self._holders = holders
        self._surveyor = surveyor
        self._survey: Survey | None = None

    async def survey(self, pin_count: int) -> None:
        """Ask all members for their unusual statuses, if ``pin_count`` pins make that worthwhile."""
        if pin_count <= MAX_ASKED_PINS:
            return
        try:
            self._survey = await self._surveyor.unusual(is_fresh=True)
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
        self, pins: Sequence[Pin], *, without: Collection[bytes] = ()
    ) -> dict[bytes, frozenset[bytes]]:
        """Return, by CID, the multihashes of the holders that store each pin.

        The members ``without`` do not count, and are not asked: they may be down.
        """
        members = self._consensus.peers()
        found, asked = {}, {}
        for pin in pins:
            holders = [peer.multihash for peer in members if is_holder(peer, pin)]
            found[pin.cid] = self._surveyed(pin).intersection(holders).difference(without)
            asked[pin.cid] = set(holders).difference(found[pin.cid], without)
        answers = await self._holders.reporting(pins, self.inquiry, asked)
        return {cid: found[cid] | copies for cid, copies in answers.items()}

    def lacks(self, pin: Pin) -> Mapping[bytes, PinInfo]:
        """Return the reports of the holders that lacked ``pin`` in the latest call of :meth:`of`."""
        return self.inquiry.lacks.get(pin.cid, {})

    def unhealable(self, pin: Pin) -> list[bytes]:
        """Return those members of :meth:`lacks` that cannot heal their damaged copy."""
        return [peer for peer, info in self.lacks(pin).items() if info.has_cause(Cause.UNHEALABLE)]

    def without_room(self, pin: Pin) -> frozenset[bytes]:
        """Return those members of :meth:`lacks` whose managed Kubo has no room for ``pin``."""
        return frozenset(m for m, info in self.lacks(pin).items() if info.has_cause(Cause.NO_ROOM))

    def _surveyed(self, pin: Pin) -> frozenset[bytes]:
        """Return the members that store ``pin`` by the survey, if they are its holders."""
        survey = self._survey
        if survey is None or survey.state.get(pin.cid) != pin:
            return frozenset()
        reports = survey.table.get(pin.cid)
        return frozenset(
            member.peer.multihash
            for number, member in enumerate(survey.members)
            if member.is_proven and member.has_ipfs and not member.failure and number not in reports
            if member.peer.multihash not in self.inquiry.failed
        )
