"""Reads the blocks of one upload from this peer's IPFS daemon, and checks their hashes.

Kubo skips the put of a block that it has, also if its copy is altered. So a successful import does not
show that the daemon can read the content.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Final, NamedTuple, Protocol

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.blocks import hash_of
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.damaged_files import set_aside
from node.ipfs.integrity import ALTERED_ADVICE, Flaw, stated_bytes
from node.ipfs.repo_info import encode_block
from node.work.batches import batched
from pinstate.cid import cid_text

BATCH_BYTES: Final = 2 * 1024 * 1024
BATCH_BLOCKS: Final = 256
"""A batch of blocks ends when it reaches one of these sizes. A holder acknowledges each batch, and at most
five for each holder are in memory."""
SMALL_BLOCKS: Final = 1024
"""Content below this size and ``BATCH_BYTES`` is small. It is read only once, and stays in memory."""
LARGE_BLOCK_BYTES: Final = 32 * 1024
"""From this mean size on, a holder's IPFS daemon fetches blocks faster than this peer sends them."""
TINY_BLOCKS: Final = 16
TINY_BYTES: Final = 512 * 1024
"""Content within both sizes is sent, and pinned, in a few milliseconds."""
MAX_REMOVED_BLOCKS: Final = 65_536
"""Altered blocks that one failed upload removes."""


class BlockSource(Protocol):
    """Supplies the blocks to deliver for a root CID. ``IPFSDaemon`` supplies the root's DAG."""

    def blocks(self, root: bytes, /) -> AsyncGenerator[tuple[bytes, bytes]]:
        """Yield the CID and data of each block, or raise ``IPFSError``."""

    async def check_complete(self, root: bytes, /) -> int:
        """Return the number of blocks, or raise ``IPFSError`` if one is missing."""


class MissingBlocks(IPFSError):
    """This peer's IPFS daemon cannot read the whole content."""

    def __init__(self, reason: IPFSError) -> None:
        self.reason = reason
        super().__init__(
            f"blocks of the upload are missing, perhaps after a garbage collection; repeat it: {reason}"
        )


class AlteredBlock(IPFSError):
    """This peer's IPFS daemon has wrong data for a block of the content."""

    def __init__(self, cid: bytes, advice: str = ALTERED_ADVICE) -> None:
        self.cid = cid
        super().__init__(
            f"this peer's IPFS daemon had a damaged copy of block {cid_text(cid)}; {advice}"
        )


class Block(NamedTuple):
    """An argument of ``IPFSConnector.BlockStream``, with its CID and the hash function of that CID."""

    cid: bytes
    hash: tuple[int, int]
    encoded: bytes


