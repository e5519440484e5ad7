"""Gets the blocks of one read from the first member that has them intact.

Invariants:

1. This peer has checked the hash of each block that is returned.
2. A fetch fails only after it has asked every member, or after ``_FETCH_S``.
3. A member that has failed is asked last, but is never left out.
4. This peer's IPFS daemon uses the network only if the other holders hand out no blocks.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

import trio

from keys.peer_id import PeerID
from node.blocks.sources import CALL_S, BlockSources, read_own
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.hashes import can_check, is_intact
from node.pinset.holders import is_holder
from node.rpc.blocks import FULL_REPLY_BYTES, BlocksRequest
from node.rpc.errors import MethodMissing, RpcError
from pinstate.cid import cid_text
from pinstate.pin import Pin, PinType

_FETCH_S: Final = 90.0
_FIRST_TRY_S: Final = 3.0
"""A member has this long to reply. It gets a second try of ``CALL_S`` if no other has the block."""
_DOUBTED_S: Final = 30.0
"""How long a failure moves a member back in the order."""
_SEARCH_S: Final = 30.0
"""This peer's IPFS daemon has this long to find a block on the network."""
_MAX_CALLS: Final = 6
"""All reads together have at most this many calls in flight to one member."""
_PROMPT_S: Final = 0.5
"""A slower reply halves the calls to its member. A member of 0.4 queues Raft's messages behind the blocks."""
_MAX_MISSES: Final = 2
"""A member that lacks so many blocks in a row is asked after the others."""
_MAX_REASONS: Final = 5
_LACKS: Final = "lacks it, or has it with a wrong hash"
_UNABLE: Final = "hands out no blocks"
_SILENT: Final = "does not answer"


