"""Writes files, folders and streams as the multipart body of ``POST /add``."""

from __future__ import annotations

import logging
import os
import secrets
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from threading import get_ident
from typing import Final, NamedTuple, Protocol, Self, TypeAlias, TypeVar
from urllib.parse import quote_plus

from node import limits
from node.api.errors import InvalidRequest, NotDone
from node.api.upload_stream import AsyncStream, BlockingStream, stream_of
from node.config.file_status import is_dir, is_file, is_symlink
from node.escaping import escape_controls

logger = logging.getLogger(__name__)

EXPECTED_LENGTH: Final = "X-Expected-Entity-Length"
"""Tells about how large a chunked upload is, so that a managed Kubo can collect its garbage beforehand."""
_FILE: Final = "application/octet-stream"
_FOLDER: Final = "application/x-directory"
_NAME: Final = "content"
"""The name of a file that has none. It does not affect the CID."""
_SHOWN_ENTRIES: Final = 3

_T = TypeVar("_T")
_Piece: TypeAlias = tuple[bytes, int]
"""Some bytes of the body, and how many of them are content."""
IsIgnored: TypeAlias = Callable[[str, bool], bool]
"""Takes an entry's path below the uploaded folder, and whether the entry is a folder."""


class _RunBlocking(Protocol):
    def __call__(self, call: Callable[[], _T], /) -> Awaitable[_T]: ...


class Part(NamedTuple):
    """One file, folder or symbolic link of an upload."""

    name: str
    kind: str
    content: bytes | Path | BlockingStream | AsyncStream
    expected_bytes: int = 0
    """The size before the upload. It is an estimate, because files change, and pipes have no size."""
    is_pipe: bool = False
    left_out: tuple[str, ...] = ()
    """The names of a folder's hidden entries that the upload lacks."""
    ignored: tuple[str, ...] = ()
    """The names of a folder's entries that a rule excludes, whether they are hidden or not."""


async def parts_of(content: object, run_blocking: _RunBlocking, *, has_hidden: bool) -> list[Part]:
    """Return the parts for the ``content`` of ``Cluster.add``. Raises InvalidRequest."""
    if isinstance(content, os.PathLike):
        path = Path(os.fsdecode(content))
        parts = await run_blocking(lambda: parts_of_path(path, has_hidden=has_hidden))
        if hidden := [f"{part.name}/{name}" for part in parts for name in part.left_out]:
            logger.warning(
                "add %s; hidden=True includes such entries", left_out_text(hidden, "hidden")
            )
        return parts
    if isinstance(content, bytes | bytearray | memoryview):
        return [part_of_bytes(bytes(content))]
    # Without an event loop, a blocking call stays in the caller's thread.
    has_event_loop = await run_blocking(get_ident) != get_ident()
    return [Part(_NAME, _FILE, stream_of(content, has_event_loop=has_event_loop))]


def left_out_text(paths: list[str], kind: str) -> str:
    """Return a text that counts the entries at ``paths``, and names the first ones."""
    shown = ", ".join(paths[:_SHOWN_ENTRIES]) + (", ..." if paths[_SHOWN_ENTRIES:] else "")
    text = f"left out {len(paths)} {kind} {'entry' if len(paths) == 1 else 'entries'}"
    return escape_controls(f"{text} ({shown})") if paths else text


def part_of_bytes(content: bytes) -> Part:
    """Return a file with this content."""
    return Part(_NAME, _FILE, content, len(content))


def part_of_stream(name: str, file: object) -> Part:
    """Return a file with the rest of the content of the blocking binary ``file``."""
    return Part(name, _FILE, BlockingStream(file))


def parts_of_path(
    path: Path, *, has_hidden: bool, is_ignored: IsIgnored | None = None
) -> list[Part]:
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
        return list(_walk(path.resolve(), name, is_ignored, has_hidden=has_hidden))
    is_pipe = stat.S_ISFIFO(status.st_mode)
    if not is_pipe and not stat.S_ISREG(status.st_mode):
        raise InvalidRequest(f"{path} is neither a file, a folder nor a pipe")
    # The path is not resolved, because the target of /dev/stdin has none.
    return [Part(name, _FILE, path, status.st_size, is_pipe)]


def _walk(
    path: Path, name: str, is_ignored: IsIgnored | None, *, has_hidden: bool
) -> Iterator[Part]:
    children, hidden, ignored = list[Path](), list[str](), list[str]()
    try:
        if is_symlink(path):
            yield Part(name, "application/symlink", os.fsencode(path.readlink()))
        elif is_dir(path):
            for child in sorted(path.iterdir()):
                below = f"{name}/{child.name}".partition("/")[2]
                if is_ignored and is_ignored(below, not is_symlink(child) and is_dir(child)):
                    ignored.append(child.name)
                elif has_hidden or not child.name.startswith("."):
                    children.append(child)
                else:
                    hidden.append(child.name)
            yield Part(name, _FOLDER, b"", left_out=tuple(hidden), ignored=tuple(ignored))
        elif is_file(path):
            yield Part(name, _FILE, path, path.stat().st_size)
        else:
            raise InvalidRequest(
                f"{path} is neither a file nor a folder; move it away, or leave it out with "
                "`raft-node add --ignore`. Nothing is pinned."
            )
    except OSError as error:
        raise _unreadable(path, error) from error
    for child in children:
        yield from _walk(child, f"{name}/{child.name}", is_ignored, has_hidden=has_hidden)


