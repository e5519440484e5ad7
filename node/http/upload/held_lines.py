"""Buffers a list that an upload produces, on disk if needed.

An upload can have millions of files or blocks.
"""

import json
import os
import tempfile
from collections.abc import AsyncGenerator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO, Final

import trio

from node.http.errors import APIError
from raft_over_libp2p.threads import run_in_thread

MAX_MEMORY_BYTES: Final = 256 * 1024
"""Maximum size of the lines kept in memory. Further lines go to a temporary file."""
MAX_HELD_BYTES: Final = 4 * 1024**3
"""Maximum total size of one list. A line takes about 100 bytes plus the path of its file."""


class HeldLines[T]:
    """A list of JSON values. Add all of them first. Then any number of tasks may read the list."""

    def __init__(self, folder: Path) -> None:
        """Create an empty list. Its temporary file will be in ``folder``, and has no name."""
        self._folder = folder
        self._newest = bytearray()
        self._file: IO[bytes] | None = None
        self._written_bytes = 0

    async def add(self, line: T) -> None:
        """Append a line, or raise ``APIError`` if there is no room for it."""
        self._newest += json.dumps(line).encode() + b"\n"
        if len(self._newest) < MAX_MEMORY_BYTES:
            return
        if self._written_bytes + len(self._newest) > MAX_HELD_BYTES:
            raise APIError(
                413, f"the list of files or blocks is longer than {MAX_HELD_BYTES} bytes"
            )
        try:
            await run_in_thread(self._write)
        except OSError as error:
            raise APIError(
                507, f"cannot write the list of files or blocks to {self._folder}: {error}"
            ) from error

    def _write(self) -> None:
        self._file = self._file or tempfile.TemporaryFile(prefix="scratch-", dir=self._folder)  # noqa: SIM115 - see aclose
        self._written_bytes += self._file.write(self._newest)
        self._file.flush()
        self._newest.clear()

    async def pages(self) -> AsyncGenerator[list[T]]:
        """Yield all lines in their order, in lists that are not empty."""
        rest = b""
        if self._file is not None:
            for start in range(0, self._written_bytes, MAX_MEMORY_BYTES):
                read = partial(os.pread, self._file.fileno(), MAX_MEMORY_BYTES, start)
                *lines, rest = (rest + await run_in_thread(read)).split(b"\n")
                if lines:
                    yield list(map(json.loads, lines))
        if self._newest:
            yield list(map(json.loads, self._newest.splitlines()))

    async def aclose(self) -> None:
        """Remove the temporary file."""
        if self._file is not None:
            # After a failed write, close() flushes the buffer and fails again.
            with trio.CancelScope(shield=True), suppress(OSError):
                await run_in_thread(self._file.close)
