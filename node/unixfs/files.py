"""Reads a range of a UnixFS file of any layout (https://specs.ipfs.tech/unixfs/).

Invariants:

1. A block's data is yielded only after its size has matched the size that its parent states. So a read
   yields exactly the bytes of its range, or a part of them and then an error.
2. Only the blocks that overlap the range are fetched, and the empty ones within it.
3. The work of a read is in proportion to the bytes that it yields. A DAG of a few blocks can state any
   size, so the limits concern the blocks that are visited, and equal blocks count each time.
"""

from collections.abc import AsyncGenerator, Iterator
from itertools import accumulate, pairwise
from typing import Final, NamedTuple

from node.ipld.dag_pb import Link
from node.unixfs.dag import Cursor, Dag, Item
from node.unixfs.errors import BadDag

MAX_READ_BYTES: Final = 2**46
"""Maximum length of one read: 64 TiB. Ranges of a larger file can be read."""
MAX_READ_BLOCKS: Final = 2**28
"""Maximum blocks of one read. ``MAX_READ_BYTES`` takes this many with the default chunker."""
MAX_FILE_DEPTH: Final = 64
"""The deepest layout has two links in a block, and needs fewer levels for any size."""
MAX_EMPTY_BLOCKS: Final = 1024
"""Maximum empty parts in one read. Importers make none, but a truncated file may have some."""
_PIECE_BYTES: Final = 384 * 1024
_SAMPLE_BLOCKS: Final = 2048
"""After this many blocks, their average size predicts the number of blocks of the whole read."""


class _Level(NamedTuple):
    cursor: Cursor
    spans: list[tuple[int, int]]
    """For each link of the cursor, the offsets in the file at which its bytes begin and end."""


def check_length(cid: bytes, length_bytes: int) -> None:
    """Raise ``BadDag`` if a read of ``cid`` is too long."""
    if length_bytes > MAX_READ_BYTES:
        raise BadDag(cid, f"expands to more than {MAX_READ_BYTES >> 40} TiB, the limit of one read")


def pieces_of(data: bytes) -> Iterator[bytes]:
    """Split a block's data, so that the output buffer of a slow client never holds a whole large block."""
    return (data[start : start + _PIECE_BYTES] for start in range(0, len(data), _PIECE_BYTES))


def parts_within(file: Item, start: int, stop: int) -> Iterator[tuple[Link, int, int]]:
    """Yield the links of ``file`` that a range needs, with the offsets at which their bytes begin and end."""
    ends = accumulate(file.node.block_bytes, initial=len(file.data))
    for link, (begin, end) in zip(file.node.links, pairwise(ends), strict=True):
        if (begin < stop and end > start) or start <= begin == end <= stop:
            yield link, begin, end


class FileReader:
    """Reads the files of one response, which have ``total_bytes`` together. Raises ``BadDag``."""

    def __init__(self, dag: Dag, total_bytes: int) -> None:
        self._dag = dag
        self.total_bytes = total_bytes
        """It grows if further files become known."""
        self._read_bytes = self._blocks = self._empty_blocks = 0

    async def read(self, file: Item, start: int, stop: int) -> AsyncGenerator[bytes]:
        """Yield the bytes of ``file`` from the offset ``start`` to before ``stop``."""
        check_length(file.cid, stop - start)
        levels: list[_Level] = []
        item, offset = file, 0
        while True:
            for data in pieces_of(item.data[max(start - offset, 0) : max(stop - offset, 0)]):
                self._read_bytes += len(data)
                yield data
            if item.node.links:
                if len(levels) == MAX_FILE_DEPTH:
                    raise BadDag(file.cid, f"is too deep: it has over {MAX_FILE_DEPTH} levels")
                levels.append(self._level(item, offset, start, stop))
            while levels and levels[-1].cursor.is_at_end:
                self._dag.release(levels.pop().cursor)
            if not levels:
                return
            cursor, spans = levels[-1]
            offset, end = spans[cursor.position]
            self._count(file, end - offset)
            item = await self._dag.next_item(cursor)
            _check_part(item, end - offset)

    def _level(self, item: Item, offset: int, start: int, stop: int) -> _Level:
        links, spans = [], []
        for link, begin, end in parts_within(item, start - offset, stop - offset):
            links.append(link)
            spans.append((offset + begin, offset + end))
        return _Level(self._dag.cursor(item.cid, links), spans)

    def _count(self, file: Item, size_bytes: int) -> None:
        self._blocks += 1
        self._empty_blocks += not size_bytes
        if self._empty_blocks > MAX_EMPTY_BLOCKS:
            raise BadDag(file.cid, f"expands to more than {MAX_EMPTY_BLOCKS} empty blocks")
        is_endless = self._blocks * self.total_bytes > MAX_READ_BLOCKS * self._read_bytes
        if is_endless and self._blocks > _SAMPLE_BLOCKS:
            raise BadDag(file.cid, f"expands to more than {MAX_READ_BLOCKS:,} small blocks")


def _check_part(part: Item, stated_bytes: int) -> None:
    part.check_is_unixfs()
    if part.kind != "file":
        raise BadDag(part.cid, f"is a {part.kind}, but a file links to it as one of its parts")
    if part.size_bytes != stated_bytes:
        raise BadDag(part.cid, f"has {part.size_bytes} bytes, but its file states {stated_bytes}")
