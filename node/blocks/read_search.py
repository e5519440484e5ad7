"""Gets the blocks of one read from the first member that has them intact.

Invariants:

1. This peer has checked the hash of each block that is returned.
2. A fetch fails only after it has asked every member, or after ``_FETCH_S``.
3. This peer's IPFS daemon uses the network only if the other holders hand out no blocks.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from itertools import takewhile
from typing import Final, cast

import trio

from keys.peer_id import PeerID
from node.account.space import SpaceAccount
from node.blocks.sources import BlockSources, Miss, Purpose
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import PRIVATE_NETWORK, IPFSDaemon
from node.ipfs.hashes import can_check, is_intact
from node.pinset.holders import is_holder
from node.rpc.blocks import FULL_REPLY_BYTES
from pinstate.cid import cid_text
from pinstate.pin import Pin, PinType

_FETCH_S: Final = 90.0
_SEARCH_S: Final = 25.0
"""This peer's IPFS daemon has this long to find a block on the network. Clients give up after 30 s."""
_MAX_REASONS: Final = 5


@dataclass(eq=False, repr=False)
class ReadSearch:
    """The search of one read, which needs the blocks of ``pins`` in their order."""

    _sources: BlockSources
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _pins: Sequence[Pin]
    _network_searches: trio.CapacityLimiter
    _name_of: Callable[[PeerID], str]
    _on_lack: Callable[[PeerID, bytes], None]
    """Takes a holder that lacks a block, and the CID of its pin."""

    def __post_init__(self) -> None:
        self._own = self._sources.own
        self._is_sharded = any(pin.type == PinType.SHARD for pin in self._pins)
        members = self._sources.in_order(self._pins)
        self._holders = [member for member, holds in members.items() if holds]
        self._members = [peer for peer in members if peer != self._own or self._ipfs.has_daemon]
        self._misses: Counter[PeerID] = Counter()
        self._is_searching = False
        """Whether this peer's daemon has found the latest blocks on the network."""

    async def fetch(self, cids: Sequence[bytes]) -> list[bytes]:
        """Return the data of the first of ``cids``, or raise ``IPFSError``."""
        block = f"cannot read block {cid_text(cids[0])}"
        if not (cids := list(takewhile(can_check, cids))):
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
            is_final = all(reason in {Miss.LACKS, Miss.UNABLE} for reason in reasons.values())
            raise (IPFSError if is_final else IPFSUnavailable)(f"{block}: {self._why(reasons)}")
        raise IPFSUnavailable(f"{block}: no member has sent it in {_FETCH_S:g} s")

    async def _ask_members(self, cids: Sequence[bytes], reasons: dict[PeerID, str]) -> list[bytes]:
        wanted = dict.fromkeys(self._members, cids)
        replies = self._sources.replies(wanted, Purpose.READ, self._ipfs, self._misses)
        async with aclosing(replies):
            async for member, answers, error, _ in replies:
                if isinstance(miss := answers[0], bytes):
                    first = takewhile(lambda answer: isinstance(answer, bytes), answers)
                    return cast("list[bytes]", list(first))
                reasons[member] = f"{miss} ({error})" if error else miss
                del wanted[member]
        return []

    def _are_holders_unable(self, reasons: dict[PeerID, str]) -> bool:
        """Tell whether the other holders are Go peers, earlier releases or stores.

        A silent holder counts as what it was at its latest answer.
        """
        others = [holder for holder in self._holders if holder != self._own]
        is_own_store = self._ipfs.is_store and self._own in self._holders
        has_unable = is_own_store or any(reasons.get(holder) == Miss.UNABLE for holder in others)
        # In a sharded file, a Python holder of one shard cannot stand in for a Go holder of another.
        return has_unable and (self._is_sharded or not any(map(self._sources.hands_out, others)))

    def _may_search(self, reasons: dict[PeerID, str]) -> bool:
        return self._ipfs.has_daemon and self._are_holders_unable(reasons)

    async def _search(self, cids: Sequence[bytes]) -> list[bytes]:
        """Have this peer's daemon fetch blocks. Return none if it does not find the first."""
        blocks: list[bytes] = []
        async with self._network_searches:
            with trio.move_on_after(_SEARCH_S):
                for cid in cids:
                    try:
                        self._account.check_write(is_exempt=True)
                        data = await self._ipfs.find_block(cid)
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
            for member in (member for member, reason in reasons.items() if reason == Miss.LACKS):
                for pin in self._pins:
                    if is_holder(member, pin):
                        self._on_lack(member, pin.cid)

    def _why(self, reasons: dict[PeerID, str]) -> str:
        asked = [holder for holder in self._holders if holder in reasons]
        texts = [f"{self._name_of(m)} {reasons[m]}" for m in asked[:_MAX_REASONS]]
        if self._may_search(reasons):
            texts.append(f"this peer's IPFS daemon has not found it intact in {_SEARCH_S:g} s")
        elif self._are_holders_unable(reasons):
            texts.append("this peer has no IPFS daemon that could fetch it; ask a member with one")
        else:
            texts.append("no other member has it; `raft-node pin status` shows the copies")
        if self._ipfs.is_private:
            texts.append(PRIVATE_NETWORK)
        return "; ".join(texts)
