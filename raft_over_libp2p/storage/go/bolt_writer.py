"""Write a new BoltDB file, which boltdb/bolt 1.3.1 and bbolt can open.

The items of a bucket arrive in the order of their keys. The writer creates the leaf pages from left
to right, and then the branch pages level by level. All pages are in use, so the freelist is empty.
Both meta pages refer to the same trees. No bucket is inline; BoltDB itself converts small buckets
when it next writes to them.
"""

from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import Final

from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.storage.filesystem import File, FileSystem
from raft_over_libp2p.storage.go.bolt_format import (
    BRANCH_ELEMENT,
    BRANCH_PAGE,
    BUCKET,
    FREELIST_PAGE,
    LEAF_ELEMENT,
    LEAF_PAGE,
    PAGE_HEADER,
    Meta,
    encode_meta,
)

BOLT_PAGE_BYTES: Final = 4096
_FREELIST_PAGE: Final = 2
_FIRST_TREE_PAGE: Final = 3
_FIRST_TRANSACTION: Final = 2
"""An even transaction belongs to meta page 0. Page 1 gets the transaction before it."""
_IS_BUCKET: Final = 1
_BUFFERED_BYTES: Final = 1 << 20
_Items = Iterable[tuple[bytes, bytes]]


def write_bolt_file(
    fs: FileSystem,
    path: str,
    buckets: Mapping[bytes, _Items],
    *,
    page_size: int = BOLT_PAGE_BYTES,
) -> None:
    """Create a BoltDB file at ``path`` with ``buckets``.

    The keys of each bucket must ascend strictly. The items are consumed one by one: memory holds 1
    MiB of pages and about 30 bytes per page. On return the file's contents are durable, its name is
    not.

    Raises:
        LocalProtocolError: the keys do not ascend.
        StorageError: the file exists already.
        DiskFull, DurabilityLost: the file is incomplete; remove it.

    """
    with closing(fs.open_file(path, create=True)) as file:
        pages = _Pages(file, page_size)
        roots = {name: _write_tree(pages, items) for name, items in buckets.items()}
        top = [(name, BUCKET.pack(root, 0)) for name, root in sorted(roots.items())]
        root = _write_tree(pages, top, flags=_IS_BUCKET)
        high_water = pages.flush()
        head = PAGE_HEADER.pack(_FREELIST_PAGE, FREELIST_PAGE, 0, 0)
        file.pwrite(head.ljust(page_size, b"\0"), _FREELIST_PAGE * page_size)
        for page_id in (0, 1):
            meta = Meta(
                page_size=page_size,
                root=root,
                freelist=_FREELIST_PAGE,
                high_water=high_water,
                transaction=_FIRST_TRANSACTION - page_id,
            )
            data = encode_meta(meta, page_id).ljust(page_size, b"\0")
            file.pwrite(data, page_id * page_size)
        file.fdatasync()


class _Pages:
    """Writes consecutive pages to a file."""

    def __init__(self, file: File, page_size: int) -> None:
        self.page_size = page_size
        self._file = file
        self._next = _FIRST_TREE_PAGE
        self._buffer = bytearray()

    def add(self, kind: int, count: int, content: bytes) -> int:
        """Write a page, with overflow pages if necessary, and return its number."""
        page_id = self._next
        pages = -(-(PAGE_HEADER.size + len(content)) // self.page_size)
        self._buffer += PAGE_HEADER.pack(page_id, kind, count, pages - 1) + content
        self._buffer += bytes(-len(self._buffer) % self.page_size)
        self._next += pages
        if len(self._buffer) >= _BUFFERED_BYTES:
            self.flush()
        return page_id

    def flush(self) -> int:
        """Write the buffered pages to the file, and return the number of pages so far."""
        size = len(self._buffer)
        self._file.pwrite(bytes(self._buffer), self._next * self.page_size - size)
        self._buffer.clear()
        return self._next


def _write_tree(pages: _Pages, items: _Items, *, flags: int = 0) -> int:
    """Write the tree of a bucket, and return its root page."""
    level = _write_leaves(pages, items, flags)
    while len(level) > 1:
        level = _write_branches(pages, level)
    return level[0][1]


def _write_leaves(pages: _Pages, items: _Items, flags: int) -> list[tuple[bytes, int]]:
    """Write at least one leaf page, and return each page's first key and number."""
    written: list[tuple[bytes, int]] = []
    leaf: list[tuple[bytes, bytes]] = []
    size = PAGE_HEADER.size
    last: bytes | None = None
    for key, value in items:
        if last is not None and key <= last:
            raise LocalProtocolError(f"key {key.hex()} follows key {last.hex()}")
        last = key
        added = LEAF_ELEMENT.size + len(key) + len(value)
        if leaf and size + added > pages.page_size:
            written.append((leaf[0][0], _write_leaf(pages, leaf, flags)))
            leaf, size = [], PAGE_HEADER.size
        leaf.append((key, value))
        size += added
    written.append((leaf[0][0] if leaf else b"", _write_leaf(pages, leaf, flags)))
    return written


def _write_leaf(pages: _Pages, items: list[tuple[bytes, bytes]], flags: int) -> int:
    table, content = [], []
    distance = len(items) * LEAF_ELEMENT.size  # from an element to its key
    for key, value in items:
        table.append(LEAF_ELEMENT.pack(flags, distance, len(key), len(value)))
        content += [key, value]
        distance += len(key) + len(value) - LEAF_ELEMENT.size
    return pages.add(LEAF_PAGE, len(items), b"".join(table + content))


def _write_branches(pages: _Pages, below: list[tuple[bytes, int]]) -> list[tuple[bytes, int]]:
    """Write the level above ``below``, and return each page's first key and number."""
    written: list[tuple[bytes, int]] = []
    branch: list[tuple[bytes, int]] = []
    size = PAGE_HEADER.size
    for key, page_id in below:
        added = BRANCH_ELEMENT.size + len(key)
        if len(branch) > 1 and size + added > pages.page_size:
            written.append((branch[0][0], _write_branch(pages, branch)))
            branch, size = [], PAGE_HEADER.size
        branch.append((key, page_id))
        size += added
    written.append((branch[0][0], _write_branch(pages, branch)))
    return written


def _write_branch(pages: _Pages, children: list[tuple[bytes, int]]) -> int:
    table, keys = [], []
    distance = len(children) * BRANCH_ELEMENT.size
    for key, page_id in children:
        table.append(BRANCH_ELEMENT.pack(distance, len(key), page_id))
        keys.append(key)
        distance += len(key) - BRANCH_ELEMENT.size
    return pages.add(BRANCH_PAGE, len(children), b"".join(table + keys))
