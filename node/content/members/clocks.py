"""Compares the clocks of the members, so that one wrong clock neither dates nor expires a pin.

Go and Python members put their current time into the status of a CID that is not pinned.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.content.members.member_trackers import MemberTrackers
from node.pinset.pin_clock import TOLERANCE_NS, PinClock, elapsed_ns
from node.rpc.asking import ask_all
from node.tracker.interface import CLOCK_CID, TrackerStatus
from node.work.worker import Worker
from pinstate.pin import NANOSECONDS_PER_S
from raft_over_libp2p.errors import ProposalRefused

REUSE_S: Final = 1.0
"""How long requests share one comparison. It is short, because trio's clock stops in a paused machine."""


class Clocks:
    """The time of the cluster, in nanoseconds since 1970. Each comparison also corrects ``pin_clock``.

    A *reading* is a member's time minus trio's, so it stays valid if this peer's clock is set.
    """

    def __init__(self, consensus: Consensus, trackers: MemberTrackers, pin_clock: PinClock) -> None:
        self.pin_clock = pin_clock
        pin_clock.compare = self._compare_if_due
        self.offsets_s: Mapping[PeerID, float] = {}
        """The members whose clock is off, and how far each is ahead of the majority. If no majority
        agrees, they are compared with this peer."""
        self._consensus = consensus
        self._trackers = trackers
        self._readings: Mapping[PeerID, int] = {}
        """Those of the latest comparison for a request."""
        self._read_at = -math.inf
        self._read_voters: Sequence[str] = ()
        self._noted_voters: Sequence[str] = ()
        """The voters of the comparison that ``pin_clock`` has."""
        self._retry_at = -math.inf
        """From when a write may repeat a comparison that had no result."""
        self._is_checking = trio.Lock()
        self._is_dating = trio.Lock()
        pause_s = limits.CLOCK_CHECK_S
        self._worker = Worker("clock-check", self._compare, interval_s=pause_s, delay_s=pause_s)
        self.tasks = (self._worker,)

    async def _compare(self) -> None:
        await self.agreed_time()

    async def _compare_if_due(self, wait_s: float) -> None:
        """Give ``pin_clock`` a comparison, if it lacks one.

        A comparison without a result is repeated at most once a second, because a missing voter may be back.
        One that ran out of time is left to the worker, or each write would wait for a silent voter.
        """
        if not self._is_due():
            return
        with trio.move_on_after(wait_s):
            async with self._is_dating:
                if self._is_due():
                    pause_s = math.inf
                    try:
                        await self._read(self._voters(), until_agreed=True)
                        pause_s = REUSE_S
                    finally:
                        self._retry_at = trio.current_time() + pause_s
                        if pause_s == math.inf:
                            self._worker.wake()

    def _is_due(self) -> bool:
        clock = self.pin_clock
        return (
            clock.has_jumped(clock.read())
            or (clock.reference is None and trio.current_time() >= self._retry_at)
            # A peer that has just joined may have compared with too few voters.
            or self._consensus.raft.configuration().voters != self._noted_voters
        )

    def _voters(self) -> list[PeerID]:
        voters = self._consensus.raft.configuration().voters
        return [peer for peer in self._consensus.peers() if str(peer) in voters]

    async def agreed_time(self) -> int | None:
        """Return a time that a majority of voters agree about and have reached; None if there is none."""
        peers = self._voters()
        if self._consensus.peer_id in peers:  # Only the few voters compare all members.
            peers = list(self._consensus.peers())
        readings = await self._read(peers)
        agreed = self._agreed(readings)
        reference = readings[self._consensus.peer_id] if agreed is None else agreed
        self.offsets_s = {
            peer: (reading - reference) / NANOSECONDS_PER_S
            for peer, reading in readings.items()
            if abs(reading - reference) > TOLERANCE_NS
        }
        return None if agreed is None else agreed + elapsed_ns()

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
                self._readings = await self._read(self._voters(), until_agreed=True)
                self._read_at, self._read_voters = trio.current_time(), voters
        own, elapsed = self.pin_clock.read(), elapsed_ns()
        readings = {**self._readings, self._consensus.peer_id: own}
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
        return elapsed + (own if abs(agreed - own) <= TOLERANCE_NS else agreed)

    def _agreed(self, readings: Mapping[PeerID, int]) -> int | None:
        voters = self._consensus.raft.configuration().voters
        votes = sorted(reading for peer, reading in readings.items() if str(peer) in voters)
        return _earliest_of_majority(votes, len(voters) // 2 + 1)

    async def _read(
        self, peers: Sequence[PeerID], *, until_agreed: bool = False
    ) -> dict[PeerID, int]:
        readings = {self._consensus.peer_id: self.pin_clock.read()}
        voters = self._consensus.raft.configuration().voters

        async def ask(peer: PeerID) -> None:
            info = await self._trackers.status(peer, CLOCK_CID)
            if info.status == TrackerStatus.UNPINNED and info.since:
                # A slow answer makes the member's clock look behind, never ahead. So the delay
                # cannot make a pin look expired.
                readings[peer] = info.since - elapsed_ns()
            if until_agreed and self._agreed(readings) is not None:
                asking.cancel()

        try:
            with trio.CancelScope() as asking:
                await ask_all([peer for peer in peers if peer not in readings], ask)
        finally:
            self._note(readings)
            self._noted_voters = voters
        return readings

    def _note(self, readings: Mapping[PeerID, int]) -> None:
        """Give ``pin_clock`` the time on which a majority of the voters agrees.

        Without a majority, the earlier agreed time stays, so a wrong clock stays corrected while one of three
        voters is down. It is dropped if this peer's clock has jumped, and no clock still shows that time.
        """
        own, agreed = readings[self._consensus.peer_id], self._agreed(readings)
        if has_jumped := self.pin_clock.has_jumped(own):
            self._retry_at = -math.inf
        if agreed is None and (earlier := self.pin_clock.reference) is not None:
            is_confirmed = any(abs(each - earlier) <= TOLERANCE_NS for each in readings.values())
            agreed = earlier if is_confirmed or not has_jumped else None
        self.pin_clock.note(own, agreed)


def _earliest_of_majority(ordered: Sequence[int], quorum: int) -> int | None:
    spans = zip(ordered, ordered[quorum - 1 :], strict=False)
    return next((first for first, last in spans if last - first <= TOLERANCE_NS), None)
