"""Defines the source of blocks that the readers of this package use. They do no I/O of their own."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from node.ipfs.dag_pb import Link


class Walk(Protocol):
    """Tells which blocks a reader will probably take. A wrong forecast costs only time."""

    def upcoming(self) -> Iterable[Link]:
        """Return the links that the reader has yet to follow, in their order."""
        ...

    async def links_below(self, cid: bytes, data: bytes) -> Sequence[Link]:
        """Return the links of a block that the reader will follow before it goes on to the next block."""
        ...


class Blocks(Protocol):
    """Gives one read its blocks."""

    async def get(self, cid: bytes, walk: Walk | None = None) -> bytes:
        """Return data that matches the hash in ``cid``, or raise an error that says why there is none.

        Identity CIDs work, too. The further blocks of ``walk`` may be read ahead, within a bound.
        """
        ...
