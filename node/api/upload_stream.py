"""Reads the content of an upload from a caller's file object or iterable.

Invariants:

1. Only the regular end of the source ends the content. Any other end raises NotDone. The body of the
   upload then lacks its last boundary, so no peer pins it.
2. At most one item of the source and one chunk are in memory.
3. The source is never closed, and nothing is read before the upload asks for it.
"""

import io
import os
import stat
import time
from collections.abc import (
    AsyncIterable,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from collections.abc import Set as AbstractSet
from contextlib import contextmanager, suppress
from http.client import HTTPResponse
from inspect import iscoroutinefunction
from typing import Any, Final, Protocol, TypeAlias

from node import limits
from node.api.errors import InvalidRequest, NotDone

_GATHER_S: Final = 0.05
"""Small items are joined for this long. A slow source thus still keeps its connection busy."""
_END: Final = object()


class BinaryFile(Protocol):
    """A file object in binary mode, blocking or async."""

    def read(self, size: int, /) -> bytes | Awaitable[bytes]:
        """Return at most ``size`` bytes, and none at the end."""


Streamed: TypeAlias = BinaryFile | Iterable[bytes] | AsyncIterable[bytes]


class _Chunk:
    """Joins and cuts the items of a source."""

    def __init__(self) -> None:
        self._item, self._position = b"", 0
        self._data = bytearray()
        self._due: float | None = None
        self._has_ended = False

    def needs_item(self) -> bool:
        """Move bytes of the latest item into the chunk, and tell whether it can wait for more."""
        size, start = limits.CLIENT_UPLOAD_CHUNK_BYTES, self._position
        self._position += size - len(self._data)
        self._data += self._item[start : self._position]
        if self._has_ended or len(self._data) == size:
            return False
        if self._due is None:
            self._due = time.monotonic() + _GATHER_S
            return True
        return time.monotonic() < self._due

    def add(self, item: object) -> None:
        if item is _END:
            self._has_ended = True
        elif isinstance(item, bytes | bytearray | memoryview):
            self._item, self._position = bytes(item), 0  # The source may reuse its buffer.
        else:
            advice = "; open a file with 'rb', or encode each text" if isinstance(item, str) else ""
            raise _WrongItem(f"the content gave {type(item).__name__} instead of bytes{advice}")

    def take(self) -> bytes | None:
        """Return the chunk, which may be empty. Return None after the last one."""
        data, self._due = bytes(self._data), None
        self._data.clear()
        return None if self._has_ended and not data else data


class _WrongItem(Exception):
    """The source has returned something else than bytes."""


class BlockingStream:
    """A file object or an iterable. Its methods block."""

    def __init__(self, source: Any) -> None:  # noqa: ANN401 - see stream_of
        self._source = source
        self._start: int | None = None
        self.can_restart = True
        """Whether :meth:`chunks` would begin at the start of the content."""

    def chunks(self) -> Iterator[bytes]:
        """Yield the content. A chunk may be empty, so that the caller can look at the time."""
        chunk = _Chunk()
        self.can_restart = isinstance(self._source, Sequence)
        with _reporting_failure():
            items = self._read_file() if hasattr(self._source, "read") else iter(self._source)
        while True:
            with _reporting_failure():
                while chunk.needs_item():
                    chunk.add(next(items, _END))
            if (data := chunk.take()) is None:
                return
            yield data

    def _read_file(self) -> Iterator[object]:
        file = self._source
        if self._start is not None:
            file.seek(self._start)
        else:
            with suppress(AttributeError, OSError):
                self._start = file.tell() if file.seekable() else None
        self.can_restart = self._start is not None
        size_bytes = _size_bytes(file)
        # A non-blocking file returns None when it has no data yet. That is an error, and not its end.
        while (data := file.read(limits.CLIENT_UPLOAD_CHUNK_BYTES)) != b"":
            yield data
        # ``urlopen`` reports no error if the connection breaks off.
        if _size_bytes(file) < size_bytes or (isinstance(file, HTTPResponse) and file.length):
            raise EOFError("the file was cut short")


class AsyncStream:
    """An async file object or an async iterable, which is read once."""

    def __init__(self, source: Any) -> None:  # noqa: ANN401 - see stream_of
        self._source = source
        self._items: AsyncIterator[object] | None = None
        self._chunk = _Chunk()
        self.can_restart = True

    def chunks(self) -> Iterator[bytes]:
        """Yield the content. Await :meth:`fill` before each step."""
        return iter(self._chunk.take, None)

    async def fill(self) -> None:
        """Read the next chunk, unless it is ready."""
        self.can_restart = False
        with _reporting_failure():
            while self._chunk.needs_item():
                self._chunk.add(await self._next_item())

    async def _next_item(self) -> object:
        if _has_async_read(self._source):  # Iteration would yield lines, which have no limit.
            data = await self._source.read(limits.CLIENT_UPLOAD_CHUNK_BYTES)
            return _END if data == b"" else data
        if self._items is None:
            self._items = aiter(self._source)
        return await anext(self._items, _END)


def stream_of(content: object, *, has_event_loop: bool) -> BlockingStream | AsyncStream:
    """Return the reader of ``content``. Raises InvalidRequest if that is no stream of bytes."""
    kind = type(content).__name__
    if isinstance(content, io.TextIOBase):
        raise InvalidRequest("content is a file in text mode; open it with 'rb'")
    is_blocking = not _has_async_read(content) and (
        hasattr(content, "read") or isinstance(content, Iterable)
    )
    if _has_async_read(content) or isinstance(content, AsyncIterable):
        if has_event_loop:
            return AsyncStream(content)
        if not is_blocking:
            raise InvalidRequest(f"content is async ({kind}), so it needs an async peer or client")
    if not is_blocking or isinstance(content, str | Mapping | AbstractSet):
        raise InvalidRequest(
            f"content must be bytes or a Path, a binary file or an iterable of bytes, not {kind}: "
            "pass text.encode() to add a text, or Path(name) to add a file or folder"
        )
    return BlockingStream(content)


def _has_async_read(source: object) -> bool:
    read: Callable[..., object] | None = getattr(source, "read", None)
    return iscoroutinefunction(read)


def _size_bytes(file: Any) -> int:  # noqa: ANN401 - see stream_of
    """Return the size of a regular file on disk, and 0 for any other."""
    # Other objects may do more for ``fileno``. A ``SpooledTemporaryFile`` writes itself to disk.
    if isinstance(getattr(file, "raw", file), io.FileIO):
        status = os.fstat(file.fileno())
        return status.st_size if stat.S_ISREG(status.st_mode) else 0
    return 0


@contextmanager
def _reporting_failure() -> Iterator[None]:
    """Raise each error of the source as NotDone. An OSError would look like a lost connection."""
    try:
        yield
    except _WrongItem as error:
        raise InvalidRequest(f"{error}. Nothing is pinned.") from None
    except Exception as error:
        reason = f"{type(error).__name__}: {error}"
        raise NotDone(f"cannot read the content ({reason:.300}). Nothing is pinned.") from error
