"""Defines the source of blocks that the readers of this package use. They do no I/O of their own."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import Protocol


class Blocks(Protocol):
    """Gives one read its blocks.

    Both methods return only data that matches the hash in its CID, and handle identity CIDs. Otherwise they
    raise an error that says why. A caller may use ``get`` or another ``each`` while an ``each`` is suspended.
    """

    async def get(self, cid: bytes) -> bytes:
        """Return the data of one block. It may come from a cache."""
        ...

    def each(self, cids: Sequence[bytes]) -> AsyncGenerator[bytes]:
        """Yield the data of all ``cids`` in order, and read ahead within a bound. The caller closes it."""
        ...
