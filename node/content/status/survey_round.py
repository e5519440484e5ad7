"""Asks all members for the status of their pins.

A Python member lists only its unusual statuses. Other members list what a filter admits. The reports go
into a table, so memory does not grow with their number. A member that fails is one entry in the result.

Invariant: a member's silence about a pin proves a usual status only if the member had this version of the
pin during its whole listing. Three checks ensure that:

1. Before it lists, the member has applied the index at which this peer began, in the same history.
2. After the listing, this peer applies the index at which the member ended. Then it takes the pinset of
   the result.
3. This peer notes each CID that changes between these two moments, and asks its holders about it again.

If one of them is impossible, the member is not proven. For a list of usual statuses, such a member must
name each pin itself, as a Go member does. A list of only unusual statuses draws no conclusion from
silence, and so waits for nobody to catch up.

A count of copies leaves out the pins that change meanwhile. So it needs only check 1, or questions that
stand in for it (``node.content.status.probe``). Its members end as probed, and never as proven.
"""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Reversible, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Final

import trio
from msgspec.structs import replace

from node import limits
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.consensus.lineage import catch_up, is_one_history, lineage_of
from node.content.members.member_trackers import (
    SILENCE_PER_PIN_S,
    MemberTrackers,
    may_be_stored_directly,
    silence_s,
)
from node.content.members.survey_service import report_of
from node.content.placement.copy_rules import FETCHING, UNPINNING, as_holder_of, with_failure_shown
from node.content.status.probe import Probe, newest_pins
from node.content.status.status_table import StatusTable
from node.content.status.survey_result import Surveyed, status_without_asking
from node.errors import IPFSError
from node.pinset.scratch_tables import ScratchFailed
from node.pinset.stored_state import look_up
from node.rpc.asking import ask_all
from node.rpc.errors import CALL_FAILED, MethodMissing, reason_of
from node.rpc.unusual import Answer, Batch, Closing, Opening, Question, Report
from node.tracker.interface import USUAL, PinInfo, TrackerStatus
from node.work.pace import Pace
from pinstate.log_op import LogOp, LogOpType
from pinstate.state import PinState
from raft_over_libp2p.changes import Change, Changes
from raft_over_libp2p.errors import MalformedMessage

logger = logging.getLogger(__name__)

LAG_S: Final = 5.0
"""For a peer to catch up with another one. After that, the member has to list all its pins."""
_SHORT_LAG_S: Final = 0.5
"""The same for a survey that can do without the proof."""
_LOST: Final = TrackerStatus.UNEXPECTEDLY_UNPINNED


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What one survey asks for."""

    wanted: TrackerStatus | None
    """The statuses in the result."""
    filter: TrackerStatus | None
    """The statuses that a member lists if it cannot leave out the usual ones."""
    is_local: bool = False
    is_fresh: bool = False
    is_recovery: bool = False
    assumes_usual: bool = False
    """Whether silence counts as a usual status also without proof."""
    most: int | None = None
    """A member is not read beyond about this many reports."""
    probes_with: Reversible[bytes] | None = None
    """The latest CIDs of the pinset in the log's order, if the members are to be probed."""

    @property
    def lists_usual(self) -> bool:
        return self.wanted is None or bool(self.wanted & USUAL)