@dataclass(slots=True)
class _Source:
    """What all reads know about one member."""

    calls: trio.CapacityLimiter = field(default_factory=lambda: trio.CapacityLimiter(2))
    slow_at: float = -math.inf
    failed_at: float = -math.inf
    """When its latest second try failed."""
    hands_out: bool = False
    """Whether its latest answer came from an IPFS daemon."""

    def pace(self, took_s: float) -> None:
        count = int(self.calls.total_tokens)
        is_prompt = took_s < _PROMPT_S
        self.calls.total_tokens = min(count + 1, _MAX_CALLS) if is_prompt else max(1, count // 2)


@dataclass(frozen=True, slots=True)
class Sources:
    """What the reads of one peer share."""

    members: BlockSources
    ipfs: IPFSDaemon
    name_of: Callable[[PeerID], str]
    report: Callable[[PeerID, bytes], None]
    """Takes a holder that lacks a block, and the CID of its pin."""
    known: defaultdict[PeerID, _Source] = field(default_factory=lambda: defaultdict(_Source))
    searches: trio.CapacityLimiter = field(default_factory=lambda: trio.CapacityLimiter(32))


class HolderSearch:
    """Fetches blocks that ``pins`` cover.

    Members that are no holders are asked last. They have the blocks of a new upload, or of a moved pin.
    """

    def __init__(self, sources: Sources, pins: Sequence[Pin]) -> None:
        self._sources = sources
        self._pins = pins
        self._own = own = sources.members.own
        self._is_sharded = any(pin.type == PinType.SHARD for pin in pins)
        members = [own, *sources.members.in_order(None)]
        self._holders = [m for m in members if any(is_holder(m, pin) for pin in pins)]
        order = dict.fromkeys([*self._holders, *members])
        self._members = [m for m in order if m != own or sources.ipfs.has_daemon]
        self._misses: Counter[PeerID] = Counter()
        self._is_searching = False
        """Whether this peer's daemon has found the latest blocks on the network."""

    async def fetch(self, cids: Sequence[bytes]) -> list[bytes]:
        """Return the data of the first of ``cids``, or raise ``IPFSError``."""
        block = f"cannot read block {cid_text(cids[0])}"
        if not can_check(cids[0]):
            raise IPFSError(f"{block}: this peer cannot check its hash function")
        reasons: dict[PeerID, str] = {}
        with trio.move_on_after(_FETCH_S):
            has_searched = self._is_searching
            blocks = await self._search(cids) if has_searched else []
            blocks = blocks or await self._ask_members(cids, reasons)
            if not (blocks or has_searched) and self._may_search(reasons):
                blocks = await self._search(cids)
            self._report(reasons, is_found=bool(blocks))
            if blocks:
                return blocks
            is_final = all(reason in {_LACKS, _UNABLE} for reason in reasons.values())
            raise (IPFSError if is_final else IPFSUnavailable)(f"{block}: {self._why(reasons)}")
        raise IPFSUnavailable(f"{block}: no member has sent it in {_FETCH_S:g} s")

    async def _ask_members(self, cids: Sequence[bytes], reasons: dict[PeerID, str]) -> list[bytes]:
        began_at, left = trio.current_time(), list(self._members)
        while left:
            member = min(left, key=self._rank)
            source = self._sources.known[member]
            async with source.calls:
                if member != min(left, key=self._rank):  # It has failed during the wait.
                    continue
                is_last_try = member in reasons or _is_recent(source.slow_at)
                found: list[bytes] | str = _SILENT
                if source.failed_at <= began_at:
                    found = await self._ask(member, cids, is_last_try=is_last_try)
            if isinstance(found, list):
                self._misses[member] = 0
                return found
            reasons[member] = found
            self._misses[member] += found in {_LACKS, _UNABLE}
            if is_last_try or not found.startswith(_SILENT):
                left.remove(member)
        return []

    def _rank(self, member: PeerID) -> tuple[bool, bool, bool]:
        source, is_lacking = self._sources.known[member], self._misses[member] >= _MAX_MISSES
        return _is_recent(source.failed_at), is_lacking, _is_recent(source.slow_at)

    async def _ask(
        self, member: PeerID, cids: Sequence[bytes], *, is_last_try: bool
    ) -> list[bytes] | str:
        """Return the first blocks, or why ``member`` has not sent the very first."""
        source, asked_at, reason = self._sources.known[member], trio.current_time(), _SILENT
        try:
            with trio.move_on_after(CALL_S if is_last_try else _FIRST_TRY_S):
                found = await self._read(member, cids)
                source.pace(trio.current_time() - asked_at)
                source.hands_out, source.failed_at = True, -math.inf
                is_slow = trio.current_time() - asked_at > _FIRST_TRY_S
                source.slow_at = trio.current_time() if is_slow else -math.inf
                return found
        except (RpcError, IPFSError) as error:
            if isinstance(error, MethodMissing):
                source.hands_out = False
                return _UNABLE
            reason = f"{_SILENT} ({str(error)[:200]})"
        source.pace(math.inf)
        source.slow_at = trio.current_time()
        if is_last_try:
            source.failed_at = source.slow_at
        return reason

    async def _read(self, member: PeerID, cids: Sequence[bytes]) -> list[bytes] | str:
        if member == self._own:
            request = BlocksRequest(list(cids), is_streamed=True)
            answers = (await read_own(self._sources.ipfs, request)).blocks
        else:
            answers = await self._sources.members.read(member, cids, is_streamed=True)
        blocks = []
        for cid, data in zip(cids, answers, strict=False):
            if not (isinstance(data, bytes) and is_intact(cid, data)):
                break
            blocks.append(data)
        return blocks or ("cannot read it" if answers[0] is True else _LACKS)

    def _are_holders_unable(self, reasons: dict[PeerID, str]) -> bool:
        """Tell whether the other holders are Go peers, earlier releases or stores.

        A silent holder counts as what it was at its latest answer.
        """
        others = [holder for holder in self._holders if holder != self._own]
        is_own_store = self._sources.ipfs.is_store and self._own in self._holders
        has_unable = is_own_store or any(reasons.get(holder) == _UNABLE for holder in others)
        # In a sharded file, a Python holder of one shard cannot stand in for a Go holder of another.
        return has_unable and (
            self._is_sharded or not any(self._sources.known[other].hands_out for other in others)
        )

    def _may_search(self, reasons: dict[PeerID, str]) -> bool:
        return self._sources.ipfs.has_daemon and self._are_holders_unable(reasons)

    async def _search(self, cids: Sequence[bytes]) -> list[bytes]:
        """Have this peer's daemon fetch blocks. Return none if it does not find the first."""
        blocks: list[bytes] = []
        async with self._sources.searches:
            with trio.move_on_after(_SEARCH_S):
                for cid in cids:
                    try:
                        data = await self._sources.ipfs.find_block(cid)
                    except IPFSError:
                        break
                    if not is_intact(cid, data):
                        break
                    blocks.append(data)
                    if sum(map(len, blocks)) >= FULL_REPLY_BYTES:
                        break
        self._is_searching = bool(blocks) and not self._is_sharded
        return blocks

    def _report(self, reasons: dict[PeerID, str], *, is_found: bool) -> None:
        # The holder of one shard lacks the blocks of the others.
        if not (is_found and self._is_sharded):
            for member in (member for member, reason in reasons.items() if reason == _LACKS):
                for pin in self._pins:
                    if is_holder(member, pin):
                        self._sources.report(member, pin.cid)

    def _why(self, reasons: dict[PeerID, str]) -> str:
        asked = [holder for holder in self._holders if holder in reasons]
        texts = [f"{self._sources.name_of(m)} {reasons[m]}" for m in asked[:_MAX_REASONS]]
        if self._may_search(reasons):
            texts.append(f"this peer's IPFS daemon has not found it intact in {_SEARCH_S:g} s")
        elif self._are_holders_unable(reasons):
            texts.append("this peer has no IPFS daemon that could fetch it; ask a member with one")
        else:
            texts.append("no other member has it; `raft-node pin status` shows the copies")
        return "; ".join(texts)


def _is_recent(moment: float) -> bool:
    return trio.current_time() - moment < _DOUBTED_S
