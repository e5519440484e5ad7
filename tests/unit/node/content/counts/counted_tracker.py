"""A fake tracker for the tests that count copies. Each test sets the statuses that the tracker reports."""

from collections.abc import AsyncIterator
from dataclasses import dataclass

import trio

from node.consensus import Consensus
from node.content.status.survey_result import status_without_asking
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.pin import Pin
from pinstate.state import PinState


@dataclass
class Tracker:
    """Reports the status ``held`` for all pins that are allocated to its member."""

    consensus: Consensus
    held: TrackerStatus = TrackerStatus.PINNED
    old_state: PinState | None = None
    listing_s: float = 0.0
    listings: int = 0
    listed: int = 0
    ipfs_id: str = ""

    async def status(self, cid: bytes) -> PinInfo:
        peer, pin = self.consensus.peer_id, (self.old_state or self.consensus.state()).get(cid)
        status = (status_without_asking(peer, pin) or self.held) if pin else TrackerStatus.UNPINNED
        return PinInfo(
            cid=cid, status=status, since=1, peer=peer, pin=pin or Pin(), ipfs_id=self.ipfs_id
        )

    async def status_all(self, wanted: TrackerStatus) -> AsyncIterator[PinInfo]:
        self.listings += 1
        await trio.sleep(self.listing_s)
        for pin in self.consensus.state().list():
            if (info := await self.status(pin.cid)).status & wanted:
                self.listed += 1
                yield info
