"""Read a BoltDB file and verify its structure.

Only the two meta pages have checksums. The reader therefore checks what holds for every page of an
intact file: the header states the page's own number and a known kind, all offsets are within the
page, and the keys ascend strictly and lie within the key range that the parent page states. This
also bounds the work on a damaged file:

- A page that is reached twice repeats its keys, so it is rejected.
- A cycle of branch pages exceeds ``MAX_DEPTH``.

The reader holds at most one page per level in memory. It ignores free pages and the freelist. The
caller must prevent writes meanwhile (Go holds a flock on the file).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, NoReturn

from raft_over_libp2p import limits
from raft_over_libp2p.errors import CorruptLog, StorageError
from raft_over_libp2p.storage.filesystem import File, FileSystem
from raft_over_libp2p.storage.go.bolt_format import (
    BRANCH_ELEMENT,
    BRANCH_PAGE,
    BUCKET,
    LEAF_ELEMENT,
    LEAF_PAGE,
    MAX_PAGE_SIZE,
    META_BYTES,
    MIN_PAGE_SIZE,
    PAGE_HEADER,
    BadMeta,
    Meta,
    parse_meta,
)

MAX_DEPTH: Final = 16
"""Maximum levels of a tree. Real trees have 4. A tree with 16 levels has at least 65 536 pages."""
MAX_PAGE_BYTES: Final = 16 * limits.MIB
"""Maximum size of a page with its overflow pages. BoltDB splits pages with more than four keys, so
this holds four entries of the maximum size (1 MiB of data, 1 MiB of extensions)."""
_FIRST_TREE_PAGE: Final = 2
_IS_BUCKET: Final = 1


@dataclass(frozen=True, slots=True)
class _Page:
    """A verified page. Leaves have ``values`` and ``flags``, branches have ``children``."""

    page_id: int
    keys: Sequence[bytes]
    children: Sequence[int] = ()
    values: Sequence[bytes] = ()
    flags: Sequence[int] = ()
    is_leaf: bool = True


@dataclass(slots=True)
class _Level:
    """A branch page during a traversal.

    ``position`` is that of the next child to visit. All keys in the branch are less than ``high``.
    """

    branch: _Page
    position: int
    high: bytes | None


class BoltFile:
    """An open BoltDB file. Create it with :meth:`open`."""

    def __init__(self, fs: FileSystem, path: str) -> None:
        """Open the file at ``path`` and read the newest valid meta page.

        If one of the two meta pages is damaged, ``damaged_meta`` says how, and the reader uses the other one.

        Raises:
            CorruptLog: both meta pages are damaged, or the file is truncated.
            StorageError: the file cannot be opened, or has another format version.

        """
        self.path = path
        self._file = fs.open_file(path)
        try:
            self.meta, self.damaged_meta = _newest_meta(self._file)
            _check_length(self._file, self.meta)
        except BaseException:
            self._file.close()
            raise

    def bucket(self, name: bytes) -> BoltBucket | None:
        """Return the top-level bucket ``name``, or None if it does not exist."""
        return BoltBucket(self, self.meta.root, None).bucket(name)

    def close(self) -> None:
        """Close the file; idempotent."""
        self._file.close()

    def _page(self, page_id: int) -> _Page:
        size = self.meta.page_size
        if not _FIRST_TREE_PAGE <= page_id < self.meta.high_water:
            raise CorruptLog(
                self.path,
                0,
                f"a page refers to page {page_id}, and the file has {self.meta.high_water}",
            )
        place = page_id * size
        data = self._file.pread(size, place)
        if len(data) < size:
            self._refuse(page_id, "the file ends within it")
        stored_id, _, _, overflow = PAGE_HEADER.unpack_from(data)
        if stored_id != page_id:
            self._refuse(page_id, f"its header says it is page {stored_id}")
        if overflow:
            total = (overflow + 1) * size
            if page_id + overflow >= self.meta.high_water:
                self._refuse(page_id, f"its {overflow + 1} pages extend beyond the last one")
            if total > MAX_PAGE_BYTES:
                self._refuse(page_id, f"it has {total} bytes, more than {MAX_PAGE_BYTES}")
            data += self._file.pread(total - size, place + size)
        return self._parse(page_id, data)

    def _parse(self, page_id: int, data: bytes) -> _Page:
        """Parse and verify ``data``, a page of the file or of an inline bucket."""
        if len(data) < PAGE_HEADER.size:
            self._refuse(page_id, f"it has only {len(data)} bytes")
        _, kind, count, _ = PAGE_HEADER.unpack_from(data)
        if kind == BRANCH_PAGE:
            page = self._parse_branch(page_id, data, count)
        elif kind == LEAF_PAGE:
            page = self._parse_leaf(page_id, data, count)
        else:
            self._refuse(page_id, f"its kind is {kind:#x}, neither branch nor leaf")
        keys = page.keys
        if any(after <= before for before, after in pairwise(keys)):
            self._refuse(page_id, "its keys do not ascend")
        return page

    def _parse_branch(self, page_id: int, data: bytes, count: int) -> _Page:
        first_content = PAGE_HEADER.size + count * BRANCH_ELEMENT.size
        if not count or first_content > len(data):
            self._refuse(page_id, f"it is a branch with an invalid number of children: {count}")
        keys, children = [], []
        for at in range(PAGE_HEADER.size, first_content, BRANCH_ELEMENT.size):
            position, key_size, child = BRANCH_ELEMENT.unpack_from(data, at)
            start = at + position
            if start < first_content or start + key_size > len(data):
                self._refuse(page_id, "a key is outside the page")
            keys.append(data[start : start + key_size])
            children.append(child)
        return _Page(page_id, keys, children, is_leaf=False)

    def _parse_leaf(self, page_id: int, data: bytes, count: int) -> _Page:
        first_content = PAGE_HEADER.size + count * LEAF_ELEMENT.size
        if first_content > len(data):
            self._refuse(page_id, f"it is a leaf with an invalid number of keys: {count}")
        keys, values, kinds = [], [], []
        for at in range(PAGE_HEADER.size, first_content, LEAF_ELEMENT.size):
            flags, position, key_size, value_size = LEAF_ELEMENT.unpack_from(data, at)
            start = at + position
            middle = start + key_size
            end = middle + value_size
            if start < first_content or end > len(data):
                self._refuse(page_id, "a key or value is outside the page")
            if flags & ~_IS_BUCKET:
                self._refuse(page_id, f"a key has unknown flags {flags:#x}")
            keys.append(data[start:middle])
            values.append(data[middle:end])
            kinds.append(flags)
        return _Page(page_id, keys, (), values, kinds)

    def _refuse(self, page_id: int, why: str) -> NoReturn:
        raise CorruptLog(self.path, page_id * self.meta.page_size, f"page {page_id}: {why}")


class BoltBucket:
    """A bucket of an open file. Get one from :meth:`BoltFile.bucket`."""

    def __init__(self, file: BoltFile, root: int, inline: _Page | None) -> None:
        self._file = file
        self._root = root
        self._inline = inline

    def get(self, key: bytes) -> bytes | None:
        """Return the value of ``key``, or None if the key does not exist.

        Raises:
            CorruptLog: a page that was read is damaged, or the value is a bucket.

        """
        for found, value in self.items(key):
            return value if found == key else None
        return None

    def items(self, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys from ``start`` on in ascending order, with their values.

        Raises:
            CorruptLog: a page is damaged, or a value is a bucket. Discard the items yielded before.

        """
        for page in self._leaves(start):
            for position in range(bisect_left(page.keys, start), len(page.keys)):
                if page.flags[position]:
                    self._refuse(page, f"key {page.keys[position].hex()} is a bucket")
                yield page.keys[position], page.values[position]

    def last(self) -> tuple[bytes, bytes] | None:
        """Return the last key and its value, or None if the bucket is empty.

        Raises:
            CorruptLog: a page that was read is damaged, or the value is a bucket.

        """
        page, low = self._top(), b""
        for _ in range(MAX_DEPTH):
            if page.is_leaf:
                break
            low = max(low, page.keys[-1])
            page = self._child(page, len(page.keys) - 1, low, None)
        else:
            self._refuse(page, f"the tree has more than {MAX_DEPTH} levels")
        if not page.keys:
            return None
        if page.flags[-1]:
            self._refuse(page, f"key {page.keys[-1].hex()} is a bucket")
        return page.keys[-1], page.values[-1]

    def bucket(self, name: bytes) -> BoltBucket | None:
        """Return the nested bucket ``name``, or None if it does not exist.

        Raises:
            CorruptLog: a page that was read is damaged, or the value is not a bucket.

        """
        for page in self._leaves(name):
            position = bisect_left(page.keys, name)
            if position == len(page.keys):
                continue
            if page.keys[position] != name:
                return None
            if not page.flags[position]:
                self._refuse(page, f"key {name!r} is not a bucket")
            return self._bucket_in(page, page.values[position])
        return None

    def _bucket_in(self, page: _Page, value: bytes) -> BoltBucket:
        if len(value) < BUCKET.size:
            self._refuse(page, f"a bucket's header has {len(value)} bytes")
        root, _ = BUCKET.unpack_from(value)
        inline = None
        if root == 0:
            inline = self._file._parse(page.page_id, value[BUCKET.size :])  # noqa: SLF001 - one reader
            if not inline.is_leaf:
                self._refuse(page, "an inline bucket is not a leaf")
        return BoltBucket(self._file, root, inline)

    def _leaves(self, start: bytes) -> Iterator[_Page]:
        """Yield the leaf pages in order, starting with the one that may contain ``start``."""
        top = self._top()
        if top.is_leaf:
            yield top
            return
        levels = [_Level(top, _child_at(top.keys, start), None)]
        while levels:
            level = levels[-1]
            branch, position = level.branch, level.position
            if position == len(branch.keys):
                levels.pop()
                continue
            level.position += 1
            is_last = level.position == len(branch.keys)
            high = level.high if is_last else branch.keys[level.position]
            page = self._child(branch, position, branch.keys[position], high)
            if page.is_leaf:
                yield page
            elif len(levels) == MAX_DEPTH:
                self._refuse(page, f"the tree has more than {MAX_DEPTH} levels")
            else:
                levels.append(_Level(page, _child_at(page.keys, start), high))

    def _top(self) -> _Page:
        return self._inline or self._file._page(self._root)  # noqa: SLF001 - one reader

    def _child(self, branch: _Page, position: int, low: bytes, high: bytes | None) -> _Page:
        page = self._file._page(branch.children[position])  # noqa: SLF001 - one reader
        if not page.keys:
            self._refuse(page, f"it is empty, but page {branch.page_id} refers to it")
        if page.keys[0] < low or (high is not None and page.keys[-1] >= high):
            self._refuse(page, f"its keys are outside the range that page {branch.page_id} states")
        return page

    def _refuse(self, page: _Page, why: str) -> NoReturn:
        self._file._refuse(page.page_id, why)  # noqa: SLF001 - one reader


