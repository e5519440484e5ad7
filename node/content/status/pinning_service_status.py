"""Sums up the statuses of a pin in one word, and finds the pins that are not stored, without a scan."""

from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Final

import trio

from node.content.placement.copy_rules import FAILED, distinct
from node.content.placement.replaced_pins import MARK_KEY, successor_of
from node.content.status.cluster_status import ClusterStatus
from node.content.status.survey_result import GlobalPinInfo, Survey
from node.content.status.surveyor import Surveyor, mark_hits
from node.pinset.scratch_tables import ScratchTables
from node.pinset.search import Hit, PinSearch
from node.pinset.stored_state import reading
from node.tracker.interface import TrackerStatus
from node.work.batches import batched
from pinstate.limits import PAGE_PINS
from pinstate.pin import PinType

OUTCOMES: Final = frozenset({"queued", "pinning", "pinned", "failed"})
"""The statuses of the IPFS Pinning Service API."""
REPLACED: Final = "replaced"
"""The outcome of a pin that only waits for its successor."""
SLOW_S: Final = 1.0
"""Exceptions that took longer than this to find are used again."""
KEPT_FACTOR: Final = 4
"""They are used for this multiple of the time that they took."""
MAX_KEPT_S: Final = 300.0
_CHUNK_PINS: Final = 64
_MAX_INT64: Final = 2**63 - 1
_SCHEMA: Final = "CREATE TABLE pins (created_ms INTEGER PRIMARY KEY, cid BLOB, outcome TEXT)"


def outcome_of(info: GlobalPinInfo) -> str:
    """Return the state of a pin, which is stored if enough peers hold it, or one and no other will soon."""
    pinned = (peer for peer, each in info.peers.items() if each.status is TrackerStatus.PINNED)
    copies = distinct(pinned, lambda peer: info.peers[peer].ipfs_id)
    if 0 < info.pin.replication_factor_min <= len(copies):
        return "pinned"
    found = TrackerStatus(0)
    for peer in info.peers.values():
        found |= peer.status
    for status, name in (
        (TrackerStatus.PINNING, "pinning"),
        # A peer that says "unpinned" has not applied the new pin yet.
        (TrackerStatus.PIN_QUEUED | TrackerStatus.UNPINNED, "queued"),
        (TrackerStatus.PINNED, "pinned"),
        (FAILED, "failed"),
        (TrackerStatus.SHARDED, "pinned"),
    ):
        if found & status:
            return name
    return "queued"


class Exceptions:
    """The pins whose outcome differed from the usual one in a survey. It holds no pinset."""

    def __init__(self, pins: ClusterStatus, survey: Survey, scratch: Path | None) -> None:
        self._pins = pins
        self._table = ScratchTables(_SCHEMA, scratch)
        self.failures = {each.peer: each.failure for each in survey.members if each.failure}
        self._storing = {m.peer.multihash for m in survey.members if m.has_ipfs and not m.failure}
        self.usual = "pinned" if self._storing else "failed"
        """The outcome of all other pins."""

    async def fill(self, survey: Survey) -> None:
        """Find the exceptions among the reported pins, and among those that need no report to be one."""
        index = self._pins.index
        for search in (
            PinSearch(types=frozenset({PinType.META})),
            PinSearch(metadata_key=MARK_KEY),
        ):
            await mark_hits(index, search, survey.table)
        for peer in self.failures if self._storing else ():
            await mark_hits(
                index,
                PinSearch(allocated_to=peer.multihash),
                survey.table,
                lambda pin: self._storing.isdisjoint(pin.allocations or ()),
            )
        found: dict[bytes, str] = {}
        async for infos in reading(survey.state, batched(survey.reported(), _CHUNK_PINS)):
            for info in infos:
                if info.pin.cid and (outcome := await self._outcome(info)) != self.usual:
                    found[info.cid] = outcome
                if len(found) == PAGE_PINS:
                    await self._add(found)
                    found = {}
            if len(infos) == _CHUNK_PINS:
                await trio.lowlevel.checkpoint()
        await self._add(found)

    async def _add(self, outcomes: Mapping[bytes, str]) -> None:
        hits = await self._pins.index.get_all(list(outcomes)) if outcomes else []
        rows = [(hit.created_ms, hit.pin.cid, outcomes[hit.pin.cid]) for hit in hits]
        self._table.write("REPLACE INTO pins VALUES (?, ?, ?)", rows)

    async def _outcome(self, info: GlobalPinInfo) -> str:
        if successor_of(info.pin):
            return REPLACED
        if info.pin.type == PinType.META:  # Only ``status`` checks the parts of a sharded file.
            info = await self._pins.status(info.cid, failures=self.failures)
        return outcome_of(info)

    def outcome(self, hit: Hit) -> str:
        """Return the outcome of ``hit`` in the survey; the usual one if ``hit`` is newer."""
        rows = self._table.read("SELECT outcome FROM pins WHERE created_ms = ?", hit.created_ms)
        return str(rows[0][0]) if rows else self.usual

    async def find(self, search: PinSearch) -> AsyncGenerator[list[tuple[int, bytes, str]]]:
        """Yield the time, CID and outcome of the exceptions that ``search`` admits, newest first."""
        query = """SELECT * FROM pins WHERE created_ms < ? AND created_ms > ?
            ORDER BY created_ms DESC LIMIT ?"""
        before = _MAX_INT64 if search.before_ms is None else search.before_ms
        after = -_MAX_INT64 if search.after_ms is None else search.after_ms
        needs_pins = search != PinSearch(before_ms=search.before_ms, after_ms=search.after_ms)

        def admits(created_ms: int, cid: bytes) -> bool:
            pin = self._pins.find(cid)
            return pin is not None and search.admits(Hit(pin, created_ms))

        while rows := self._table.read(query, before, after, PAGE_PINS):
            yield [row for row in rows if not needs_pins or admits(row[0], row[1])]
            before = rows[-1][0]
            await trio.lowlevel.checkpoint()


class Outcomes:
    """Finds exceptions for one request at a time, and keeps those that were slow to find."""

    def __init__(self, pins: ClusterStatus, surveyor: Surveyor) -> None:
        self._surveyor = surveyor
        self._pins = pins
        self._turn = trio.Lock()
        self._kept: Exceptions | None = None
        self._kept_until = 0.0

    @asynccontextmanager
    async def exceptions(self) -> AsyncIterator[tuple[Exceptions, Survey | None]]:
        """Yield the exceptions, and their survey if it was made for this call. Raises ``RaftError``."""
        async with AsyncExitStack() as stack:
            survey = None
            async with self._turn:
                began = trio.current_time()
                found = self._kept if began < self._kept_until else None
                if found is None:
                    self._kept = None
                    survey = await self._surveyor.unusual(is_fresh=False)
                    stack.push_async_callback(survey.table.aclose)
                    found = Exceptions(self._pins, survey, self._surveyor.folder)
                    await found.fill(survey)
                    self._keep(found, trio.current_time() - began)
            yield found, survey

    def _keep(self, found: Exceptions, cost_s: float) -> None:
        if cost_s > SLOW_S:
            self._kept = found
            self._kept_until = trio.current_time() + min(KEPT_FACTOR * cost_s, MAX_KEPT_S)
