"""Writes files, folders and streams as the multipart body of ``POST /add``."""

import logging
import os
import secrets
import stat
import time
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from dataclasses import dataclass
from pathlib import Path
from threading import get_ident
from typing import Any, Final, NamedTuple, Protocol, TypeAlias
from urllib.parse import quote_plus

from node import limits
from node.api.errors import NotDone
from node.api.upload_parts import (
    FILE,
    Part,
    Stamp,
    empty_warnings,
    left_out,
    left_out_text,
    parts_of_path,
    peer_folder_warnings,
    stamp_of,
    unreadable,
)
from node.api.upload_stream import AsyncStream, BlockingStream, stream_of

logger = logging.getLogger(__name__)

EXPECTED_LENGTH: Final = "X-Expected-Entity-Length"
"""Tells about how large a chunked upload is, so that a managed Kubo can collect its garbage beforehand."""
_NAME: Final = "content"
"""The name of a file that has none. It does not affect the CID."""
_PART_HEAD_BYTES: Final = 4096
"""More than the headers of a part usually take."""
_TICK_NS: Final = 2 * 10**9
"""The coarsest step of a file system's times, that of FAT. Two writes within one step may get one time."""

_Piece: TypeAlias = tuple[bytes, int]
"""Some bytes of the body, and how many of them are content."""


class RunBlocking(Protocol):
    """Runs a call that blocks. With an event loop, it uses a worker thread."""

    def __call__[T](self, call: Callable[[], T], /) -> Awaitable[T]: ...


class Added(NamedTuple):
    """The lines of the peer's answer, and the attributes of the ``Upload`` that was sent."""

    lines: list[dict[str, Any]]
    empty_parts: list[Part]
    stamps: Mapping[str, Stamp]


async def parts_of(
    content: object,
    run_blocking: RunBlocking,
    *,
    has_hidden: bool,
    peer_folder: Path | None = None,
) -> list[Part]:
    """Return the parts for the ``content`` of ``Cluster.add``. Raises InvalidRequest."""
    if isinstance(content, os.PathLike):
        path = Path(os.fsdecode(content))
        return await run_blocking(
            lambda: parts_of_path(path, has_hidden=has_hidden, peer_folder=peer_folder)
        )
    if isinstance(content, bytes | bytearray | memoryview):
        return [part_of_bytes(bytes(content))]
    # Without an event loop, a blocking call stays in the caller's thread.
    has_event_loop = await run_blocking(get_ident) != get_ident()
    return [Part(_NAME, FILE, stream_of(content, has_event_loop=has_event_loop))]


def part_of_bytes(content: bytes) -> Part:
    """Return a file with this content."""
    return Part(_NAME, FILE, content, len(content))


def part_of_stream(name: str, file: object) -> Part:
    """Return a file with the rest of the content of the blocking binary ``file``."""
    return Part(name, FILE, BlockingStream(file))


def log_warnings(parts: Sequence[Part], empty_parts: Sequence[Part]) -> None:
    """Warn of entries that were left out, of stored keys and of empty paths. This blocks."""
    if hidden := left_out(parts, "hidden"):
        logger.warning("add %s; hidden=True includes such entries", left_out_text(hidden, "hidden"))
    for text in (*peer_folder_warnings(parts), *empty_warnings(parts, empty_parts)):
        logger.warning("add %s", text)


class Upload:
    """A multipart body. Each iteration, blocking or async, yields it from its start.

    An iteration raises NotDone if a file or stream cannot be read. The body then lacks its end, so that
    the peer pins nothing.
    """

    def __init__(
        self,
        parts: Iterable[Part],
        run_blocking: RunBlocking,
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
        self.stamps: dict[str, Stamp] = {}
        """The stamps of the files in the latest iteration, by name.

        A file is left out if a later write could keep its stamp, because it would then seem unchanged.
        """
        self._has_opened_pipe = False
        self.has_ended = False
        """Whether the end of the body was yielded. No peer pins a body without its end."""
        contents = (part.content for part in self._parts)
        self._streams = [each for each in contents if not isinstance(each, bytes | Path)]
        has_size = not (self._streams or any(part.is_pipe for part in self._parts))
        body_bytes = self.expected_bytes + len(self._parts) * _PART_HEAD_BYTES
        if not has_size or body_bytes > limits.MAX_REQUEST_BODY_BYTES:
            # A daemon that refuses a large body closes the connection without notice. If the next change
            # reused that connection, its outcome would be unknown.
            self.headers["Connection"] = "close"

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
        self.empty_parts, self.stamps = [], {}
        for part in self._parts:
            head = (
                f'--{self._boundary}\r\nContent-Disposition: form-data; name="file"; '
                f'filename="{quote_plus(os.fsencode(part.name))}"\r\n'
                f"Content-Type: {part.kind}\r\n\r\n"
            )
            yield head.encode(), 0
            self._has_opened_pipe |= part.is_pipe
            content_bytes = 0
            for chunk in _chunks(part, self.stamps):
                content_bytes += len(chunk)
                yield chunk, len(chunk)
            if not content_bytes:
                self.empty_parts.append(part)
            yield b"\r\n", 0
        self.has_ended = True
        yield f"--{self._boundary}--\r\n".encode(), 0


@dataclass(frozen=True, slots=True)
class _AsyncPieces(AsyncIterator[bytes]):
    """An async iterator that, unlike an async generator, need not be closed if its reader stops."""

    pieces: Iterator[_Piece]
    streams: list[AsyncStream]
    run_blocking: RunBlocking
    advance: Callable[[int], None]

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


def _chunks(part: Part, stamps: dict[str, Stamp]) -> Iterator[bytes]:
    """Yield the content up to its end, and add a file to ``stamps``. A file that shrinks is an error."""
    size, content = limits.CLIENT_UPLOAD_CHUNK_BYTES, part.content
    if isinstance(content, bytes):
        yield from (content[start : start + size] for start in range(0, len(content), size))
        return
    if not isinstance(content, Path):
        yield from content.chunks()
        return
    try:
        # The file may have been replaced. A pipe would block the upload, and a link could leave the folder.
        mode = content.stat(follow_symlinks=part.may_be_link).st_mode
        if not (part.is_pipe or stat.S_ISREG(mode)):
            raise NotDone(f"{content} is no longer a regular file; nothing is pinned")
        with content.open("rb", buffering=0) as file:
            began_ns, read_bytes = time.time_ns(), 0
            opened = os.fstat(file.fileno())
            while chunk := file.read(size):
                read_bytes += len(chunk)
                yield chunk
            status = os.fstat(file.fileno())
    except OSError as error:
        raise unreadable(content, error) from error
    if stat.S_ISREG(status.st_mode) and status.st_size < opened.st_size:
        raise NotDone(f"{content} became shorter during the upload; nothing is pinned")
    around = range(began_ns - _TICK_NS, time.time_ns() + _TICK_NS)
    is_recent = status.st_mtime_ns in around or status.st_ctime_ns in around
    # The size and the times of a file in /proc say nothing about its content.
    if stamp_of(opened) == stamp_of(status) and read_bytes == status.st_size and not is_recent:
        stamps[part.name] = stamp_of(status)
