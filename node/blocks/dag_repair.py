"""Walks through a DAG once, and gets each faulty block from other members.

Invariants:

1. Only the links of a block with the right hash are followed.
2. A block is put only after a read of it has failed. Kubo skips the put of a key that it has cached, and
   only the read of a missing block corrects that cache. So the put of an unreadable block may do nothing,
   unless Kubo is managed.
3. Only an unreadable file is removed here, and only with its good data at hand. The good data of an altered
   block is handed to ``on_altered``.
4. The list of the blocks is on disk, so the memory does not grow with the DAG.
5. A walk makes one call at a time, until blocks have come fast. It then splits each page among several calls.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import aclosing, nullcontext, suppress
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Final

import trio

from node.account.space import SpaceAccount
from node.blocks.sources import MAX_CALLS, BlockSearch
from node.errors import IPFSError
from node.ipfs.block_list import BlockList
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.car import Block
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Fault, Flaw
from node.ipfs.links import RAW
from node.rpc.asking import ask_all, call_each
from node.rpc.blocks import MAX_READ_BLOCKS
from node.work.batches import batched

_SINGLE_FLAWS: Final = 3
"""After so many flaws in a page, one call to the daemon finds the other missing blocks."""
_MIN_SHARE_BLOCKS: Final = 8
"""When a repair splits a page among concurrent calls, each call gets at least this many blocks."""
_FETCHED_BLOCKS: Final = 64
"""The daemon looks for so many blocks at the same time."""
_FETCH_S: Final = 5.0
"""For the daemon to find the next of a page of blocks by itself."""
_VAIN_FETCHES: Final = 3
"""After so many pages without a result, a walk no longer waits for the daemon."""


async def find_altered_node(ipfs: IPFSDaemon, blocks: BlockList) -> Fault | None:
    """Return an altered block with links below ``blocks``, of which the daemon may have only a part."""
    while page := blocks.take():
        for cid in filter(may_have_links, page):
            data = await ipfs.read_checked(cid)
            if data is Flaw.ALTERED:
                return Fault(cid, data)
            if isinstance(data, bytes):
                await blocks.add(filter(may_have_links, await ipfs.links_in(cid, data)))
    return None


def may_have_links(cid: bytes) -> bool:
    """Tell whether the daemon decodes the block ``cid`` when it pins it."""
    return codec_and_multihash(cid)[0] != RAW


@dataclass(eq=False, repr=False)
class DagRepair:
    """One walk. :meth:`run` raises ``IPFSError`` and ``StorageError``."""

    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _search: BlockSearch
    _blocks: BlockList
    _: KW_ONLY
    is_recursive: bool
    on_altered: Callable[[Block], None] = lambda _block: None
    """Gets the good data of each altered block. Without it, the block stays altered until it is healed."""
    heals: bool = True
    """Whether the DAG is a damaged copy. The daemon then searches the network for the blocks that no member
    hands out, and the walk goes on below the floor of a managed Kubo."""

    def __post_init__(self) -> None:
        self.stored_count = 0
        """The missing blocks that members have handed out."""
        self.lost: Fault | None = None
        """The first faulty block that was found nowhere."""
        self.altered_count = 0
        """The blocks that ``on_altered`` got."""
        self._vain_fetches = 0 if self.heals else _VAIN_FETCHES

    async def run(self) -> None:
        """Visit the blocks of the list that were not visited yet."""
        while page := self._blocks.take(MAX_READ_BLOCKS):
            flaws = await self._read(page)
            if self._search.is_fast or not await self._find(flaws, list(flaws), until_fast=True):
                count = max(_MIN_SHARE_BLOCKS, math.ceil(len(flaws) / MAX_CALLS))
                await call_each(partial(self._find, flaws), list(batched(flaws, count)))
            for rest in batched(flaws.items(), _FETCHED_BLOCKS):
                await self._leave_to_daemon(dict(rest))

    async def _find(
        self, flaws: dict[bytes, Flaw], cids: Sequence[bytes], *, until_fast: bool = False
    ) -> bool:
        """Store the members' blocks, and remove them from ``flaws``. Tell whether the search is complete."""
        async with aclosing(self._search.find(cids)) as found:
            async for blocks in found:
                await self._store(blocks, flaws)
                if until_fast and self._search.is_fast:
                    return False
        return True

    async def _leave_to_daemon(self, flaws: dict[bytes, Flaw]) -> None:
        missing = [cid for cid, flaw in flaws.items() if flaw is Flaw.MISSING]
        if missing and self._vain_fetches < _VAIN_FETCHES:
            await self._fetch(missing)
            count, flaws = len(flaws), await self._read(list(flaws))
            self._vain_fetches = self._vain_fetches + 1 if len(flaws) == count else 0
        if flaws and self.lost is None:
            self.lost = Fault(*next(iter(flaws.items())))

    async def _read(self, cids: Sequence[bytes]) -> dict[bytes, Flaw]:
        flaws, absent = dict[bytes, Flaw](), set[bytes]()
        for number, cid in enumerate(cids, 1):
            data = Flaw.MISSING if cid in absent else await self._ipfs.read_checked(cid)
            if isinstance(data, Flaw):
                flaws[cid] = data
                if len(flaws) == _SINGLE_FLAWS:
                    absent = await self._ipfs.absent_among(cids[number:])
            else:
                await self._follow(Block(cid, data))
        return flaws

    async def _store(self, blocks: Sequence[Block], flaws: dict[bytes, Flaw]) -> None:
        if new := [block for block in blocks if flaws[block.cid] is Flaw.MISSING]:
            self._account.check_write(is_exempt=self.heals)
            await self._ipfs.put_blocks(new)
        self.stored_count += len(new)
        for block in blocks:
            if (flaw := flaws.pop(block.cid)) is Flaw.ALTERED:
                self.altered_count += 1
                self.on_altered(block)
            elif flaw is Flaw.UNREADABLE:
                self._account.check_write(is_exempt=self.heals)
                await self._ipfs.replace_unreadable(*block)
            # The daemon lists the links of an unknown codec only from an intact copy of its own. The next
            # verification finds the faults below such a block.
            with nullcontext() if flaw is Flaw.MISSING else suppress(IPFSError):
                await self._follow(block)

    async def _follow(self, block: Block) -> None:
        if self.is_recursive:
            await self._blocks.add(await self._ipfs.links_in(*block))

    async def _fetch(self, cids: Sequence[bytes]) -> None:
        """Have the daemon look for blocks. Only in this way does it get those of a Go member."""

        async def fetch(cid: bytes) -> None:
            await self._ipfs.fetch_block(cid)
            waiting.deadline = trio.current_time() + _FETCH_S

        with self._account.writing(is_exempt=True), trio.move_on_after(_FETCH_S) as waiting:
            await ask_all(cids, fetch)
