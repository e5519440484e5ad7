"""Defines the source of blocks that the readers of this package use. They do no I/O of their own."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from node.ipld.dag_pb import Link
from node.unixfs.memory import Share
from node.unixfs.recent import FolderIndex, Recent, ServedLinks


class Walk(Protocol):
    """Tells which blocks a reader will probably take. A wrong forecast costs only time."""

    def upcoming(self) -> Iterable[Link]:
        """Return the links that the reader has yet to follow, in their order."""
        ...

    async def links_below(self, cid: bytes, data: bytes) -> Sequence[Link]:
        """Return the links of a block that the reader will follow before it goes on to the next block."""
        ...


class GetBlock(Protocol):
    """Fetches a block."""

    async def __call__(self, cid: bytes, walk: Walk | None = None, /) -> bytes:
        """Return data that matches the hash in ``cid``, or raise an error that says why there is none.

        Identity CIDs work, too. The further blocks of ``walk`` may be read ahead, within a bound.
        """
        ...


@dataclass(eq=False, repr=False)
class Blocks:
    """Gives one read its blocks and its memory. By default, the read shares nothing with others."""

    get: GetBlock
    memory: Share = field(default_factory=Share)
    pinned: bytes = b""
    """The root in the pinset below which the blocks lie."""
    folders: Recent[FolderIndex] = field(default_factory=Recent)
    served: Recent[ServedLinks] = field(default_factory=Recent)