def _child_at(keys: Sequence[bytes], key: bytes) -> int:
    """Return the position of the child that may contain ``key``, in a branch with ``keys``."""
    return max(bisect_right(keys, key) - 1, 0)


def _check_length(file: File, meta: Meta) -> None:
    size = file.size()
    if meta.high_water * meta.page_size > size:
        found = size // meta.page_size
        why = f"the file ends after {found} of its {meta.high_water} pages"
        raise CorruptLog(file.path, size, why)


def _newest_meta(file: File) -> tuple[Meta, str | None]:
    """Return the valid meta page of the latest transaction, and what is wrong with the other one."""
    first = parse_meta(file.pread(META_BYTES, 0))
    second = _second_meta(file, first)
    if isinstance(first, Meta) and isinstance(second, Meta):
        return max(first, second, key=lambda meta: meta.transaction), None
    if isinstance(first, Meta):
        return first, f"page 1: {second}"
    if isinstance(second, Meta):
        return second, f"page 0: {first}"
    if first.is_other_version or second.is_other_version:
        raise StorageError(
            f"{file.path}: page 0: {first}; page 1: {second}. Nothing was changed. "
            "Use a newer version of this program."
        )
    raise CorruptLog(
        file.path, 0, f"both meta pages are damaged: page 0: {first}; page 1: {second}"
    )


def _second_meta(file: File, first: Meta | BadMeta) -> Meta | BadMeta:
    """Read meta page 1. If page 0 is damaged, the page size is unknown: try all sizes."""
    if isinstance(first, Meta):
        second = parse_meta(file.pread(META_BYTES, first.page_size))
        if isinstance(second, Meta) and second.page_size != first.page_size:
            return BadMeta(
                f"it states a page size of {second.page_size} bytes, and page 0 {first.page_size}"
            )
        return second
    found = BadMeta("there is none for any supported page size")
    size = MIN_PAGE_SIZE
    while size <= MAX_PAGE_SIZE:
        meta = parse_meta(file.pread(META_BYTES, size))
        if isinstance(meta, Meta):
            if meta.page_size == size:
                return meta
        elif not meta.is_other_page:
            found = meta
        size *= 2
    return found
