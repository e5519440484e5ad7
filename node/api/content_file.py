"""A file in the cluster as a binary file of Python. It reads ranges, and holds no connection between them.

Each request fetches one window. A window that continues another is four times as large, so a sequential
reader needs few requests, and a random reader fetches little.
"""

from __future__ import annotations

import errno
import io
import operator
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

MIN_WINDOW_BYTES: Final = 64 * 1024
MAX_WINDOW_BYTES: Final = 16 * 1024 * 1024
_GROWTH: Final = 4
_KEPT_WINDOWS: Final = 16
"""A reader may follow several places of a file in turn, such as the columns of a table."""
_KEPT_BYTES: Final = 2 * MAX_WINDOW_BYTES


class RangeFile(io.RawIOBase):
    """The raw file below the buffer that ``open_file`` returns."""

    mode = "rb"

    def __init__(self, name: str, size_bytes: int, fetch: Callable[[range], bytes]) -> None:
        """``fetch`` returns exactly the bytes at some offsets, or raises."""
        self._name = name
        self._size_bytes = size_bytes
        self._fetch = fetch
        self._position = 0
        self._windows: dict[range, bytes] = {}
        """The cached parts of the file, by their offsets. The most recently used one comes last."""

    def __repr__(self) -> str:
        # The file has no attribute "name", because some libraries would open that path on the disk.
        return f"<RangeFile {self._name!r}>"

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def close(self) -> None:
        self._windows = {}
        super().close()

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        self._check_open()
        starts = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._size_bytes}
        if whence not in starts or starts[whence] + operator.index(offset) < 0:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))  # zipfile expects this one.
        self._position = starts[whence] + offset
        return self._position

    def readall(self) -> bytes:
        self._check_open()
        rest = range(self._position, self._size_bytes)
        data = self._fetch(rest) if rest else b""
        self._position += len(data)
        return data

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        self._check_open()
        into = memoryview(buffer).cast("B")
        if not into or self._position >= self._size_bytes:
            return 0
        span, data = self._window(len(into))
        part = memoryview(data)[self._position - span.start :][: len(into)]
        into[: len(part)] = part
        self._position += len(part)
        return len(part)

    def _window(self, wanted_bytes: int) -> tuple[range, bytes]:
        """Return a window with the current position."""
        position, windows = self._position, self._windows
        span = next((span for span in windows if position in span), None)
        if span is not None:
            windows[span] = windows.pop(span)
            return span, windows[span]
        # A reader that skips a little is still sequential.
        last = next(
            (span for span in windows if 0 <= position - span.stop < MIN_WINDOW_BYTES), None
        )
        start = position - position % MIN_WINDOW_BYTES
        size_bytes = max(position - start + wanted_bytes, _GROWTH * len(last or ()))
        size_bytes = min(size_bytes + -size_bytes % MIN_WINDOW_BYTES, MAX_WINDOW_BYTES)
        span = range(start, min(start + size_bytes, self._size_bytes))
        windows[span] = self._fetch(span)
        if last is not None and len(last) > MIN_WINDOW_BYTES:
            del windows[last]
        while len(windows) > _KEPT_WINDOWS or sum(map(len, windows)) > _KEPT_BYTES:
            del windows[next(iter(windows))]
        return span, windows[span]

    def _check_open(self) -> None:
        if self.closed:
            raise ValueError("I/O operation on closed file")
