"""Reads all blocks of a DAG from the IPFS daemon, to verify, count or send them.

This peer follows the links itself, because Kubo's own walks can harm Kubo (docs/internals/upstream.md).
Invariants:

1. Each block is looked up by its CID, so the daemon cannot leave one out unnoticed.
2. Each block is visited once, however many links lead to it.
3. Links are taken only from data with the right hash. If the links of a block are unknown, the walk fails.
4. A pipelined answer shows only that a block is intact. A flaw must also show in a read of its own.
5. The memory does not grow with the DAG. The list of the blocks is on disk, and a request has a limit.
"""

import os
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Final, NamedTuple

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.block_list import BlockList, scratch_errors
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.checked_reads import MAX_CHECKED_BYTES, CheckedReads, Fault, Flaw
from node.ipfs.commands import suppress_unless_outage
from node.ipfs.links import is_plain_leaf
from node.kubo.block_files import block_path
from node.limits import MAX_IPFS_ANSWER_BYTES
from node.rpc.asking import call_each
from pinstate.cid import cid_text
from raft_over_libp2p.threads import run_in_thread

_PAGE_BLOCKS: Final = 32
_MANY_LEAVES: Final = 8
"""From this number of leaves on, asking whether the daemon has them is faster than reading them."""
_HEAD_BYTES: Final = 16
"""Enough for the key and the length of a block's first field."""
_PAGE_BYTES: Final = 2 * 1024 * 1024
"""The blocks that are requested together should have this size. At twice the size, the rest is cancelled."""


class Leaves(Enum):
    """What a walk does with the leaves of files. It reads and checks all blocks that have links."""

    CHECK = auto()
    READ = auto()
    """The caller checks the hashes."""
    FIND = auto()
    """The daemon, or the files of a managed Kubo, only show that they exist. Their data may be left empty."""


class Visit(NamedTuple):
    """A block that a walk has reached."""

    cid: bytes
    found: bytes | Flaw


class WalkCommands(CheckedReads):
    """The part of ``IPFSDaemon`` that reads whole DAGs."""

    async def walk(
        self, root: bytes, leaves: Leaves, *, fetch_s: float = 0
    ) -> AsyncGenerator[Visit]:
        """Yield ``root`` and each block below it, except the blocks below a flawed one.

        If ``fetch_s`` is set, the daemon may search the network that long for each missing block.

        Raises:
            IPFSError: a block or its links cannot be read for another reason than damage.

        """
        reader = _PageReader(self, leaves, fetch_s)
        page, below = [root], None
        try:
            with scratch_errors():
                while page:
                    if await reader.can_skip(page):
                        for cid in page:
                            yield Visit(cid, b"")
                        page = []
                    bodies = await reader.read(page) if page else []
                    for cid, body in zip(page, bodies, strict=False):
                        found = await reader.check(cid, body)
                        yield Visit(cid, found)
                        if isinstance(found, bytes) and (links := await self.links_in(cid, found)):
                            below = below or BlockList(self._config.scratch_folder)
                            await below.add(links)
                    page = page[len(bodies) :] or (below.take(_PAGE_BLOCKS) if below else [])
        finally:
            if below:
                await below.aclose()

    async def blocks(self, root: bytes) -> AsyncGenerator[tuple[bytes, bytes]]:
        """Yield the CID and data of ``root`` and of each block below it. A missing one is an error.

        The caller must check the hashes. If an altered block hides others, an error follows at the end.
        """
        fault = None
        async with aclosing(self.walk(root, Leaves.READ)) as visits:
            async for cid, found in visits:
                if isinstance(found, Flaw):
                    fault = Fault(cid, found)
                    yield cid, await self.get_block(cid)
                elif len(found) > MAX_IPFS_ANSWER_BYTES:
                    raise IPFSError(f"block {cid_text(cid)} is too large to be sent")
                else:
                    yield cid, found
        if fault:
            raise IPFSError(str(fault))

    async def check_complete(
        self,
        root: bytes,
        progress: Callable[[int], None] = lambda _blocks: None,
        *,
        fetch_s: float = 0,
    ) -> int:
        """Return the number of different blocks in the DAG of ``root``. A missing one is an error."""
        count = 0
        async with aclosing(self.walk(root, Leaves.FIND, fetch_s=fetch_s)) as visits:
            async for cid, found in visits:
                if isinstance(found, Flaw):
                    await self.get_block(cid)  # The daemon's own error tells more.
                    raise IPFSError(str(Fault(cid, found)))
                progress(count := count + 1)
        return count

    async def fetch_dag(self, root: bytes, *, timeout_s: float) -> None:
        """Fetch the missing blocks below ``root``, without a pin. Each may take ``timeout_s``."""
        await self.check_complete(root, fetch_s=timeout_s)


