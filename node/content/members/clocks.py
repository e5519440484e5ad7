"""Compares the clocks of the members, so that one wrong clock expires no pin.

Go and Python members put their current time into the status of a CID that is not pinned.
"""

from __future__ import annotations

import math
import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.content.members.member_trackers import MemberTrackers
from node.rpc.asking import ask_all
from node.tracker.interface import CLOCK_CID, TrackerStatus
from node.work.worker import Worker
from pinstate.pin import NANOSECONDS_PER_S
from raft_over_libp2p.errors import ProposalRefused

_TOLERANCE_NS: Final = round(limits.CLOCK_TOLERANCE_S * NANOSECONDS_PER_S)


class Clocks:
    """The time of the cluster, in nanoseconds since 1970.

    A *reading* is a member's time minus trio's, so it stays valid if this peer's clock is set.
    """

    def __init__(
        self,
        consensus: Consensus,
        trackers: MemberTrackers,
        *,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        self.offsets_s: Mapping[PeerID, float] = {}
        """The members whose clock is off, and how far each is ahead of the majority. If no majority
        agrees, they are compared with this peer."""
        self._consensus = consensus
        self._trackers = trackers
        self._clock = clock
        self._likely: int | None = None
        """The majority's reading, or else the median. None unless a majority answered."""
        self._read_at = -math.inf
        self._is_checking = trio.Lock()
        self.tasks = (
            Worker(
                "clock-check",
                self._compare,
                interval_s=limits.CLOCK_CHECK_S,
                delay_s=limits.CLOCK_CHECK_S,
            ),
        )

    async def _compare(self) -> None:
        await self.agreed_time()

    async def agreed_time(self) -> int | None:
        """Return a time that a majority of voters agree about and have reached; None if there is none."""
        voters = self._consensus.raft.configuration().voters
        peers = self._consensus.peers()
        if str(self._consensus.peer_id) not in voters:  # Only the few voters compare all members.
            peers = [peer for peer in peers if str(peer) in voters]
        readings = await self._read(peers)
        votes = sorted(reading for peer, reading in readings.items() if str(peer) in voters)
        quorum = len(voters) // 2 + 1
        agreed = _earliest_of_majority(votes, quorum)
        reference = readings[self._consensus.peer_id] if agreed is None else agreed
        self.offsets_s = {
            peer: (reading - reference) / NANOSECONDS_PER_S
            for peer, reading in readings.items()
            if abs(reading - reference) > _TOLERANCE_NS
        }
        if len(votes) >= quorum:
            self._likely = statistics.median_high(votes) if agreed is None else agreed
        self._read_at = trio.current_time()
        return None if agreed is None else agreed + _elapsed_ns()

    async def check_own(self) -> None:
        """Raise ``ProposalRefused`` if this peer's clock is behind: an expiry from it would come early."""
        async with self._is_checking:
            is_doubtful = self._likely is None or self._behind_ns() > _TOLERANCE_NS
            if is_doubtful and trio.current_time() - self._read_at > 1:
                await self.agreed_time()
        if (behind_ns := self._behind_ns()) > _TOLERANCE_NS:
            raise ProposalRefused(
                f"this peer's clock is {behind_ns / NANOSECONDS_PER_S:.0f} s behind those of other "
                "members, so the pin could expire early; correct the clock, or ask another member"
            )

    def _behind_ns(self) -> int:
        return 0 if self._likely is None else self._likely + _elapsed_ns() - self._clock()

    async def _read(self, peers: Sequence[PeerID]) -> dict[PeerID, int]:
        readings = {self._consensus.peer_id: self._clock() - _elapsed_ns()}

        async def ask(peer: PeerID) -> None:
            info = await self._trackers.status(peer, CLOCK_CID, timeout_s=limits.CONFIRM_S)
            if info.status == TrackerStatus.UNPINNED and info.since:
                readings[peer] = info.since - _elapsed_ns()  # A slow answer makes it earlier.

        await ask_all([peer for peer in peers if peer not in readings], ask)
        return readings


def _earliest_of_majority(ordered: Sequence[int], quorum: int) -> int | None:
    spans = zip(ordered, ordered[quorum - 1 :], strict=False)
    return next((first for first, last in spans if last - first <= _TOLERANCE_NS), None)


def _elapsed_ns() -> int:
    return round(trio.current_time() * NANOSECONDS_PER_S)
