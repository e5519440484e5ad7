"""Writes a file, a symbolic link or a tree of folders as a tar archive (POSIX pax).

Invariants:

1. The archive is depth first, with a folder before its entries. It depends only on the DAG and the name
   of its first entry, so it has no owners, times or permissions of the DAG.
2. No name is empty, ``.`` or ``..``, contains ``/`` or NUL, or occurs twice in a folder. So no entry lies
   outside of the first one, or behind a symbolic link.
3. A *scout* walks ahead of the output. It takes the first block of each entry, adds up the length, and
   refuses a tree that breaks rule 2 or a limit. It skips each subtree that it has measured before, so a few
   blocks that expand to countless entries are refused at once, before any of these is written.
4. The scout hands its blocks to the output, so only the start of a probed file is fetched twice. It pauses
   when they take ``_SCOUTED_BYTES``, or earlier if other reads use the budget for reading ahead. The tree
   then has no known length, and may be refused midway.
5. The end mark follows only after the scout has accepted the whole tree.
6. If the client pauses, the scouted files are reduced to their links, and the output fetches them again.
"""

import struct
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from typing import Final, NamedTuple, TypeAlias, cast

from node.api.content_request import is_name
from node.ipld.dag_pb import Link, Node
from node.unixfs.blocks import Blocks
from node.unixfs.dag import Dag, Item, memory_of
from node.unixfs.errors import BadDag, shown
from node.unixfs.files import FileReader, check_length
from node.unixfs.folders import entries_by_block
from node.unixfs.memory import Share
from node.unixfs.recent import fingerprint

_Key: TypeAlias = tuple[bytes, int, int]
"""A block, the length of its path, and its depth. The headers and the limits below it depend on these."""

MAX_FOLDER_DEPTH: Final = 256
MAX_PATH_BYTES: Final = 4096
"""Maximum length of a path in the archive and of a link's target: Linux's ``PATH_MAX``."""
FREE_ENTRIES: Final = 1_000_000
ENTRIES_PER_LINK: Final = 100
"""Equal folders are stored once. A tree may expand to ``FREE_ENTRIES``, plus this many a stored link."""
MAX_MEASURED_ENTRIES: Final = 20_000_000
_REMEMBERED: Final = 50_000
_SCARCE_REMEMBERED: Final = 2000
"""The scout remembers this many subtrees while memory is scarce."""
_REMEMBERED_BYTES: Final = 200
_SCOUTED_BYTES: Final = 16 * 1024 * 1024
_SCARCE_SCOUTED_BYTES: Final = 1024 * 1024
"""The scout may always hold this much. Beyond it, the scout leaves ``_SPARED_BYTES`` of the budget free."""
_SPARED_BYTES: Final = 12 * 1024 * 1024
_ENTRY_BYTES: Final = 700
"""The memory of a scouted entry, without its path, data and links."""
_RECORD_BYTES: Final = 512
_USTAR_NAME_BYTES: Final = 100
_USTAR_SIZE_LIMIT: Final = 8**11
_USTAR: Final = struct.Struct("100s8s8s8s12s12s8sc100s8s247x")
_TYPES: Final = {
    "file": (b"0", b"0000644"),
    "folder": (b"5", b"0000755"),
    "symlink": (b"2", b"0000777"),
}
_END: Final = bytes(2 * _RECORD_BYTES)
_PROBE_BYTES: Final = 64 * 1024
_LARGE_FILE_BYTES: Final = 256 * 1024 * 1024