@dataclass(eq=False, repr=False)
class _PageReader:
    """Reads the blocks of one walk. It expects the next blocks to be as large as the last ones."""

    _ipfs: CheckedReads
    _leaves: Leaves
    _fetch_s: float
    _at_once: int = _PAGE_BLOCKS
    _can_pipeline: bool = True
    _was_leaf: bool = False

    async def can_skip(self, page: Sequence[bytes]) -> bool:
        """Tell whether ``page`` has only stored leaves, whose data the walk does not need."""
        if self._leaves is Leaves.FIND and self._was_leaf and len(page) >= _MANY_LEAVES:
            if kubo := self._ipfs.kubo:
                are_leaves = await run_in_thread(_are_leaf_files, kubo.config.repository, page)
                if are_leaves:
                    return True
            with suppress_unless_outage():  # The read of the page finds the reason.
                return await self._ipfs.are_small_and_whole(page, 0)
        return False

    async def read(self, page: Sequence[bytes]) -> list[bytes | None]:
        """Return the unchecked data of one or more blocks at the start of ``page``; None for an error."""
        cids, bodies, run_mark = page[: self._at_once], [], self._ipfs.run_mark
        if self._can_pipeline and len(cids) > 1:
            try:
                bodies = await self._ipfs.try_blocks(cids, max_bytes=2 * _PAGE_BYTES)
            except IPFSUnavailable:
                if self._ipfs.run_mark != run_mark:  # A second read could end the daemon again.
                    raise
                self._can_pipeline = False  # A proxy may refuse pipelined requests.
        bodies = bodies or await self._ipfs.try_blocks(cids[:1], max_bytes=MAX_CHECKED_BYTES)
        if not bodies:
            raise IPFSError(f"block {cid_text(cids[0])} has over {MAX_CHECKED_BYTES} bytes")
        size_bytes = sum(map(len, filter(None, bodies)))
        self._at_once = max(1, round(len(bodies) * _PAGE_BYTES / (size_bytes + 1)))
        if self._fetch_s and None in bodies:
            lacking = [cid for cid, body in zip(page, bodies, strict=False) if body is None]
            await call_each(lambda cid: self._ipfs.wait_for_block(cid, self._fetch_s), lacking)
        return bodies

    async def check(self, cid: bytes, body: bytes | None) -> bytes | Flaw:
        """Return ``body`` if it is good. Otherwise read the block again."""
        if body is not None:
            self._was_leaf = is_plain_leaf(cid, body)
            is_exempt = self._was_leaf and self._leaves is not Leaves.CHECK
            if is_exempt or await self._ipfs.is_intact(cid, body):
                return body
        return await self._ipfs.read_checked(cid)


def _are_leaf_files(repository: Path, cids: Sequence[bytes]) -> bool:
    """Tell whether each of ``cids`` has a block file without links. False if in doubt. This blocks.

    Kubo would read each whole block to answer that. The first bytes of its file are enough.
    """
    try:
        for cid in cids:
            with block_path(repository, codec_and_multihash(cid)[1]).open(
                "rb", buffering=0
            ) as file:
                head, size_bytes = file.read(_HEAD_BYTES), os.fstat(file.fileno()).st_size
            if not (head and is_plain_leaf(cid, head, size_bytes)):
                return False
    except OSError:
        return False
    return True
