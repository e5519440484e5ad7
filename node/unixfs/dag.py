"""Gets and decodes the blocks of one read, and keeps the read within its limits.

Anybody who may pin can choose every byte of a DAG. Invariants:

1. Other tasks run after each block, and after every ``_STEPS_AT_ONCE`` fields of a block.
2. The links that a read has yet to follow take about ``MAX_HELD_BYTES`` at most, however deep the DAG is.
   They count against the budget of all reads, and so do the links of the block that was decoded last.
3. The open cursors form a stack, and a walk reads only from the newest. So they tell what to read ahead.
4. The walks in this package keep their own stacks, so the depth of a DAG costs no recursion.
5. Recent small blocks are kept, within ``_KEPT_BYTES``. A DAG that expands without end repeats a few of
   them, so it reaches its limit without thousands of requests.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from node.ipfs.blocks import codec_and_multihash
from node.ipfs.links import RAW, is_plain_leaf
from node.ipld.dag_pb import DAG_PB, Kind, Link, Node, UnixFS, decode_in_steps
from node.unixfs.blocks import Blocks
from node.unixfs.errors import BadDag
from pinstate.cid import check_cid_bytes

ItemKind: TypeAlias = Literal["file", "folder", "symlink", "other"]
"""``other`` is any block that is not UnixFS, such as DAG-CBOR."""

MAX_HELD_BYTES: Final = 48 * 1024 * 1024
MAX_LINKS: Final = 100_000
"""Maximum links of one block. The largest block that IPFS daemons exchange has room for fewer."""
_LINK_BYTES: Final = 300
"""The memory of a decoded link, without its name and CID."""
_STEPS_AT_ONCE: Final = 512
_KEPT_BYTES: Final = 512 * 1024
_SMALL_BLOCK_BYTES: Final = 65 * 1024
_USED_NUMBERS: Final[tuple[int, ...]] = (UnixFS.KIND, UnixFS.HASH, UnixFS.FANOUT)
_KINDS: Final[dict[object, ItemKind]] = {
    Kind.RAW: "file",
    Kind.FILE: "file",
    Kind.FOLDER: "folder",
    Kind.SHARD: "folder",
    Kind.SYMLINK: "symlink",
}


@dataclass(frozen=True, slots=True)
class Item:
    """A decoded block: a file or a part of one, a folder or a shard of one, or a symbolic link."""

    cid: bytes
    kind: ItemKind
    node: Node
    data: bytes = b""
    """The bytes of a file that precede those below the links, or the target of a symbolic link."""
    problem: str = ""
    """Why the kind is ``other``."""
    is_broken_file: bool = False
    """Whether the block is that of a file whose sizes disagree."""

    @property
    def size_bytes(self) -> int | None:
        """The length that a file states, or that of a symbolic link's target. Otherwise None."""
        if self.kind == "file":
            return len(self.data) + sum(self.node.block_bytes)
        return len(self.data) if self.kind == "symlink" else None

    def check_is_unixfs(self) -> None:
        """Raise ``BadDag`` if the kind is ``other``."""
        if self.kind == "other":
            raise BadDag(self.cid, f"is no valid file or folder: {self.problem}")


