"""Writes files and folders as the multipart body of ``POST /add``."""

from __future__ import annotations

import os
import secrets
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple, Self, TypeAlias
from urllib.parse import quote_plus

from node import limits
from node.api.errors import InvalidRequest, NotDone

_FILE: Final = "application/octet-stream"

_Piece: TypeAlias = tuple[bytes, int]
"""Some bytes of the body, and how many of them are content."""
_RunBlocking: TypeAlias = Callable[[Callable[[], _Piece | None]], Awaitable[_Piece | None]]


class Part(NamedTuple):
    """One file, folder or symbolic link of an upload."""

    name: str
    kind: str
    content: bytes | Path
    expected_bytes: int = 0
    """The size before the upload. A file may grow, and pipes and virtual files have no true size."""
    is_pipe: bool = False


def part_of_bytes(content: bytes) -> Part:
    """Return a file with this content. Its name does not affect its CID."""
    return Part("content", _FILE, content, len(content))


def parts_of_path(path: Path, *, has_hidden: bool) -> list[Part]:
    """Return the parts of a file, pipe or folder. ``path`` itself may be a link to one. This blocks.

    Raises:
        InvalidRequest: something cannot be read, or is of another kind, such as a device.

    """
    name = Path(os.path.abspath(path)).name  # noqa: PTH100 - resolve() would follow links
    try:
        status = path.stat()
    except (OSError, ValueError) as error:
        raise _unreadable(path, error) from error
    if stat.S_ISDIR(status.st_mode):
        return list(_walk(path.resolve(), name, has_hidden=has_hidden))
    is_pipe = stat.S_ISFIFO(status.st_mode)
    if not is_pipe and not stat.S_ISREG(status.st_mode):
        raise InvalidRequest(f"{path} is neither a file, a folder nor a pipe")
    # The path is not resolved, because the target of /dev/stdin has none.
    return [Part(name, _FILE, path, status.st_size, is_pipe)]


def _walk(path: Path, name: str, *, has_hidden: bool) -> Iterator[Part]:
    children = []
    try:
        if path.is_symlink():
            yield Part(name, "application/symlink", os.fsencode(path.readlink()))
        elif path.is_dir():
            children = sorted(path.iterdir())
            yield Part(name, "application/x-directory", b"")
        elif path.is_file():
            yield Part(name, _FILE, path, path.stat().st_size)
        else:
            raise InvalidRequest(f"{path} is neither a file nor a folder")
    except OSError as error:
        raise _unreadable(path, error) from error
    for child in children:
        if has_hidden or not child.name.startswith("."):
            yield from _walk(child, f"{name}/{child.name}", has_hidden=has_hidden)


class Upload:
    """A multipart body. Each iteration, blocking or async, yields it from its start.

    An iteration raises NotDone if a file cannot be read. The body then lacks its end, so that the peer
    pins nothing.
    """

    def __init__(
        self,
        parts: Iterable[Part],
        run_blocking: _RunBlocking,
        advance: Callable[[int], None] = lambda _: None,
    ) -> None:
        """``advance`` gets the bytes of content in each piece before it is yielded, and may raise NotDone."""
        self._parts = list(parts)
        self._run_blocking = run_blocking
        self._advance = advance
        self._boundary = secrets.token_hex(16)
        self.content_type = f"multipart/form-data; boundary={self._boundary}"
        self.can_restart = True
        """False once a pipe was opened, whose content cannot be read again."""

    def __iter__(self) -> Iterator[bytes]:
        for piece, content_bytes in self._pieces():
            self._advance(content_bytes)
            yield piece

    def __aiter__(self) -> AsyncIterator[bytes]:
        return _AsyncPieces(self._pieces(), self._run_blocking, self._advance)

    def _pieces(self) -> Iterator[_Piece]:
        if not self.can_restart:
            raise NotDone("an upload from a pipe cannot be repeated; nothing is pinned")
        for part in self._parts:
            head = (
                f'--{self._boundary}\r\nContent-Disposition: form-data; name="file"; '
                f'filename="{quote_plus(os.fsencode(part.name))}"\r\n'
                f"Content-Type: {part.kind}\r\n\r\n"
            )
            yield head.encode(), 0
            if part.is_pipe:
                self.can_restart = False
            yield from ((chunk, len(chunk)) for chunk in _chunks(part))
            yield b"\r\n", 0
        yield f"--{self._boundary}--\r\n".encode(), 0


@dataclass(frozen=True, slots=True)
class _AsyncPieces:
    """An async iterator that, unlike an async generator, need not be closed if its reader stops."""

    pieces: Iterator[_Piece]
    run_blocking: _RunBlocking
    advance: Callable[[int], None]

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        piece = await self.run_blocking(lambda: next(self.pieces, None))
        if piece is None:
            raise StopAsyncIteration
        self.advance(piece[1])
        return piece[0]


def _chunks(part: Part) -> Iterator[bytes]:
    """Yield the content up to its end. A file that was cut meanwhile is an error."""
    size, content = limits.CLIENT_UPLOAD_CHUNK_BYTES, part.content
    if isinstance(content, bytes):
        yield from (content[start : start + size] for start in range(0, len(content), size))
        return
    try:
        with content.open("rb", buffering=0) as file:
            while chunk := file.read(size):
                yield chunk
            status = os.fstat(file.fileno())
    except OSError as error:
        raise _unreadable(content, error) from error
    if stat.S_ISREG(status.st_mode) and status.st_size < part.expected_bytes:
        raise NotDone(f"{content} became shorter during the upload; nothing is pinned")


def _unreadable(path: Path, error: Exception) -> InvalidRequest:
    reason = error.strerror if isinstance(error, OSError) else error
    return InvalidRequest(f"cannot read {path}: {reason}. Nothing is pinned.")
