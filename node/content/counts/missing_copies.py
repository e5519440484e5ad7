"""Asks all members once which pins they lack.

Members list only the pins that they lack, so a healthy cluster sends and keeps nearly nothing. A member that
lags, or has no IPFS daemon, lists nothing either. So each member must first show that it knows the latest
pin, and that its IPFS daemon works. A Python member tells both from memory. Any other member, and one that
lags, must answer for the latest pin and for one of its own. A member can lack all pins, so the lists go into
a table.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Reversible, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node.consensus.interface import pinset_of
from node.consensus.lineage import is_one_history, lineage_of
from node.content.members.member_trackers import SILENCE_PER_PIN_S, MemberTrackers, has_no_tracker
from node.content.members.survey_service import ListsUnusual, answer, report_of
from node.content.placement.copy_rules import (
    FAILED,
    FETCHING,
    has_applied,
    is_outage,
    is_without_ipfs,
)
from node.content.status.status_table import Reports, StatusTable
from node.content.status.survey_result import Surveyed
from node.content.status.survey_round import Plan, SurveyRound
from node.pinset.holders import is_holder
from node.pinset.search import PinSearch
from node.rpc.errors import CALL_FAILED, MethodMissing, reason_of
from node.rpc.unusual import Opening, Question
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import UNHEALABLE
from pinstate.pin import PinType
from pinstate.state import PinState

if TYPE_CHECKING:
    from node.consensus import Consensus

PROBE_S: Final = 5.0
"""For a member to show that it has applied the latest pin."""
MAX_RECHECKED_PINS: Final = 256
"""Unexpectedly unpinned pins that a member is asked about again. A Go member gives that status to a pin
that it finishes during the listing."""
_PROBE_PAUSE_S: Final = 0.2
_SHORT_LAG_S: Final = 0.5
"""The timeout for a Python member to catch up with this peer. A slower member is asked about single pins."""
_BATCH_PINS: Final = 64
_LACKING: Final = FAILED | FETCHING
_MAX_REASON_CHARS: Final = 300


class _NotTold(Exception):
    """A member answers, but its answers do not tell what it holds."""


class Lack(NamedTuple):
    """The members that lack one pin, and those of them that are fetching it."""

    cid: bytes
    members: int
    fetching: int
    is_unhealable: bool
    """Whether one of them has a damaged copy that it cannot heal."""


class MissingCopies:
    """What the members tell about the pins in ``state``. A set of members has one bit for each."""

    def __init__(
        self,
        consensus: Consensus,
        trackers: MemberTrackers,
        state: PinState,
        latest: Reversible[bytes],
        table: StatusTable,
    ) -> None:
        """``latest`` has the latest CIDs of the pinset, in the log's order. ``table`` is empty."""
        self.members = consensus.peers()
        self.bits = {peer.multihash: 1 << place for place, peer in enumerate(self.members)}
        self.unknown = 0
        """The members that did not tell, or that were not asked because they are to hold no pin."""
        self.without_ipfs = 0
        self.daemons: dict[str, int] = {}
        """The members that use each IPFS daemon."""
        self.reasons: dict[str, str] = {}
        """Why members did not tell, by their IDs."""
        self.cost_s = 0.0
        """The time that the lists took, without the waits for silent members."""
        self._consensus = consensus
        self._trackers = trackers
        self._state = state
        self._latest = latest
        self._table = table
        self._listing: list[Surveyed] = []
        """The members that have passed the probe, in the order of their numbers in the table."""

    @property
    def holders(self) -> list[str]:
        """The IDs of the members that listed what they lack."""
        return [str(member.peer) for member in self._listing if not member.failure]

    async def ask(self, *, is_fresh: bool) -> None:
        """Ask all members which pins they lack. Raises ``ScratchFailed``.

        With ``is_fresh``, their IPFS daemons list their pins first.
        """
        async with trio.open_nursery() as nursery:
            for peer in self.members:
                nursery.start_soon(self._probe, peer)
        started = trio.current_time()
        plan = Plan(
            wanted=_LACKING,
            filter=_LACKING & ~TrackerStatus.UNPIN_ERROR,  # A Go member would have to list twice.
            is_fresh=is_fresh,
        )
        await SurveyRound(self._consensus, self._trackers, plan, self._listing, self._table).run()
        await self._review()
        self.cost_s = trio.current_time() - started
        for member in self._listing:
            if member.failure:
                self._give_up(member.peer, member.failure)
                # The member may have hung, which costs nothing.
                self.cost_s = min(self.cost_s, len(self._state) * SILENCE_PER_PIN_S)

    def lacks(self) -> Iterator[list[Lack]]:
        """Yield the pins that a member lacks, in batches. Raises ``ScratchFailed``."""
        rows = self._table.by_cid()
        while batch := list(islice(rows, _BATCH_PINS)):
            yield [self._lack(cid, reports) for cid, reports in batch]

    def _lack(self, cid: bytes, reports: Reports) -> Lack:
        members = fetching = 0
        for number, report in reports.items():
            info = self._listing[number].info(*report)
            if info.status is not TrackerStatus.PINNED and not is_outage(info):
                bit = self.bits[info.peer.multihash]
                members |= bit
                fetching |= bit if info.status & FETCHING and not info.error else 0
        errors = (error for _, _, _, error, _, _ in reports.values())
        return Lack(cid, members, fetching, any(error.startswith(UNHEALABLE) for error in errors))

    async def _review(self) -> None:
        """Ask again about the first pins that seem lost, and find the members that could not tell."""
        rechecked = Counter[int]()
        for count, (cid, reports) in enumerate(self._table.by_cid(), 1):
            for number, report in reports.items():
                member = self._listing[number]
                info = member.info(*report)
                is_lost = info.status is TrackerStatus.UNEXPECTEDLY_UNPINNED
                if is_outage(info):
                    member.failure = member.failure or info.error or "it could not tell a status"
                elif is_lost and not member.failure and rechecked[number] < MAX_RECHECKED_PINS:
                    rechecked[number] += 1
                    await self._ask_again(number, cid)
            if count % _BATCH_PINS == 0:
                await trio.lowlevel.checkpoint()

    async def _ask_again(self, number: int, cid: bytes) -> None:
        member = self._listing[number]
        try:
            info = await self._trackers.status(member.peer, cid)
        except CALL_FAILED as error:
            member.failure = reason_of(error) or type(error).__name__
            return
        if is_outage(info):
            member.failure = info.error or "it could not tell a status"
        self._table.add(number, [report_of(replace(info, cid=cid))])

    async def _probe(self, peer: PeerID) -> None:
        bit = self.bits[peer.multihash]
        try:
            if not (samples := await self._newest_pins(peer)):
                self.unknown |= bit
            elif await self._has_ipfs(peer, samples):
                self._listing.append(Surveyed(peer=peer))
            else:
                self.without_ipfs |= bit
        except (*CALL_FAILED, _NotTold) as error:
            if has_no_tracker(error):
                self.without_ipfs |= bit
            else:
                self._give_up(peer, reason_of(error))

    def _give_up(self, peer: PeerID, reason: str) -> None:
        self.unknown |= self.bits[peer.multihash]
        self.reasons[str(peer)] = reason[:_MAX_REASON_CHARS]

    async def _newest_pins(self, peer: PeerID) -> list[bytes]:
        """Return the CIDs of some pins that ``peer`` is to hold, newest first."""
        async with aclosing(self._consensus.index.find(PinSearch(holder=peer.multihash))) as pages:
            async for page in pages:
                if cids := [hit.pin.cid for hit in page if hit.pin.type != PinType.META]:
                    return cids
        return []

    async def _has_ipfs(self, peer: PeerID, samples: Sequence[bytes]) -> bool:
        """Wait until ``peer`` has caught up, and tell whether it has an IPFS daemon."""
        reason = f"it did not answer within {PROBE_S:g} s"

        async def status(cid: bytes) -> PinInfo | None:
            """Return the status once ``peer`` has applied the pin, or None if the pin is removed."""
            nonlocal reason
            while pin := pinset_of(self._consensus).get(cid):
                info = await self._trackers.status(peer, cid)
                if is_outage(info):
                    raise _NotTold(info.error)
                # The error about a CID on the denylist does not describe the pin.
                if info.status is TrackerStatus.CLUSTER_ERROR or has_applied(info, pin):
                    return info
                reason = "it has not applied the latest pins"
                await trio.sleep(_PROBE_PAUSE_S)
            return None

        with trio.move_on_after(PROBE_S):
            if opening := await self._opening_if_current(peer):
                self._note_daemon(peer, opening.ipfs_id)
                return opening.has_ipfs
            for cid in list(reversed(self._latest)):
                if await status(cid):
                    break
            for cid in samples:
                info, pin = await status(cid), pinset_of(self._consensus).get(cid)
                if info and pin and is_holder(peer, pin):
                    self._note_daemon(peer, info.ipfs_id)
                    return not is_without_ipfs(info)
            reason = "its pins changed during the count"
        raise _NotTold(reason)

    def _note_daemon(self, peer: PeerID, ipfs_id: str) -> None:
        daemon = ipfs_id or str(peer)
        self.daemons[daemon] = self.daemons.get(daemon, 0) | self.bits[peer.multihash]

    async def _opening_if_current(self, peer: PeerID) -> Opening | None:
        """Return how ``peer`` describes itself, if it has applied all that this peer has."""
        consensus, tracker = self._consensus, self._trackers.own_tracker
        index = consensus.raft.applied_index
        # No list contains this status, so the member reads nothing from its IPFS daemon.
        question = Question(wanted=int(TrackerStatus.UNPINNED), index=index, wait_s=_SHORT_LAG_S)
        first = None
        if peer != consensus.peer_id:
            with suppress(MethodMissing):
                async with self._trackers.unusual(peer, question, timeout_s=PROBE_S) as answers:
                    first = await anext(answers, None)
        elif isinstance(tracker, ListsUnusual):
            async with aclosing(answer(question, consensus, tracker)) as own:
                first = await anext(own)
        if not isinstance(first, Opening) or first.applied_index < index:
            return None
        if first.outage:
            raise _NotTold(first.outage)
        return first if is_one_history(first.lineage, lineage_of(consensus)) else None