@dataclass(eq=False, repr=False)
class SurveyRound:
    """Fills in the members and the table of one survey."""

    _consensus: Consensus
    _trackers: MemberTrackers
    _plan: Plan
    _members: Sequence[Surveyed]
    _table: StatusTable

    def __post_init__(self) -> None:
        self._state = pinset_of(self._consensus)
        self._lag_s = _SHORT_LAG_S if self._plan.assumes_usual else LAG_S
        self._question = Question(wanted=int(self._plan.wanted or 0), is_fresh=self._plan.is_fresh)
        if self._plan.probes_with is not None:
            index = self._consensus.raft.applied_index
            self._question = replace(self._question, index=index, wait_s=_SHORT_LAG_S)
        self._pace = Pace(self._consensus.raft)
        self._probes: dict[int, Probe] = {}
        self._ends: dict[int, int] = {}
        """The last index of each member that has passed check 1 and has ended its list."""
        self._has_missed_changes = False

    async def run(self) -> PinState:
        """Ask the members, and return the pinset that their answers describe."""
        if not self._plan.lists_usual:
            await self._each(range(len(self._members)), self._ask)
            return pinset_of(self._consensus)
        changes = self._consensus.changes().including_replay()
        changes.take()  # The first change is the current pinset.
        self._question = Question(
            is_fresh=self._plan.is_fresh,
            index=self._consensus.raft.applied_index,
            wait_s=self._lag_s,
        )
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._follow, changes)
                await self._each(range(len(self._members)), self._ask)
                await catch_up(self._consensus, max(self._ends.values(), default=0), self._lag_s)
                nursery.cancel_scope.cancel()
        except* CALL_FAILED as group:  # A full disk can make both tasks fail at once.
            raise group.exceptions[0] from group.exceptions[0].__cause__
        if change := changes.take():
            self._note(change)
        self._state, applied = pinset_of(self._consensus), self._consensus.raft.applied_index
        for number, end in self._ends.items():
            self._members[number].is_proven = end <= applied and not self._has_missed_changes
        await self._each(list(self._ends), self._finish)
        return self._state

    async def _follow(self, changes: Changes[PinState, LogOp]) -> None:
        async for change in changes:
            self._note(change)

    def _note(self, change: Change[PinState, LogOp]) -> None:
        self._has_missed_changes |= change.ops is None
        self._table.doubt(op.subject.cid for op in change.ops or () if op.type == LogOpType.PIN)

    async def _each(self, numbers: Sequence[int], ask: Callable[[int], Awaitable[None]]) -> None:
        """Call ``ask`` for all members at once, and record why it fails."""
        limit_s = limits.SURVEY_S + len(self._state) * SILENCE_PER_PIN_S

        async def one(number: int) -> None:
            with trio.move_on_after(limit_s):
                return await ask(number)
            raise IPFSError(f"it did not answer within {limit_s:.0f} s")

        for number, error in (await ask_all(numbers, one)).items():
            if isinstance(error, ScratchFailed):
                raise error  # The member is not to blame.
            if error is not None:
                member = self._members[number]
                member.failure, member.is_proven = reason_of(error) or type(error).__name__, False

    async def _ask(self, number: int) -> None:
        member = self._members[number]
        if self._plan.is_recovery:
            timeout_s = silence_s(self._state)
            async with self._trackers.recovered(member.peer, timeout_s=timeout_s) as infos:
                await self._read(number, infos, ignored=0)
            await self._recheck(number, self._table.doubts(number))
        elif self._plan.probes_with is not None:
            await self._ask_probed(number, self._plan.probes_with)
        elif not await self._ask_unusual(number):
            await self._ask_filtered(number)

    async def _ask_probed(self, number: int, latest: Reversible[bytes]) -> None:
        member = self._members[number]
        if not (own := await newest_pins(self._consensus.index, member.peer)):
            return  # A member that is to hold no pin stays unknown, without a failure.
        probe = self._probes[number] = Probe(self._consensus, self._trackers, member)
        is_paced = False
        try:
            with probe.timeout:
                if not (is_paced := await self._ask_unusual(number)):
                    await probe.ask(latest, own)
                    lists = member.has_ipfs and not member.failure
                    # A list that began before the member caught up may omit pins, so it begins anew.
                    if lists and not (probe.has_lagged and await self._ask_unusual(number)):
                        await self._ask_filtered(number)
                if not member.failure:
                    await self._recheck(number, [probe.lost], overrides=True)
                member.is_probed = not member.failure
        finally:
            took_s = max(0, trio.current_time() - probe.passed_at)
            member.cost_s = self._pace.work_s(took_s) if is_paced else took_s

    def _add(self, number: int, reports: Sequence[Report]) -> None:
        self._table.add(number, reports)
        if probe := self._probes.get(number):
            probe.review(reports)

    async def _finish(self, number: int) -> None:
        if self._members[number].is_proven:
            await self._recheck(number, self._table.doubts())
        elif not self._plan.assumes_usual:
            peer = self._members[number].peer
            logger.info(
                "%s has to list all its pins, because this peer could not follow the log", peer
            )
            await self._ask_filtered(number)

    # -- members that list only their unusual statuses

    async def _ask_unusual(self, number: int) -> bool:
        """Read the unusual statuses of a member. Return False if it must be asked in Go's way."""
        if asking := self._trackers.unusual(self._members[number].peer, self._question):
            with suppress(MethodMissing):
                async with asking as answers:
                    return await self._read_unusual(number, answers)
        return False

    async def _read_unusual(self, number: int, answers: AsyncIterator[Answer]) -> bool:
        member, plan, probe = self._members[number], self._plan, self._probes.get(number)
        opening = await anext(answers, None)
        if not isinstance(opening, Opening):
            raise MalformedMessage("its list of statuses has no opening")
        member.peername, member.has_ipfs = opening.peername, opening.has_ipfs
        member.ipfs_id, member.ipfs_addresses = opening.ipfs_id, opening.ipfs_addresses
        member.failure = opening.outage or member.failure
        if opening.outage and (plan.assumes_usual or probe):
            return True
        if probe:
            if not (probe.has_lagged or self._is_current(member, opening)):
                probe.has_lagged = True
                return False
            probe.accept()
            if member.has_ipfs:
                await self._read_batches(number, answers)
            return True
        needs_proof = plan.lists_usual and not member.failure
        is_current = needs_proof and self._is_current(member, opening)
        if needs_proof and not is_current and not plan.assumes_usual:
            logger.info(
                "%s has to list all its pins: it is at entry %d (%s), and this peer at %d (%s)",
                member.peer,
                opening.applied_index,
                opening.lineage,
                self._question.index,
                lineage_of(self._consensus),
            )
            return False
        if closing := await self._read_batches(number, answers):
            member.omits_usual = needs_proof
            if is_current:
                self._ends[number] = closing.applied_index
        return True

    def _is_current(self, member: Surveyed, opening: Opening) -> bool:
        """Tell whether ``member`` has applied this peer's log up to the index at which the survey began."""
        return opening.applied_index >= self._question.index and (
            member.peer == self._consensus.peer_id
            or is_one_history(opening.lineage, lineage_of(self._consensus))
        )

    async def _read_batches(self, number: int, answers: AsyncIterator[Answer]) -> Closing | None:
        """Return the end of the list, or None if its other reports are of no use."""
        count = 0
        async for reply in answers:
            if isinstance(reply, Closing):
                return reply
            if not isinstance(reply, Batch):
                break
            count += len(reply.reports)
            self._check_count(count)
            self._add(number, reply.reports)
            if self._plan.most is not None and count >= self._plan.most:
                return None
            if number in self._probes and self._members[number].failure:
                return None  # The member's IPFS daemon has failed, which each further pin would report.
            await self._pace.rest()
        raise MalformedMessage("its list of statuses is incomplete")

    # -- members that list what a filter admits

    async def _ask_filtered(self, number: int) -> None:
        member, wanted = self._members[number], self._plan.filter
        member.omits_usual = self._plan.assumes_usual
        filters, ignored = [wanted or TrackerStatus(0)], 0
        if wanted and wanted & (_LOST | TrackerStatus.PINNED):
            # A Go member lists as lost its direct pins, and the unfinished pins that the filter leaves
            # out. With that filter, it also omits the CIDs that are not in the pinset.
            ignored = (_LOST | FETCHING | TrackerStatus.PIN_ERROR) & ~wanted
            filters = [wanted | ignored]
            if wanted & UNPINNING and member.peer != self._consensus.peer_id:
                filters.append(wanted & UNPINNING)
        for each in filters:
            timeout_s = silence_s(self._state)
            async with self._trackers.statuses(member.peer, each, timeout_s=timeout_s) as infos:
                await self._read(number, infos, ignored)
        await self._recheck(number, self._table.doubts(number))

    async def _read(self, number: int, infos: AsyncIterator[PinInfo], ignored: int) -> None:
        member, count, reports = self._members[number], 0, list[Report]()
        may_be_go = member.peer != self._consensus.peer_id
        try:
            async for listed in infos:
                count += 1
                self._check_count(count)
                info = with_failure_shown(listed)
                if may_be_go and may_be_stored_directly(info, self._state):
                    self._table.doubt([info.cid], number)
                elif not info.status & ignored:
                    reports.append(report_of(info))
                    member.peername, member.ipfs_addresses = info.peername, info.ipfs_addresses
                    if number not in self._probes:  # An error need not name the IPFS daemon.
                        member.ipfs_id = info.ipfs_id
                if count == self._plan.most:
                    break
                if count % limits.MAX_STREAM_CHUNK_PINS == 0:
                    self._add(number, reports)
                    reports.clear()
                    await self._pace.rest()
        finally:
            self._add(number, reports)  # They are true also if the stream broke.

    def _check_count(self, count: int) -> None:
        most = len(self._state) + limits.MAX_UNPINNED_REPORTS
        if count > most:
            raise MalformedMessage(f"it reported more than {most} pins")

    # -- pins that need a second question

    async def _recheck(
        self, number: int, pages: Iterable[list[bytes]], *, overrides: bool = False
    ) -> None:
        """Ask a member about the CIDs in ``pages`` that it is to hold.

        An unwanted status is kept only if it ``overrides`` a report, or the usual status.
        """
        member, wanted = self._members[number], self._plan.wanted or 0
        keeps_all = overrides or self._plan.lists_usual
        for page in pages if member.has_ipfs else ():
            await look_up(self._state, page)
            pins = filter(None, map(self._state.get, page))
            held = {pin.cid: pin for pin in pins if not status_without_asking(member.peer, pin)}
            asking = self._trackers.status_pages(member.peer, list(held), timeout_s=limits.STATUS_S)
            async with aclosing(asking) as answers:
                async for infos in answers:
                    if probe := self._probes.get(number):
                        probe.review(map(report_of, infos))
                    shown = (as_holder_of(held[i.cid], with_failure_shown(i)) for i in infos)
                    reports = [report_of(i) for i in shown if keeps_all or i.status & wanted]
                    self._table.add(number, reports)
            await self._pace.rest()