class Archive:
    """The archive of ``top``, whose first entry is ``name``. Close it. Its methods raise ``BadDag``."""

    def __init__(self, blocks: Blocks, top: Item, name: bytes) -> None:
        self._scout, self._dag = Dag(blocks, ["folder"], top), Dag(blocks, ["folder", "file"])
        self._files = FileReader(self._dag, 0)
        self._tally = _Tally(top.cid, blocks.memory)
        self._memory = blocks.memory
        self._memory.on_pause.append(self._drop_blocks)
        self._unscouted = _walk(self._scout, _Entry(name, top, 0), self._tally.add_if_known)
        self._scouted: deque[_Entry | _Repeat] = deque()
        self._scouted_bytes = 0

    async def aclose(self) -> None:
        """End the scout's walk, and return its memory."""
        self._memory.on_pause.remove(self._drop_blocks)
        self._count_scouted(-self._scouted_bytes)
        await self._unscouted.aclose()

    def _count_scouted(self, size_bytes: int) -> None:
        self._scouted_bytes += size_bytes
        self._memory.add_listed(size_bytes)

    def _drop_blocks(self) -> None:
        self._dag.later.clear()
        for _ in range(len(self._scouted)):
            entry = old = self._scouted.popleft()
            if isinstance(old, _Entry) and (old.links or len(old.item.data) > _ENTRY_BYTES):
                entry = _Repeat(old.path, Link(b"", old.item.cid, len(old.item.data)), old.depth)
                self._count_scouted(entry.memory_bytes - old.memory_bytes)
            self._scouted.append(entry)
            if entry.links:
                self._dag.later.append(entry.links)

    async def measure(self) -> int | None:
        """Walk ahead as far as memory allows. Return the archive's length if that was the whole tree."""
        while self._scouted_bytes < min(_SCOUTED_BYTES, self._memory.window_bytes) and (
            self._scouted_bytes < _SCARCE_SCOUTED_BYTES
            or self._memory.budget.ahead_bytes > _SPARED_BYTES
        ):
            if (entry := await anext(self._unscouted, None)) is None:
                return self._tally.length_bytes + len(_END)
            if isinstance(entry, _Entry):
                self._tally.add(entry)
                if entry.item.kind == "folder":  # The output needs no links of a folder.
                    entry = entry._replace(item=Item(entry.item.cid, "folder", Node([], {})))
                if entry.links:
                    await _probe(self._scout, entry.item)
            self._scouted.append(entry)
            self._count_scouted(entry.memory_bytes)
            if entry.links:
                self._dag.later.append(entry.links)
            self._files.total_bytes = self._tally.length_bytes
        return None

    async def pieces(self) -> AsyncGenerator[bytes]:
        """Yield the archive."""
        async with aclosing(self._entries()) as entries:
            async for path, item, _ in entries:
                yield _header(path, item)
                if item.kind == "file":
                    size_bytes = item.size_bytes or 0
                    async with aclosing(self._files.read(item, 0, size_bytes)) as pieces:
                        async for piece in pieces:
                            yield piece
                    yield bytes(-size_bytes % _RECORD_BYTES)
        yield _END

    async def _entries(self) -> AsyncGenerator[_Entry]:
        while await self.measure() is None or self._scouted:
            entry = self._scouted.popleft()
            self._count_scouted(-entry.memory_bytes)
            if entry.links:
                self._dag.later.popleft()
            if isinstance(entry, _Entry):
                yield entry
                continue
            cursor = self._dag.cursor(entry.link.cid, entry.links)
            top = _Entry(entry.path, await self._dag.next_item(cursor), entry.depth)
            self._dag.release(cursor)
            async with aclosing(_walk(self._dag, top, lambda *_: False)) as below:
                async for each in below:
                    yield cast("_Entry", each)


async def _probe(dag: Dag, file: Item) -> None:
    """Read the start of a large or an odd file, because an endless file shows there."""
    size_bytes, parts = file.size_bytes or 0, file.node.block_bytes
    is_odd = size_bytes <= _PROBE_BYTES and (0 in parts or size_bytes in parts)
    if size_bytes < _LARGE_FILE_BYTES and not is_odd:
        return
    reader = FileReader(dag, size_bytes)
    async with aclosing(reader.read(file, 0, min(size_bytes, _PROBE_BYTES))) as pieces:
        async for _ in pieces:
            pass