class Upload:
    """A multipart body. Each iteration, blocking or async, yields it from its start.

    An iteration raises NotDone if a file or stream cannot be read. The body then lacks its end, so that
    the peer pins nothing.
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
        self.expected_bytes = sum(part.expected_bytes for part in self._parts)
        self.headers = {EXPECTED_LENGTH: str(self.expected_bytes)}
        self.empty_parts: list[Part] = []
        """The parts that had no content in the latest iteration."""
        self._has_opened_pipe = False
        self.has_ended = False
        """Whether the end of the body was yielded. No peer pins a body without its end."""
        contents = (part.content for part in self._parts)
        self._streams = [each for each in contents if not isinstance(each, bytes | Path)]

    @property
    def can_restart(self) -> bool:
        """False once the upload has begun to read content that cannot be read again."""
        return not self._has_opened_pipe and all(stream.can_restart for stream in self._streams)

    @property
    def is_cut_off(self) -> bool:
        """Whether the body cannot be repeated, and its end was never yielded. No peer pins such a body."""
        return not (self.can_restart or self.has_ended)

    def __iter__(self) -> Iterator[bytes]:
        self._check_restart()
        for piece, content_bytes in self._pieces():
            self._advance(content_bytes)
            if piece:
                yield piece

    def __aiter__(self) -> AsyncIterator[bytes]:
        self._check_restart()
        streams = [stream for stream in self._streams if isinstance(stream, AsyncStream)]
        return _AsyncPieces(self._pieces(), streams, self._run_blocking, self._advance)

    def _check_restart(self) -> None:
        if not self.can_restart:
            raise NotDone("an upload from a pipe or stream cannot be repeated; nothing is pinned")

    def _pieces(self) -> Iterator[_Piece]:
        self.empty_parts = []
        for part in self._parts:
            head = (
                f'--{self._boundary}\r\nContent-Disposition: form-data; name="file"; '
                f'filename="{quote_plus(os.fsencode(part.name))}"\r\n'
                f"Content-Type: {part.kind}\r\n\r\n"
            )
            yield head.encode(), 0
            self._has_opened_pipe |= part.is_pipe
            content_bytes = 0
            for chunk in _chunks(part):
                content_bytes += len(chunk)
                yield chunk, len(chunk)
            if not content_bytes:
                self.empty_parts.append(part)
            yield b"\r\n", 0
        self.has_ended = True
        yield f"--{self._boundary}--\r\n".encode(), 0


@dataclass(frozen=True, slots=True)
class _AsyncPieces:
    """An async iterator that, unlike an async generator, need not be closed if its reader stops."""

    pieces: Iterator[_Piece]
    streams: list[AsyncStream]
    run_blocking: _RunBlocking
    advance: Callable[[int], None]

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        while True:
            for stream in self.streams:
                await stream.fill()
            piece = await self.run_blocking(lambda: next(self.pieces, None))
            if piece is None:
                raise StopAsyncIteration
            self.advance(piece[1])
            if piece[0]:
                return piece[0]


def _chunks(part: Part) -> Iterator[bytes]:
    """Yield the content up to its end. A file that shrinks after it was opened is an error."""
    size, content = limits.CLIENT_UPLOAD_CHUNK_BYTES, part.content
    if isinstance(content, bytes):
        yield from (content[start : start + size] for start in range(0, len(content), size))
        return
    if not isinstance(content, Path):
        yield from content.chunks()
        return
    try:
        # The file may have been replaced. A pipe would block the upload, and a link could leave the folder.
        mode = content.stat(follow_symlinks="/" not in part.name).st_mode
        if not (part.is_pipe or stat.S_ISREG(mode)):
            raise NotDone(f"{content} is no longer a regular file; nothing is pinned")
        with content.open("rb", buffering=0) as file:
            opened_bytes = os.fstat(file.fileno()).st_size
            while chunk := file.read(size):
                yield chunk
            status = os.fstat(file.fileno())
    except OSError as error:
        raise _unreadable(content, error) from error
    if stat.S_ISREG(status.st_mode) and status.st_size < opened_bytes:
        raise NotDone(f"{content} became shorter during the upload; nothing is pinned")


def _unreadable(path: Path, error: Exception) -> InvalidRequest:
    reason = error.strerror if isinstance(error, OSError) else error
    return InvalidRequest(f"cannot read {path}: {reason}. Nothing is pinned.")
