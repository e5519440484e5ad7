"""Holds the lines of a response back until they may be sent. A folder can have millions of files."""

from __future__ import annotations

import json
import tempfile
from contextlib import suppress
from typing import IO, Final

import trio

from node.http.errors import APIError
from node.http.json_objects import JSONObject

MAX_MEMORY_BYTES: Final = 256 * 1024
"""More lines than fit in here go to a temporary file."""
MAX_HELD_BYTES: Final = 4 * 1024**3
"""All lines of one response. A line has about 100 bytes and the path of its file."""


class HeldLines:
    """A queue of lines, each with a number. Add all lines before you take any."""

    def __init__(self) -> None:
        self._newest = bytearray()
        self._file: IO[bytes] | None = None
        self._written_bytes = 0

    async def add(self, number: int, line: JSONObject) -> None:
        """Append a line, or raise ``APIError`` if there is no room for it."""
        self._newest += json.dumps([number, line]).encode() + b"\n"
        if len(self._newest) < MAX_MEMORY_BYTES:
            return
        if self._written_bytes + len(self._newest) > MAX_HELD_BYTES:
            raise APIError(413, f"the list of files is longer than {MAX_HELD_BYTES} bytes")
        try:
            await trio.to_thread.run_sync(self._write)
        except OSError as error:
            raise APIError(507, f"cannot write the list of files to TMPDIR: {error}") from error

    def _write(self) -> None:
        self._file = self._file or tempfile.TemporaryFile()  # noqa: SIM115 - see aclose
        self._file.seek(self._written_bytes)
        self._written_bytes += self._file.write(self._newest)
        self._file.seek(0)  # This flushes, too.
        self._newest.clear()

    async def take(self) -> list[tuple[int, JSONObject]]:
        """Remove and return some of the oldest lines; none at the end."""
        lines: list[bytes] = []
        if self._file is not None:
            lines = await trio.to_thread.run_sync(self._file.readlines, MAX_MEMORY_BYTES)
        if not lines:
            lines, self._newest = bytes(self._newest).splitlines(), bytearray()
        return [(number, line) for number, line in map(json.loads, lines)]

    async def aclose(self) -> None:
        """Remove the temporary file."""
        if self._file is not None:
            with trio.CancelScope(shield=True), suppress(OSError):  # It repeats a failed write.
                await trio.to_thread.run_sync(self._file.close)
