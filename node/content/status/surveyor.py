"""Makes surveys of the status of all pins: chooses what the members are asked, and finds orphans."""

from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import Final

import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.consensus.loading import until_loaded
from node.content.members.member_trackers import MemberTrackers
from node.content.placement.copy_rules import FAILED, FETCHING, UNPINNING, is_without_ipfs
from node.content.placement.orphaned_pins import Orphans
from node.content.status.probe import newest_pins
from node.content.status.status_table import StatusTable
from node.content.status.survey_result import Survey, Surveyed
from node.content.status.survey_round import Plan, SurveyRound
from node.peers.directory import Directory
from node.pinset.search import PinIndex, PinSearch
from node.rpc.asking import ask_all
from node.tracker.interface import USUAL, TrackerStatus
from pinstate.pin import Pin
from raft_over_libp2p.raft.single_error import single_error

ALWAYS_FRESH_PINS: Final = 5000
"""Up to this size of the pinset, the IPFS daemons list their pins for each survey that depends on them."""
MAX_CONCURRENT_SURVEYS: Final = 16
"""Further surveys wait. A member resets the streams above ``MAX_CONCURRENT_STREAMS_SERVED``."""


@dataclass(eq=False, repr=False)
class Surveyor:
    """Makes surveys. Its methods raise ``RaftError`` if this peer cannot read its pinset or keep a table."""

    _consensus: Consensus
    _directory: Directory
    _trackers: MemberTrackers
    _: KW_ONLY
    folder: Path | None
    """Large tables are files in this folder."""
    clock: Callable[[], int]

    def __post_init__(self) -> None:
        self._slots = trio.Semaphore(MAX_CONCURRENT_SURVEYS)

    async def statuses(
        self, wanted: TrackerStatus | None, *, is_local: bool = False, most: int | None = None
    ) -> Survey:
        """Ask for the ``wanted`` statuses, or all. ``most`` limits the reports of each member.

        For the errors in a large pinset, the latest list of each IPFS daemon counts. ``most`` must not
        be combined with usual statuses.
        """
        is_fresh = wanted is None or wanted & FAILED != FAILED or bool(wanted & USUAL)
        is_fresh = is_fresh or self._is_small()
        return await self._survey(
            Plan(wanted=wanted, filter=wanted, is_local=is_local, is_fresh=is_fresh, most=most)
        )

    async def recover(self, *, is_local: bool = False) -> Survey:
        """Ask the members to retry their failed pins and unpins, and report the new statuses."""
        wanted = TrackerStatus.CLUSTER_ERROR
        return await self._survey(
            Plan(wanted=wanted, filter=None, is_local=is_local, is_recovery=True)
        )

    async def unusual(self, *, is_fresh: bool) -> Survey:
        """Ask all members for their unusual statuses only. Close the table of the result after use.

        ``Survey.reported`` yields the pins that are unusual on some member or orphaned, each with its
        status on all members. The result assumes usual statuses also on members that are not
        ``is_proven``. A member whose IPFS daemon is down has a ``failure``. Without ``is_fresh``, a member
        of a cluster with many pins may not know yet that its IPFS daemon has lost a pin.
        """
        is_fresh = is_fresh or self._is_small()
        # Only the search for lost pins makes a Go member read its pinset.
        listed = (FAILED | FETCHING | UNPINNING) & ~(
            0 if is_fresh else TrackerStatus.UNEXPECTEDLY_UNPINNED
        )
        return await self._survey(
            Plan(wanted=None, filter=listed, is_fresh=is_fresh, assumes_usual=True)
        )

    def _is_small(self) -> bool:
        return len(pinset_of(self._consensus)) <= ALWAYS_FRESH_PINS

    async def _survey(self, plan: Plan) -> Survey:
        await until_loaded(self._consensus)
        wanted = plan.wanted or USUAL
        lists_errors = wanted & TrackerStatus.CLUSTER_ERROR and not wanted & USUAL
        if not plan.is_local and (plan.assumes_usual or lists_errors):
            await self._consensus.index.wait_until_complete()  # The index finds the orphans.
        async with self._slots, AsyncExitStack() as undo:
            table = StatusTable(self.folder)
            undo.push_async_callback(table.aclose)
            with single_error():
                survey = await self._ask(plan, table)
            undo.pop_all()
            return survey

    async def _ask(self, plan: Plan, table: StatusTable) -> Survey:
        peers = [self._consensus.peer_id] if plan.is_local else self._consensus.peers()
        members = list(map(self.described, peers))
        state = await SurveyRound(self._consensus, self._trackers, plan, members, table).run()
        survey = Survey(
            state=state, members=members, table=table, wanted=plan.wanted, time=self.clock()
        )
        wants_errors = plan.wanted is None or plan.wanted & TrackerStatus.CLUSTER_ERROR
        if wants_errors and not plan.is_local:
            survey.orphans = await self._orphans(members)
            if plan.assumes_usual or not survey.needs_scan:
                await self._mark_orphans(survey.orphans, table)
        return survey

    def described(self, peer: PeerID) -> Surveyed:
        """Return what this peer knows about ``peer`` without asking it."""
        known = self._directory.latest(peer)
        return Surveyed(
            peer=peer,
            peername=known.peername,
            ipfs_id=known.ipfs.id,
            ipfs_addresses=known.ipfs.remote_addresses,
        )

    async def _orphans(self, members: Sequence[Surveyed]) -> Orphans:
        """Find out which members have no IPFS daemon. They report no errors."""

        async def ask(number: int) -> None:
            member = members[number]
            known = self._directory.latest(member.peer)
            if member.has_ipfs and not member.failure and (known.error or known.ipfs.error):
                cids = await newest_pins(self._consensus.index, member.peer)
                if cids and is_without_ipfs(await self._trackers.status(member.peer, cids[0])):
                    member.has_ipfs = False

        await ask_all(range(len(members)), ask)
        without_ipfs = [member.peer for member in members if not member.has_ipfs]
        return Orphans(self._consensus.peer_id, self._consensus.peers(), without_ipfs)

    async def _mark_orphans(self, orphans: Orphans, table: StatusTable) -> None:
        index = self._consensus.index
        absent = await index.allocated_peers() - orphans.storing
        searches = [PinSearch(allocated_to=peer) for peer in sorted(absent)]
        for search in (PinSearch(lacks_holders=True), *searches):
            await mark_hits(index, search, table)


async def mark_hits(
    index: PinIndex, search: PinSearch, table: StatusTable, admits: Callable[[Pin], bool] = bool
) -> None:
    """Mark the pins in ``table`` that ``search`` finds, if ``admits`` is true for them."""
    async with aclosing(index.find(search)) as pages:
        async for hits in pages:
            table.mark(hit.pin.cid for hit in hits if admits(hit.pin))