class UploadContent:
    """The blocks that ``source`` has for ``cid``. The methods raise ``IPFSError``."""

    def __init__(self, cid: bytes, ipfs: IPFSDaemon, source: BlockSource) -> None:
        self.cid = cid
        self.is_verified = False
        """Whether all blocks were read, and had the right hashes."""
        self.block_count: int | None = None
        """The number of blocks, once the daemon was found to have them all."""
        self.altered: bytes | None = None
        """A block that had a wrong hash."""
        self._ipfs = ipfs
        self._source = source
        self.small: list[Block] = []
        """All blocks, if :meth:`read` has put them into memory."""
        self.small_bytes = 0
        self.stated_bytes = 0
        """The size that the root states for the blocks below it, once that root was read."""
        self.has_large_blocks = False
        """Whether the content is not small, and begins with large blocks."""

    @property
    def is_tiny(self) -> bool:
        """Whether the content is in memory, and is too little to delay others in a shared call."""
        return 0 < len(self.small) <= TINY_BLOCKS and self.small_bytes <= TINY_BYTES

    async def read(self, *, verifies: bool) -> None:
        """Put small content into memory. Raise ``MissingBlocks`` or ``AlteredBlock``. Call this first.

        Large content is read to its end only with ``verifies``, because that takes as long as its import.
        """
        self.altered, count, read_bytes = None, 0, 0
        small: list[Block] = []
        # Large content is read again for sending, so read no more than shows whether its blocks are large.
        few = min(BATCH_BLOCKS, BATCH_BYTES // LARGE_BLOCK_BYTES)
        async with self._naming_faults(), aclosing(self.batches(few)) as batches:
            async for batch in batches:
                read_bytes += sum(len(block.encoded) for block in batch)
                self.has_large_blocks |= not count and read_bytes >= few * LARGE_BLOCK_BYTES
                count += len(batch)
                stated = self.stated_bytes if count >= few else 0
                is_small = count < SMALL_BLOCKS and max(read_bytes, stated) < BATCH_BYTES
                small = small + batch if is_small and not self.has_large_blocks else []
                if not (verifies or small):
                    break
        if small:
            self.small, self.small_bytes = small, read_bytes

    async def check_complete(self) -> int:
        """Return the number of blocks, or raise as :meth:`read`. This costs nothing if all were read."""
        if self.block_count is None:
            async with self._naming_faults():
                self.block_count = await self._source.check_complete(self.cid)
        return self.block_count

    @asynccontextmanager
    async def _naming_faults(self) -> AsyncIterator[None]:
        try:
            yield
        except IPFSUnavailable, AlteredBlock:
            raise
        except IPFSError as error:
            await self._look_for_altered()
            raise MissingBlocks(error) from error

    async def _look_for_altered(self) -> None:
        """Raise ``AlteredBlock`` if a read failed because a block has wrong links, or cannot be decoded."""
        try:
            fault = await self._ipfs.find_fault(self.cid, is_recursive=True)
        except IPFSError:
            return
        if fault and fault.flaw is Flaw.ALTERED:
            self.altered = fault.cid
            raise AlteredBlock(fault.cid)

    async def remove_altered(self) -> bool:
        """Remove this content's blocks that have a wrong hash, so that a repeated upload stores them anew.

        Returns whether the block at which the upload failed is gone. A power failure can damage many blocks.
        The search cannot follow the links of a damaged block, so only the next upload finds those below it.
        """
        if self.altered is None:
            return False
        others: dict[bytes, None] = {}
        with suppress(IPFSError):  # The search needs the links of blocks that it would remove.
            async with aclosing(self._source.blocks(self.cid)) as blocks:
                async for cid, data in blocks:
                    if cid != self.altered and not await self._ipfs.is_intact(cid, data):
                        others[cid] = None
                    if len(others) == MAX_REMOVED_BLOCKS:
                        break
        if not await self._remove(self.altered):
            return False
        for cid in others:
            await self._remove(cid)
        return True

    async def _remove(self, cid: bytes) -> bool:
        try:
            await self._ipfs.remove_if_altered(cid)
        except IPFSError:  # Kubo removes no block that a pin covers.
            return await set_aside(self._ipfs, cid)
        return True

    async def batches(self, max_blocks: int = 0) -> AsyncGenerator[list[Block]]:
        """Yield all blocks. ``max_blocks`` replaces ``BATCH_BLOCKS`` for a read from the daemon."""
        if self.small:
            for part in batched(self.small, BATCH_BLOCKS):
                yield part
            return
        batch: list[Block] = []
        count = size_bytes = 0
        async with aclosing(self._source.blocks(self.cid)) as blocks:
            async for cid, data in blocks:
                if not (self.is_verified or await self._ipfs.is_intact(cid, data)):
                    self.altered = cid
                    raise AlteredBlock(cid)
                if cid == self.cid:
                    self.stated_bytes = stated_bytes(data)
                batch.append(Block(cid, hash_of(cid), encode_block(cid, data)))
                count += 1
                size_bytes += len(batch[-1].encoded)
                if len(batch) >= (max_blocks or BATCH_BLOCKS) or size_bytes >= BATCH_BYTES:
                    yield batch
                    batch, size_bytes = [], 0
        self.is_verified, self.block_count = True, count
        if batch:
            yield batch