class Dag:
    """Reads and decodes the blocks of one traversal, and implements ``Walk``. Only one task may use it."""

    def __init__(
        self, blocks: Blocks, follows: Collection[ItemKind] = (), top: Item | None = None
    ) -> None:
        """``follows`` has the kinds of blocks below which the walk takes every link.

        The walk begins at ``top``, whose links another ``Dag`` has counted against the budget.
        """
        self.later: deque[Iterable[Link]] = deque()
        """The links that the walk will follow after those of its open cursors."""
        self.blocks = blocks
        self._follows = follows
        self._cursors: dict[Cursor, None] = {}
        self._held_bytes = self._decoded_bytes = 0
        self._top_bytes = self._counted_bytes = memory_of(top.node.links) if top else 0
        self._steps = 0
        self._kept: dict[bytes, bytes] = {}
        self._kept_bytes = 0

    def upcoming(self) -> Iterator[Link]:
        for cursor in reversed(self._cursors):
            yield from map(cursor.links.__getitem__, range(cursor.position, len(cursor.links)))
        for links in self.later:
            yield from links

    async def links_below(self, cid: bytes, data: bytes) -> Sequence[Link]:
        if not self._follows or is_plain_leaf(cid, data):
            return ()
        item = await self._decode(cid, data)
        return item.node.links if item.kind in self._follows else ()

    async def block(self, cid: bytes) -> bytes:
        """Return the data of the block that the walk comes to now."""
        await self.blocks.memory.checkpoint()
        if (data := self._kept.get(cid)) is None:
            data = await self.blocks.get(cid, self)
            self._keep(cid, data)
        return data

    async def decode(self, cid: bytes, data: bytes) -> Item:
        """Decode a block. Its links are valid CIDs, and the sizes in a file's block agree with each other."""
        item = await self._decode(cid, data)
        self._decoded_bytes = memory_of(item.node.links)
        self._count()
        return item

    def _count(self) -> None:
        """Update the read's share. The sizes are not added, because a cursor holds the decoded links."""
        size_bytes = max(self._held_bytes, self._decoded_bytes, self._top_bytes)
        self.blocks.memory.add(size_bytes - self._counted_bytes)
        self._counted_bytes = size_bytes

    async def _decode(self, cid: bytes, data: bytes) -> Item:
        codec = codec_and_multihash(cid)[0]
        if codec == RAW:
            return Item(cid, "file", Node([], {}), data)
        if codec != DAG_PB:
            return Item(cid, "other", Node([], {}), problem=f"it has the codec {codec:#x}")
        try:
            with self.scratch() as take:
                return _item_of(cid, await self._decode_node(data, take))
        except ValueError as error:
            return Item(cid, "other", Node([], {}), problem=str(error))

    async def _decode_node(self, data: bytes, take: Callable[[int], None]) -> Node:
        for steps, node in enumerate(decode_in_steps(data)):
            if node is not None and len(node.links) <= MAX_LINKS:
                for link in node.links:
                    check_cid_bytes(link.cid)
                    await self.step()
                return node
            if steps > 2 * MAX_LINKS + _STEPS_AT_ONCE:  # A file has a size for each link.
                break
            if (steps + 1) % _STEPS_AT_ONCE == 0:
                take(_STEPS_AT_ONCE * _LINK_BYTES)
            await self.step()
        raise ValueError(f"it has more than {MAX_LINKS:,} links")

    async def step(self) -> None:
        """Count a few microseconds of work, and let other tasks run now and then."""
        self._steps += 1
        if self._steps % _STEPS_AT_ONCE == 0:
            await self.blocks.memory.checkpoint()

    @contextmanager
    def scratch(self) -> Iterator[Callable[[int], None]]:
        """Yield a function that counts memory until the ``with`` block ends."""
        taken_bytes = 0

        def take(size_bytes: int) -> None:
            nonlocal taken_bytes
            taken_bytes += size_bytes
            self.blocks.memory.add(size_bytes)

        try:
            yield take
        finally:
            self.blocks.memory.add(-taken_bytes)

    def hold(self, parent: bytes, size_bytes: int) -> None:
        """Count memory that the walk keeps of the block ``parent``. A negative size returns memory."""
        self._held_bytes += size_bytes
        self._count()
        if self._held_bytes > MAX_HELD_BYTES:
            raise BadDag(parent, "lies too deep: the blocks above it have too many links")

    def cursor(self, parent: bytes, links: Sequence[Link], other_bytes: int = 0) -> Cursor:
        """Begin to read ``links`` of the block ``parent``. Release the cursor at its end.

        ``other_bytes`` is what else the caller holds until then.
        """
        cursor = Cursor(links, other_bytes + _LINK_BYTES + memory_of(links))
        self.hold(parent, cursor.held_bytes)
        self._cursors[cursor] = None
        return cursor

    async def next_block(self, cursor: Cursor) -> bytes:
        """Return the data of the next link of ``cursor``, which must have one."""
        data = await self.block(cursor.links[cursor.position].cid)
        cursor.position += 1
        return data

    def _keep(self, cid: bytes, data: bytes) -> None:
        size_bytes = len(cid) + len(data) + _LINK_BYTES
        memory = self.blocks.memory
        memory.largest_block_bytes = max(memory.largest_block_bytes, size_bytes)
        if size_bytes <= _SMALL_BLOCK_BYTES:
            if self._kept_bytes + size_bytes > _KEPT_BYTES:
                memory.cached_bytes -= self._kept_bytes
                self._kept, self._kept_bytes = {}, 0
            self._kept[cid] = data
            self._kept_bytes += size_bytes
            memory.cached_bytes += size_bytes

    async def next_item(self, cursor: Cursor) -> Item:
        """Return the next block of ``cursor``, decoded."""
        cid = cursor.links[cursor.position].cid
        return await self.decode(cid, await self.next_block(cursor))

    def release(self, cursor: Cursor) -> None:
        """Note that the caller no longer holds ``cursor``, which is at its end."""
        self.hold(b"", -cursor.held_bytes)
        del self._cursors[cursor]


@dataclass(slots=True, eq=False)
class Cursor:
    """A position in a list of links."""

    links: Sequence[Link]
    held_bytes: int
    position: int = 0

    @property
    def is_at_end(self) -> bool:
        return self.position == len(self.links)


def memory_of(links: Sequence[Link]) -> int:
    """Return the bytes that decoded links take."""
    return sum(_LINK_BYTES + len(link.name) + len(link.cid) for link in links)


def _item_of(cid: bytes, node: Node) -> Item:
    kind, data = _KINDS.get(node.fields.get(UnixFS.KIND)), node.fields.get(UnixFS.DATA, b"")
    if kind is None or not isinstance(data, bytes):
        raise ValueError("it has no known type of UnixFS")
    if kind == "symlink" and node.links:
        raise ValueError("it is a symbolic link with blocks below it")
    if kind == "file" and (problem := _problem_of_sizes(node, len(data))):
        return Item(cid, "other", Node([], {}), problem=problem, is_broken_file=True)
    # A walk may hold many items, so each keeps only the fields that a reader uses.
    numbers = {key: n for key in _USED_NUMBERS if isinstance(n := node.fields.get(key), int)}
    block_bytes = node.block_bytes if kind == "file" else ()
    return Item(cid, kind, Node(node.links, numbers, block_bytes), data)


def _problem_of_sizes(file: Node, own_bytes: int) -> str:
    if len(file.block_bytes) != len(file.links):
        return f"it has {len(file.links)} links, but {len(file.block_bytes)} sizes"
    size_bytes = own_bytes + sum(file.block_bytes)
    if (stated := file.fields.get(UnixFS.FILE_BYTES, size_bytes)) != size_bytes:
        return f"it states {stated!r:.30} bytes, but its parts have {size_bytes}"
    return ""
