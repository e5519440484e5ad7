"""Answers "is my content safe?" with counts that are made in the background.

A count makes each member list the pins that it lacks. So one member counts, and the others copy its result:
the first by ID that answers and is in sync. The leader comes last, because it has the most work. If two
members count for a while, that costs only time.

The counting member also repairs what it finds (``node.content.counts.repair_queue``). So a member copies no
counts from one that would repair later than itself, or never. In a cluster with several groups, it also
prefers its own counts to those of release 0.4, which ignore the groups.

Python members answer from memory, except that the IPFS daemons of a small pinset list their pins for some of
the counts. Only such a list shows a pin that somebody has removed on a running daemon.
"""

import math
import time
from collections.abc import Callable
from contextlib import aclosing, suppress
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import Final

import trio
from msgspec import UNSET
from msgspec.structs import replace

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.content.counts.copy_counts import COPY_COUNTS, NEVER_S, CopyCounts
from node.content.counts.missing_copies import MissingCopies, plan_of_count
from node.content.counts.pinset_versions import Versions
from node.content.counts.placement_counts import PlacementCounts
from node.content.counts.repair_queue import RepairQueue
from node.content.counts.tally import Tally
from node.content.members.member_trackers import SILENCE_PER_PIN_S, MemberTrackers
from node.content.placement.planner import Candidates
from node.content.status.status_table import StatusTable
from node.content.status.survey_result import Surveyed
from node.content.status.survey_round import SurveyRound
from node.content.status.surveyor import ALWAYS_FRESH_PINS
from node.pinset.completion import IndexesUnfinished
from node.rpc.asking import ask_all
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing, RpcError
from node.rpc.remote_method import Method
from node.work.backoff import Backoff
from node.work.pace import Pace
from node.work.worker import Worker
from raft_over_libp2p.errors import NotReady, ProposalRefused, RaftError

PAUSE_FACTOR: Final = 20
"""The pause after a count is this many times its cost."""
LACKING_PIN_PAUSE_S: Final = 0.01
"""The least pause for each pin that a member lacks. A backlog can last for weeks, so it must cost little."""
MAX_BACKLOG_PAUSE_S: Final = 300.0
MAX_QUEUE_PAUSE_S: Final = 60.0
"""The longest pause between counts that queued pins can cause. They may be stored soon."""
IDLE_PAUSE_S: Final = 5.0
"""The least pause while no pin is new and the pinset does not change."""
LIST_PAUSE_S: Final = 30.0
"""The minimum pause between two pin listings of an IPFS daemon.
For a status request, the minimum is ``IDLE_PAUSE_S`` instead."""
REFRESH_S: Final = 0.8
"""The maximum time that a status request waits for a count with new pin listings."""
BURST_ENTRIES: Final = 100
BURST_PAUSE_S: Final = 8.0
"""The least age of counts while more entries than that arrive each second. A count slows the writes.
Counts of this age are not stale yet."""
_ANSWERS_KEPT_S: Final = 5.0
_POLL_S: Final = 1.0
_CALL_S: Final = 3.0
"""For a member to send its counts, and for this peer to sync."""


