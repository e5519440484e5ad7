"""Records the CIDs in an uploaded CAR, because the blocks of a partial DAG cannot be found from its root."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path
from typing import TYPE_CHECKING

from node.blocks.upload_content import MissingBlocks
from node.errors import IPFSError
from node.http.upload.held_lines import HeldLines
from node.ipfs.multipart import BadUpload

if TYPE_CHECKING:
    from node.ipfs.daemon import IPFSDaemon


class CarBlocks:
    """The blocks of one CAR on this peer's IPFS daemon. This is a ``BlockSource`` that ignores the root."""

    def __init__(self, ipfs: IPFSDaemon, scratch_folder: Path) -> None:
        self._ipfs = ipfs
        self._cids = HeldLines[str](scratch_folder)
        self._count = 0

    async def add(self, cid: bytes) -> None:
        """Append a block, or raise ``APIError`` if there is no room for its CID."""
        await self._cids.add(cid.hex())
        self._count += 1

    async def blocks(self, _root: bytes, /) -> AsyncGenerator[tuple[bytes, bytes]]:
        """Yield the CID and data of each block. A missing one is an error."""
        async with aclosing(self._cids.pages()) as pages:
            async for page in pages:
                for cid in map(bytes.fromhex, page):
                    yield cid, await self._ipfs.get_block(cid)

    async def check_complete(self, _root: bytes, /) -> int:
        """Return the number of blocks, or raise ``IPFSError`` if the daemon has lost one."""
        if not await self._is_intact():
            raise IPFSError("the IPFS daemon no longer has all blocks of the CAR")
        return self._count

    async def check_not_at_fault(self, error: MissingBlocks) -> None:
        """Raise ``BadUpload`` if the DAG is incomplete although the daemon has lost no block of the CAR."""
        if await self._is_intact():
            raise BadUpload(
                "the CAR and this peer's IPFS daemon do not contain the whole DAG. If it is split, send "
                f"the other CARs to this peer first, with no-pin=true: {error.reason}"
            ) from error

    async def _is_intact(self) -> bool:
        async with aclosing(self._cids.pages()) as pages:
            async for page in pages:
                if not await self._ipfs.has_blocks(list(map(bytes.fromhex, page))):
                    return False
        return True

    async def aclose(self) -> None:
        """Remove the temporary file that holds the CIDs, if there is one."""
        await self._cids.aclose()