class _Entry(NamedTuple):
    path: bytes
    item: Item
    depth: int
    """The number of folders above the entry."""

    @property
    def links(self) -> Sequence[Link]:
        return self.item.node.links

    @property
    def memory_bytes(self) -> int:
        return _ENTRY_BYTES + len(self.path) + len(self.item.data) + memory_of(self.links)


class _Repeat(NamedTuple):
    """An entry that the scout has skipped or dropped, with all below it."""

    path: bytes
    link: Link
    depth: int

    @property
    def links(self) -> Sequence[Link]:
        return [self.link]

    @property
    def memory_bytes(self) -> int:
        return _ENTRY_BYTES + len(self.path) + memory_of(self.links)


class _Subtree(NamedTuple):
    """An entry with links that is being measured, with the totals before it."""

    key: _Key
    entries: int
    length_bytes: int
    is_new: bool


class _Tally:
    """Adds up the entries of a walk, and lets the walk skip those that were measured before."""

    def __init__(self, root: bytes, memory: Share) -> None:
        self.length_bytes = 0
        self._memory = memory
        self._root = root
        self._entries = self._visited = self._stored = 0
        """The entries of the archive, those that the walk came to, and those of distinct folders."""
        self._known: dict[_Key, tuple[int, int]] = {}
        """The number and the length of the entries of a subtree."""
        self._counted: dict[bytes, None] = {}
        """The folders whose entries are part of ``_stored``."""
        self._open: list[_Subtree] = []

    def add_if_known(self, cid: bytes, path: bytes, depth: int) -> bool:
        """Come to the next entry. Return True if it was added from memory, with all below it."""
        while len(self._open) > depth:
            key, entries, length_bytes, _ = self._open.pop()
            self._remember(
                self._known, key, (self._entries - entries, self.length_bytes - length_bytes)
            )
        self._visited += 1
        self._stored += self._open[-1].is_new
        if known := self._known.get((fingerprint(cid), len(path), depth)):
            self._grow(*known)
        return known is not None

    def add(self, entry: _Entry) -> None:
        path, item, depth = entry
        if item.node.links:
            cid = fingerprint(item.cid)
            is_new = cid not in self._counted
            self._remember(self._counted, cid, None)
            key = (cid, len(path), depth)
            self._open.append(_Subtree(key, self._entries, self.length_bytes, is_new))
        size_bytes = _data_bytes(item)
        self._grow(1, len(_header(path, item)) + size_bytes + -size_bytes % _RECORD_BYTES)

    def _grow(self, entries: int, length_bytes: int) -> None:
        self._entries += entries
        self.length_bytes += length_bytes
        if self._entries > FREE_ENTRIES + ENTRIES_PER_LINK * self._stored:
            raise BadDag(
                self._root,
                f"expands to more than {FREE_ENTRIES:,} entries, by repeating only {self._stored:,}",
            )
        if self._visited > MAX_MEASURED_ENTRIES:
            raise BadDag(self._root, f"has more than {MAX_MEASURED_ENTRIES:,} entries")
        check_length(self._root, self.length_bytes)

    def _remember[K, V](self, known: dict[K, V], key: K, value: V) -> None:
        if (before := len(known)) >= (
            _SCARCE_REMEMBERED if self._memory.is_scarce else _REMEMBERED
        ):
            known.clear()
        known[key] = value
        self._memory.add(_REMEMBERED_BYTES * (len(known) - before))


