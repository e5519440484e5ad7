"""Reads the tar stream in which a daemon sends a folder.

Invariants:

1. The reader holds at most one extended header and one piece of the input.
2. The result does not depend on how the input is cut into pieces, except for the pieces of a file.
3. The first entry is the root. Each other entry lies directly in a folder that came before it, and that
   no entry outside of that folder has followed. Its name is one valid name.
4. Only files, folders and symbolic links are accepted. Modes, owners and times are ignored.
"""

import tarfile
from collections.abc import Generator
from typing import Final, NamedTuple

from node.api.content_request import FILE, FOLDER, SYMLINK, is_name

type _Reading[T] = Generator[None, None, T]
"""A parsing step: a generator that yields whenever it needs more input."""

MAX_DEPTH: Final = 256
"""The most names between the root and an entry. Each folder on the way needs a file descriptor."""
_MAX_EXTENSION_BYTES: Final = 1024 * 1024
_BLOCK_BYTES: Final = tarfile.BLOCKSIZE
_KINDS: Final = {tarfile.REGTYPE: FILE, tarfile.DIRTYPE: FOLDER, tarfile.SYMTYPE: SYMLINK}


class TarEntry(NamedTuple):
    """The start of an entry. The content of a file follows it."""

    kind: str
    names: tuple[bytes, ...]
    """The way from the root. It is empty for the root itself."""
    target: bytes = b""


class TarReader:
    """Reads one tree. Its methods raise ValueError, and may not be called after that."""

    def __init__(self) -> None:
        self._unread = bytearray()
        self._found: list[TarEntry | bytes] = []
        self._is_complete = False
        self._reading = self._read_tree()

    def feed(self, piece: bytes) -> list[TarEntry | bytes]:
        """Return the entries that begin in ``piece``, each followed by pieces of its content."""
        self._unread += piece
        next(self._reading)
        found, self._found = self._found, []
        return found

    def end(self) -> None:
        """Check that the stream had its end marker."""
        if not self._is_complete:
            raise ValueError("it is cut short")

    def _read_tree(self) -> _Reading[None]:
        folder: list[bytes] | None = None
        """The names of the innermost open folder, with the root's. None before the root."""
        while any(block := (yield from self._take(_BLOCK_BYTES))):
            kind, path, target, size_bytes = yield from self._header(block)
            names = (path.removesuffix(b"/") if kind == FOLDER else path).split(b"/")
            is_placed = names[:-1] == (folder or [])[: len(names) - 1]
            if not is_placed or (folder is None) != (len(names) == 1) or not is_name(names[-1]):
                raise ValueError(f"the entry {path!r:.200} lies in no folder of the tree")
            if len(names) - 1 > MAX_DEPTH:
                raise ValueError(f"it is deeper than {MAX_DEPTH} folders")
            folder = names if kind == FOLDER else names[:-1]
            self._found.append(TarEntry(kind, tuple(names[1:]), target))
            yield from self._content(size_bytes)
        if folder is None or any((yield from self._take(_BLOCK_BYTES))):
            raise ValueError("it ends without a root, or with half of an end marker")
        self._is_complete = True
        while not any(self._unread):
            self._unread.clear()
            yield
        raise ValueError("data follows its end")

    def _header(self, block: bytes) -> _Reading[tuple[str, bytes, bytes, int]]:
        """Return the kind, the path, the text of a link and the size of the entry at ``block``."""
        header, fields = _parsed(block), {}
        if header.type == tarfile.XHDTYPE:
            if not 0 <= header.size <= _MAX_EXTENSION_BYTES:
                raise ValueError(f"an extended header has {header.size} bytes")
            fields = _fields_in((yield from self._take(header.size)))
            yield from self._take(-header.size % _BLOCK_BYTES)
            header = _parsed((yield from self._take(_BLOCK_BYTES)))
        path = fields.get(b"path", header.name.encode("latin-1"))
        target = fields.get(b"linkpath", header.linkname.encode("latin-1"))
        kind, size_bytes = _KINDS.get(header.type), int(fields.get(b"size", header.size))
        if kind is None or size_bytes < 0 or (size_bytes and kind != FILE):
            raise ValueError(f"{path!r:.200} is neither a file, a folder nor a symbolic link")
        if kind == SYMLINK and (not target or b"\0" in target):
            raise ValueError(f"the link {path!r:.200} has no valid text")
        return kind, path, target, size_bytes

    def _content(self, size_bytes: int) -> _Reading[None]:
        left_bytes = size_bytes
        while left_bytes:
            piece = yield from self._take(min(left_bytes, len(self._unread) or 1))
            self._found.append(piece)
            left_bytes -= len(piece)
        yield from self._take(-size_bytes % _BLOCK_BYTES)

    def _take(self, size_bytes: int) -> _Reading[bytes]:
        while len(self._unread) < size_bytes:
            yield
        taken = bytes(self._unread[:size_bytes])
        del self._unread[:size_bytes]
        return taken


def _parsed(block: bytes) -> tarfile.TarInfo:
    try:
        return tarfile.TarInfo.frombuf(block, "latin-1", "strict")
    except tarfile.HeaderError as error:
        raise ValueError(f"a header is damaged: {error}") from error


def _fields_in(extension: bytes) -> dict[bytes, bytes]:
    """Return the records of a PAX header. Each has the form ``LENGTH KEY=VALUE`` and a newline."""
    fields, start = {}, 0
    while start < len(extension):
        space = extension.find(b" ", start)
        digits = extension[start:space]
        end = start + int(digits) if space > start and digits.isdigit() else start
        key, equals, value = extension[space + 1 : end].partition(b"=")
        if not (start < end <= len(extension) and equals and value.endswith(b"\n")):
            raise ValueError("an extended header is damaged")
        fields[key], start = value[:-1], end
    return fields
