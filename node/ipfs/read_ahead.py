"""Reads the next blocks of a long chain together. Otherwise each block would cost a round trip.

The daemon's list of those blocks is only a guess. The walk still follows the links, and checks the hashes.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from node.ipfs.blocks import BlockCommands
from node.ipfs.commands import suppress_unless_outage

_NARROW_BLOCKS: Final = 8
"""A page with fewer blocks is narrow."""
_CHAIN_PAGES: Final = 64
"""This many narrow pages are a chain. Each bad guess doubles the number, so few reads are wasted."""
_LEVELS: Final = 64
_MAX_BLOCKS: Final = _LEVELS * _NARROW_BLOCKS
_MAX_BYTES: Final = 2 * 1024 * 1024


class ReadAhead:
    """The blocks that one walk will probably visit next."""

    def __init__(self, ipfs: BlockCommands) -> None:
        self._ipfs = ipfs
        self._bodies: dict[bytes, bytes | None] = {}
        self._narrow_pages = 0
        self._chain_pages = _CHAIN_PAGES
        self._due_blocks = 0
        """The last guess is bad unless the walk takes this many more of its blocks."""

    async def take(self, page: Sequence[bytes]) -> list[bytes | None]:
        """Return the unchecked data of any number of blocks at the start of ``page``."""
        if page[0] not in self._bodies and len(page) < _NARROW_BLOCKS:
            if self._due_blocks > 0:
                self._due_blocks, self._narrow_pages = 0, 0
                self._chain_pages *= 2
            self._narrow_pages += 1
            if self._narrow_pages > self._chain_pages:
                await self._guess(page)
        bodies = [self._bodies.pop(cid) for cid in takewhile(self._bodies.__contains__, page)]
        self._due_blocks -= len(bodies)
        return bodies

    async def _guess(self, page: Sequence[bytes]) -> None:
        cids, self._bodies = [*page], {}
        with suppress_unless_outage():  # The walk's own reads find the reason.
            cids += await self._ipfs.some_below(page, levels=_LEVELS, max_count=_MAX_BLOCKS)
            bodies = await self._ipfs.try_blocks(cids, max_bytes=_MAX_BYTES)
            self._bodies = dict(zip(cids, bodies, strict=False))
        self._due_blocks = max(len(cids), _LEVELS) // 2