async def _walk(
    dag: Dag, top: _Entry, skips: Callable[[bytes, bytes, int], bool]
) -> AsyncGenerator[_Entry | _Repeat]:
    """Yield the entries in the order of the archive.

    ``skips`` gets the CID, the path and the depth of each entry below ``top``, and may leave out its subtree.
    """
    folders: list[tuple[bytes, AsyncGenerator[tuple[Link, bytes]]]] = []
    entry: _Entry | None = top
    try:
        while entry is not None:
            _check(entry)
            yield entry
            if entry.item.kind == "folder":
                folders.append((entry.path, _children(dag, entry.item)))
            entry = None
            while folders and entry is None:
                parent, children = folders[-1]
                if (child := await anext(children, None)) is None:
                    folders.pop()
                    continue
                link, data = child
                path, depth = b"%b/%b" % (parent, link.name), top.depth + len(folders)
                if skips(link.cid, path, depth):
                    yield _Repeat(path, link, depth)
                else:
                    entry = _Entry(path, await dag.decode(link.cid, data), depth)
    finally:
        for _, children in folders:
            await children.aclose()


async def _children(dag: Dag, folder: Item) -> AsyncGenerator[tuple[Link, bytes]]:
    async with aclosing(entries_by_block(dag, folder)) as lists:
        async for links in lists:
            await _check_names(dag, folder, [link.name for link in links])
            cursor = dag.cursor(folder.cid, links, len(folder.data))
            for link in links:
                yield link, await dag.next_block(cursor)
            dag.release(cursor)


async def _check_names(dag: Dag, folder: Item, names: list[bytes]) -> None:
    seen = set()
    for name in names:
        if not is_name(name):
            raise BadDag(folder.cid, f"has an entry {shown(name)}, which no file can be called")
        if name in seen:
            raise BadDag(folder.cid, f"has several entries with the name {shown(name)}")
        seen.add(name)
        await dag.step()


def _check(entry: _Entry) -> None:
    path, item, depth = entry
    item.check_is_unixfs()
    if depth > MAX_FOLDER_DEPTH:
        raise BadDag(item.cid, f"lies too deep: below more than {MAX_FOLDER_DEPTH} folders")
    if len(path) > MAX_PATH_BYTES:
        raise BadDag(item.cid, f"lies too deep: its path has more than {MAX_PATH_BYTES} bytes")
    if item.kind == "symlink" and (b"\0" in item.data or not 0 < len(item.data) <= MAX_PATH_BYTES):
        raise BadDag(item.cid, f"is a symbolic link with the impossible target {shown(item.data)}")


def _header(path: bytes, item: Item) -> bytes:
    """Return the records before an entry's data. Their length depends on the path's length, not its text."""
    size_bytes = _data_bytes(item)
    target = item.data if item.kind == "symlink" else b""
    extended = b"".join(
        _pax_line(key, value)
        for key, value, is_needed in (
            (b"path", path, len(path) > _USTAR_NAME_BYTES),
            (b"linkpath", target, len(target) > _USTAR_NAME_BYTES),
            (b"size", b"%d" % size_bytes, size_bytes >= _USTAR_SIZE_LIMIT),
        )
        if is_needed
    )
    header = _ustar(path, *_TYPES[item.kind], size_bytes % _USTAR_SIZE_LIMIT, target)
    if not extended:
        return header
    before = _ustar(b"PaxHeader", b"x", b"0000644", len(extended), b"")
    return before + extended + bytes(-len(extended) % _RECORD_BYTES) + header


def _data_bytes(item: Item) -> int:
    return (item.size_bytes or 0) if item.kind == "file" else 0


def _ustar(path: bytes, flag: bytes, mode: bytes, size_bytes: int, target: bytes) -> bytes:
    # A cut path must not end with a slash, which marks a folder for old programs.
    name, zero, size = path[:_USTAR_NAME_BYTES].rstrip(b"/"), b"0" * 7, b"%011o" % size_bytes
    record = _USTAR.pack(
        name, mode, zero, zero, size, b"0" * 11, b" " * 8, flag, target, b"ustar\x0000"
    )
    return b"%b%06o\0%b" % (record[:148], sum(record), record[155:])


def _pax_line(key: bytes, value: bytes) -> bytes:
    """Return a line that begins with its own length."""
    rest = b" %b=%b\n" % (key, value)
    digits = len(str(len(rest) + len(str(len(rest)))))
    return b"%d%b" % (len(rest) + digits, rest)
