"""Compares the clocks of the members, so that one wrong clock neither expires a pin nor sets an expiry.

Go and Python members put their current time into the status of a CID that is not pinned.
"""

from __future__ import annotations

import math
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
REUSE_S: Final = 1.0
"""How long requests share one comparison. It is short, because trio's clock stops in a paused machine."""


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
        self._readings: Mapping[PeerID, int] = {}
        """Those of the latest comparison for a request."""
        self._read_at = -math.inf
        self._read_voters: Sequence[str] = ()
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
        agreed = self._agreed(readings)
        reference = readings[self._consensus.peer_id] if agreed is None else agreed
        self.offsets_s = {
            peer: (reading - reference) / NANOSECONDS_PER_S
            for peer, reading in readings.items()
            if abs(reading - reference) > _TOLERANCE_NS
        }
        return None if agreed is None else agreed + _elapsed_ns()

    async def now(self, expire_at: int = 0) -> int | None:
        """Return the time for an expiry: this peer's if the majority agrees with it, else the majority's.

        Returns None if too few voters answer. An ``expire_at`` that no voter's clock has reached needs no
        agreement, and the result is then the latest of their times.

        Raises:
            ProposalRefused: no majority of the voters agrees on the time.

        """
        voters = self._consensus.raft.configuration().voters
        async with self._is_checking:
            if trio.current_time() - self._read_at >= REUSE_S or voters != self._read_voters:
                peers = [peer for peer in self._consensus.peers() if str(peer) in voters]
                self._readings = await self._read(peers, until_agreed=True)
                self._read_at, self._read_voters = trio.current_time(), voters
        now, elapsed = self._clock(), _elapsed_ns()
        readings = {**self._readings, self._consensus.peer_id: now - elapsed}
        if (agreed := self._agreed(readings)) is None:
            times = [each + elapsed for peer, each in readings.items() if str(peer) in voters]
            if len(times) <= len(voters) // 2:
                return None
            if expire_at > max(times):
                return max(times)
            raise ProposalRefused(
                "the pin's expiry could be wrong, because no majority of the voters agrees on the time. "
                "`raft-node status` names those that do not answer, or whose clocks differ"
            )
        return now if abs(agreed + elapsed - now) <= _TOLERANCE_NS else agreed + elapsed

    def _agreed(self, readings: Mapping[PeerID, int]) -> int | None:
        voters = self._consensus.raft.configuration().voters
        votes = sorted(reading for peer, reading in readings.items() if str(peer) in voters)
        return _earliest_of_majority(votes, len(voters) // 2 + 1)

    async def _read(
        self, peers: Sequence[PeerID], *, until_agreed: bool = False
    ) -> dict[PeerID, int]:
        readings = {self._consensus.peer_id: self._clock() - _elapsed_ns()}

        async def ask(peer: PeerID) -> None:
            info = await self._trackers.status(peer, CLOCK_CID)
            if info.status == TrackerStatus.UNPINNED and info.since:
                readings[peer] = info.since - _elapsed_ns()  # A slow answer makes it earlier.
            if until_agreed and self._agreed(readings) is not None:
                asking.cancel()

        with trio.CancelScope() as asking:
            await ask_all([peer for peer in peers if peer not in readings], ask)
        return readings


def _earliest_of_majority(ordered: Sequence[int], quorum: int) -> int | None:
    spans = zip(ordered, ordered[quorum - 1 :], strict=False)
    return next((first for first, last in spans if last - first <= _TOLERANCE_NS), None)


def _elapsed_ns() -> int:
    return round(trio.current_time() * NANOSECONDS_PER_S)
