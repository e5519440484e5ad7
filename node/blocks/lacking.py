"""Counts the bytes of a DAG that the IPFS daemon lacks. Pins share blocks, so that may be a small part.

Invariants:

1. A count is 0 only if the daemon has each block. A present node says nothing about the blocks below it.
2. A block counts once, however many links lead to it.
3. Nothing is stored. Members send the absent nodes, and the links of those state the sizes of the leaves.
4. A node that no member hands out counts with all that its link states.
5. The list of the blocks is on disk, so the memory does not grow with the DAG.
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from itertools import chain, repeat, zip_longest
from typing import Final

import trio

from node.blocks.dag_repair import may_have_links
from node.blocks.sources import BlockSearch
from node.errors import IPFSError
from node.ipfs.block_list import BlockList, SizedLink, scratch_errors
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.daemon import IPFSDaemon
from node.ipld.dag_pb import DAG_PB, Node, decode_in_steps
from node.pinset.scratch_tables import ScratchFailed
from node.rpc.blocks import FULL_REPLY_BYTES, MAX_READ_BLOCKS
from node.work.batches import batched
from pinstate.cid import raw_sha256_cid

_LEAF_FRAME_BYTES: Final = 20
"""A DAG-PB leaf adds less than this to the data of its file. A node adds more with its first link."""
_READ_AT_ONCE: Final = 16
_STEPS_AT_ONCE: Final = 512
"""Other tasks run after this many fields of a block are decoded."""
_EMPTY: Final = raw_sha256_cid(b"")


@dataclass(eq=False, repr=False)
class LackingBlocks:
    """Counts the blocks that are neither in the daemon nor in the list, and adds them to the list."""

    _ipfs: IPFSDaemon
    _search: BlockSearch
    _blocks: BlockList
    _absent_among: Callable[[Sequence[bytes]], Awaitable[set[bytes]]] | None = None
    """Set this to count for any member. The search then provides the present nodes, too."""

    def includes(self, cid: bytes) -> bool:
        """Tell whether the block ``cid`` has been counted."""
        with suppress(ScratchFailed):
            return cid in self._blocks
        return False

    async def add(self, root: bytes, size_bytes: int, max_bytes: float) -> int | None:
        """Count a whole DAG. If it lacks more than ``max_bytes``, forget its blocks and return None."""
        mark = self._blocks.mark
        with scratch_errors():
            try:
                found = await self.count(root, size_bytes, max_bytes, is_recursive=True)
                if found > max_bytes or found == math.inf:
                    return None
                mark = self._blocks.mark
                return int(found)
            finally:
                await self._blocks.rewind(mark)

    async def count(
        self, root: bytes, size_bytes: int, enough_bytes: float, *, is_recursive: bool
    ) -> float:
        """Return the lacking bytes, or infinity. ``size_bytes`` is the size of the DAG, or 0 if unknown.

        Infinity means that nothing tells the size of a lacking block. The count may end as soon as it exceeds
        ``enough_bytes``.
        """
        # A root of unknown size is read even if it is a leaf.
        total_bytes, is_sized = 0.0, bool(size_bytes)
        await self._blocks.add_sized(
            [SizedLink(root, size_bytes, is_sized and not may_have_links(root))]
        )
        while page := self._blocks.take_sized(MAX_READ_BLOCKS):
            total_bytes += await self._visit(page, skips_leaves=is_sized or page[0].cid != root)
            if not is_recursive or total_bytes > max(enough_bytes, 0):
                break
        return total_bytes

    async def _visit(self, page: Sequence[SizedLink], *, skips_leaves: bool) -> float:
        absent = await (self._absent_among or self._ipfs.absent_among)([link.cid for link in page])
        nodes = [link.cid for link in page if not link.is_leaf]
        if not self._absent_among:
            present = [cid for cid in nodes if cid not in absent and may_have_links(cid)]
            for cids in batched(present, _READ_AT_ONCE):
                absent |= await self._follow_own(cids)
            nodes = [cid for cid in nodes if cid in absent]
        charged = absent.union(nodes)
        sizes = {link.cid: link.size_bytes or math.inf for link in page if link.cid in charged}
        async with aclosing(self._search.find(nodes, skips_leaves=skips_leaves)) as found:
            async for blocks in found:
                for cid, data in blocks:
                    # The daemon lists the links of an unknown codec only from a copy of its own.
                    with suppress(IPFSError):
                        await self._blocks.add_sized(await self._links(cid, data))
                        sizes[cid] = (len(data) or sizes[cid]) if cid in absent else 0
        return sum(1 if cid == _EMPTY else size for cid, size in sizes.items())

    async def _follow_own(self, cids: Sequence[bytes]) -> set[bytes]:
        """List the links of the daemon's blocks. Return the blocks that have a flaw."""
        bodies, flawed = [], set()
        with suppress(IPFSError):  # A proxy may refuse pipelined requests.
            bodies = await self._ipfs.try_blocks(cids, max_bytes=4 * FULL_REPLY_BYTES)
        for cid, body in zip_longest(cids, bodies):
            is_intact = body is not None and await self._ipfs.is_intact(cid, body)
            data = body if is_intact else await self._ipfs.read_checked(cid)
            if isinstance(data, bytes):
                await self._blocks.add_sized(await self._links(cid, data))
            else:
                flawed.add(cid)
        return flawed

    async def _links(self, cid: bytes, data: bytes) -> list[SizedLink]:
        cids, node = await self._ipfs.links_in(cid, data), None
        if cids and codec_and_multihash(cid)[0] == DAG_PB:
            node = await _decode(data)
        if node is None:
            return [SizedLink(each, 0, not may_have_links(each)) for each in cids]
        return [
            SizedLink(
                link.cid,
                min(link.size_bytes, 2**53),
                not may_have_links(link.cid)
                or 0 < file_bytes < link.size_bytes < file_bytes + _LEAF_FRAME_BYTES,
            )
            for link, file_bytes in zip(
                node.links, chain(node.block_bytes, repeat(0)), strict=False
            )
        ]


async def _decode(data: bytes) -> Node | None:
    with suppress(ValueError):  # The data of the node is no UnixFS.
        for steps in batched(decode_in_steps(data), _STEPS_AT_ONCE):
            if steps[-1]:
                return steps[-1]
            await trio.lowlevel.checkpoint()
    return None