@dataclass(eq=False, repr=False)
class CopyCounter:
    """Keeps counts of the pins with all their copies, too few, or none."""

    _consensus: Consensus
    _trackers: MemberTrackers
    _client: RpcClient
    _: KW_ONLY
    scratch: Path | None = None
    """Large tables are files in this folder."""
    clock: Callable[[], int] = time.time_ns
    repair_queue: RepairQueue | None = None
    """Receives the pins that lack copies. It is None with ``follower_mode``, which forbids repairs."""
    candidates: Callable[[], Candidates] = lambda: Candidates((), {})
    """Returns the members with their groups."""

    def __post_init__(self) -> None:
        queue = self.repair_queue
        self._repair_after_s = min(queue.after_s, NEVER_S) if queue else None
        self._counts: CopyCounts | None = None
        self._counted_at = 0.0
        self._last_cost_s = 0.0
        self._obstacle = ""
        """Why this peer could not count."""
        self._versions = Versions(self._consensus)
        self._placements = PlacementCounts()
        self._is_counting = False
        """Whether this peer counts by itself, because no member responded to its last request for counts."""
        self._listed_at, self._list_pause_s = -math.inf, 0.0
        """The end of the latest count with new lists, and the pause that its cost requires."""
        self._are_lists_wanted = False
        self._waiting = trio.lowlevel.ParkingLot()
        """The tasks that wait for the next count with new lists."""
        self._seen_index = 0
        self._copied_at = -math.inf
        self._of_others: list[CopyCounts | None] = []
        self._others_asked_at = -math.inf
        # Longer pauses after a failure would let the counts go stale.
        self._worker = Worker(
            "copy-count", self._step, interval_s=_POLL_S, retry=Backoff(_POLL_S, _POLL_S)
        )
        self.tasks = (self._worker,)

    @property
    def counts(self) -> CopyCounts | None:
        """The latest counts with their present age; None before the first count."""
        if self._counts is None:
            return None
        return replace(self._counts, age_s=trio.current_time() - self._counted_at)

    async def counts_of_others(self) -> list[CopyCounts | None]:
        """Ask the other members for their counts. A silent member gives None; Go members are left out."""

        async def ask(peer: PeerID) -> CopyCounts | None:
            if str(peer) in unreachable:
                return None
            return await COPY_COUNTS.call(self._client, peer, argument=False, timeout_s=_CALL_S)

        if trio.current_time() - self._others_asked_at > _ANSWERS_KEPT_S:
            links = self._consensus.status().links
            unreachable = {peer for peer, link in links.items() if not link.is_connected}
            others = [peer for peer in self._consensus.peers() if peer != self._consensus.peer_id]
            self._of_others = [
                None if isinstance(answer, Exception) else answer
                for answer in (await ask_all(others, ask)).values()
                if not isinstance(answer, MethodMissing)
            ]
            self._others_asked_at = trio.current_time()
        return self._of_others

    def methods(self) -> dict[str, Method]:
        """Return the RPC method that other members call."""

        async def counts(_caller: PeerID, refreshes: bool) -> CopyCounts | None:  # noqa: FBT001
            if refreshes:
                await self._await_lists()
            if self._obstacle:
                raise ProposalRefused(self._obstacle)
            return self.counts

        return COPY_COUNTS.handler(counts)

    async def refresh(self) -> None:
        """Recount a small pinset with new pin listings, unless the latest listings are only seconds old.

        This waits up to ``REFRESH_S``, and only if nothing else has changed since the last count.
        """
        with suppress(RaftError):
            if self._is_counting:
                await self._await_lists()
            elif self._counts and self._is_small():
                with trio.move_on_after(REFRESH_S):
                    await self._copy(refreshes=True)

    async def _await_lists(self) -> None:
        if self._is_counting and self._is_small() and self._are_lists_due(IDLE_PAUSE_S):
            self._are_lists_wanted = True
            self._worker.wake()
            if self._is_idle() and self._counts and not self._counts.unknown_members:
                with trio.move_on_after(REFRESH_S):
                    await self._waiting.park()

    def _is_small(self) -> bool:
        return 0 < len(pinset_of(self._consensus)) <= ALWAYS_FRESH_PINS

    def _are_lists_due(self, pause_s: float) -> bool:
        return trio.current_time() - self._listed_at >= max(pause_s, self._list_pause_s)

    async def run(self) -> None:
        """Keep :attr:`counts` up to date until cancelled, or until ``consensus`` shuts down."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._worker.run)
            await self._versions.run()
            nursery.cancel_scope.cancel()

    async def _step(self) -> None:
        is_wanted = self._are_lists_wanted
        try:
            await self._update(is_wanted=is_wanted)
            self._obstacle = ""
        except RaftError as error:
            self._obstacle = str(error)
            is_member = self._consensus.peer_id in self._consensus.peers()
            if is_member and not isinstance(error, IndexesUnfinished | NotReady):
                raise
            # A long start or join is no failure. This raises only if the build of the indexes has stopped.
            with trio.move_on_after(0):
                await self._consensus.index.wait_until_complete()
        finally:
            if is_wanted:
                self._are_lists_wanted = False
                self._waiting.unpark_all()

    async def _update(self, *, is_wanted: bool) -> None:
        """Copy the counts of another member, or else count if that is due or wanted."""
        self._placements.forget_outdated()
        before, self._seen_index = self._seen_index, self._consensus.raft.applied_index
        counts, is_burst = self.counts, self._seen_index - before > BURST_ENTRIES
        waits = counts and counts.age_s < BURST_PAUSE_S and is_burst
        # During a long pause, only a status request or a restart leads to newer counts.
        asked_s = min(trio.current_time() - self._copied_at, counts.age_s if counts else 0)
        if is_wanted or self._is_due() or asked_s >= IDLE_PAUSE_S:
            self._copied_at = trio.current_time()
            self._is_counting = not await self._copy()
            if self._is_counting and (is_wanted or self._is_due()) and not waits:
                await self.count(with_lists=is_wanted or self._are_lists_due(LIST_PAUSE_S))

    async def count(self, *, with_lists: bool = True) -> CopyCounts:
        """Count now, and return the new counts. ``with_lists`` applies only to a small pinset.

        Raises:
            RaftError: this peer is not in sync, still builds its indexes, or cannot write its table.

        """
        consensus = self._consensus
        await consensus.wait_for_sync(timeout_s=_CALL_S)
        consensus.index.check_complete()  # Another member counts meanwhile.
        started, index = trio.current_time(), consensus.raft.applied_index
        asked = self._versions.now()
        with_lists = with_lists and len(asked.state) <= ALWAYS_FRESH_PINS
        async with aclosing(StatusTable(self.scratch)) as table:
            plan = plan_of_count(self._versions.latest, is_fresh=with_lists)
            members = [Surveyed(peer=peer) for peer in consensus.peers()]
            await SurveyRound(consensus, self._trackers, plan, members, table).run()
            missing = MissingCopies(members, table, len(asked.state))
            # An election must not undo the work of minutes.
            await consensus.wait_for_sync(timeout_s=_CALL_S + missing.cost_s)
            gone = await self._gone_holders(missing)
            if self.repair_queue:
                self.repair_queue.begin(started)
            later = self._versions.now()
            pace, tallied_at = Pace(consensus.raft), trio.current_time()
            counting = Tally(missing, self.repair_queue, self.candidates(), pace)
            counts = await counting.tally(self._placements, asked, later, self.clock())
            cost_s = missing.cost_s + pace.work_s(trio.current_time() - tallied_at)
        # One slow count does not lengthen the pause. The first one reads the whole pinset.
        expected_s = max(
            self._last_cost_s, min(len(asked.state), ALWAYS_FRESH_PINS) * SILENCE_PER_PIN_S
        )
        self._last_cost_s, cost_s = cost_s, min(cost_s, expected_s)
        backlog_pause_s = max(
            min(LACKING_PIN_PAUSE_S * counting.lacking_pins, MAX_QUEUE_PAUSE_S),
            min(LACKING_PIN_PAUSE_S * counting.failed_pins, MAX_BACKLOG_PAUSE_S),
        )
        took_s = trio.current_time() - started
        has_unplaced = bool(self.repair_queue and self.repair_queue.lacks_room(counts))
        counts = replace(
            counts,
            index=index,
            waits_for_room=missing.lacks_room or has_unplaced,
            age_s=took_s,
            took_s=took_s,
            pause_s=max(PAUSE_FACTOR * cost_s, backlog_pause_s),
            repair_after_s=self._repair_after_s,
        )
        if self.repair_queue:
            self.repair_queue.end(counts, gone)
        self._counts, self._counted_at = counts, started
        if with_lists:
            self._listed_at, self._list_pause_s = trio.current_time(), counts.pause_s
        return counts

    async def _gone_holders(self, missing: MissingCopies) -> set[bytes]:
        """Return the holders that were removed, or that have no IPFS daemon. Only the repair needs them."""
        if self._repair_after_s in {None, NEVER_S}:
            return set()
        storing = {peer for peer, bit in missing.bits.items() if not bit & missing.without_ipfs}
        return await self._consensus.index.allocated_peers() - storing

    def _repairs_sooner_than(self, counts: CopyCounts) -> bool:
        own_s, other_s = self._repair_after_s, counts.repair_after_s
        return own_s is not None and (other_s is None or own_s < other_s)

    def _tells_more_than(self, counts: CopyCounts) -> bool:
        """Tell whether this peer should count by itself, because ``counts`` say nothing about groups."""
        if counts.spread is not UNSET or counts.repair_after_s != self._repair_after_s:
            return False
        return len(set(self.candidates().widest_groups().values())) > 1

    def _is_due(self) -> bool:
        counts = self.counts
        if counts is None:
            return True
        least_s = IDLE_PAUSE_S if self._is_idle() else 0
        return counts.age_s - counts.took_s >= max(counts.pause_s, least_s)

    def _is_idle(self) -> bool:
        counts, index = self._counts, self._consensus.raft.applied_index
        return counts is not None and not counts.new and counts.index == index

    async def _copy(self, *, refreshes: bool = False) -> bool:
        """Take the counts of a member that comes before this peer, and tell whether one answered."""
        status = self._consensus.status()
        core = status.core
        for peer in sorted(core.configuration.ids, key=lambda peer: (peer == core.leader, peer)):
            if peer == core.server_id:
                break
            link = status.links.get(peer)
            if link and not link.is_connected:
                continue
            asked_at = trio.current_time()
            try:
                counts = await COPY_COUNTS.call(
                    self._client, PeerID.parse(peer), refreshes, timeout_s=_CALL_S
                )
            except RpcError:
                continue
            if counts and (self._repairs_sooner_than(counts) or self._tells_more_than(counts)):
                continue
            if counts and (self._counts is None or asked_at - counts.age_s > self._counted_at):
                self._counts, self._counted_at = counts, asked_at - counts.age_s
            return True
        return False
