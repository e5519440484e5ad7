"""Notices when the IPFS daemon refuses a write for lack of space, whichever command has caused it.

On a full disk, ``repo/stat`` still shows free space. Kubo also reports the refusal of a block that it has
fetched. Only ``refs`` hides that cause, and the pin that follows shows it.
"""

from collections.abc import AsyncIterable, AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, Final

from node.errors import Cause, IPFSError
from node.ipfs.http_client import Exchange, HTTPClient, Query
from node.kubo.health import Health
from node.rpc.causes import causes_in
from node.rpc.iteration import closing
from node.work.notice import Notice

PROBE_BYTES: Final = 4_000_000
"""A full disk counts as free again when it has taken this many new bytes."""
DISK_IS_FULL: Final = "the IPFS disk is full"
"""The start of the error of each refused command."""
_WRITES: Final = frozenset({"add", "block/put", "dag/import", "dag/put", "pin/add", "pin/update"})


class DiskWatch:
    """Reports what the commands show about the disk of one daemon or store. It keeps no state."""

    def __init__(self, health: Health) -> None:
        self._health = health
        self.refused = Notice[[]]()
        """Sent when the disk has refused a write for lack of space."""
        self.written = Notice[[]]()
        """Sent after each command that may have stored blocks."""
        self.collected = Notice[[]]()
        """Sent after each garbage collection, also one that has failed."""
        self.measured = Notice[[int, int]]()
        """Sent with the size and the limit in each answer of ``repo/stat``."""

    def note_error(self, error: str, request: str = "") -> bool:
        """Note the ``error`` of a command, and tell whether it is a refusal for lack of space."""
        causes = causes_in(error)
        # An error may quote its request, so a path with the right words could make this member full.
        if Cause.NO_SPACE not in causes or causes_in(request, Cause.NO_SPACE):
            return False
        self._health.needs_restart |= Cause.JOURNAL_FAILED in causes
        self.refused.send()
        return True

    @contextmanager
    def watching(self, command: str, query: Query) -> Iterator[None]:
        """Note the outcome of the ``command`` that the block runs."""
        try:
            yield
        except IPFSError as error:
            if self.note_error(str(error), str(query)):
                # If a managed Kubo has exited on a full disk, the error quotes its log, and has no cause yet.
                error.causes |= Cause.NO_SPACE
                if DISK_IS_FULL not in str(error):
                    error.args = (f"{DISK_IS_FULL}: {error}",)
            raise
        else:
            if command in {"pin/add", "pin/rm"}:  # A proxy may have hidden the restart.
                self._health.needs_restart = False
        finally:
            if command == "repo/gc":
                self.collected.send()
            elif command in _WRITES:
                self.written.send()


class WatchedClient:
    """Has the methods of ``HTTPClient``, and shows ``DiskWatch`` each command that can store a block."""

    def __init__(self, http: HTTPClient, disk: DiskWatch) -> None:
        self._http = http
        self._disk = disk
        # These only read.
        self.apart, self.post_each, self.read_each = http.apart, http.post_each, http.read_each

    @asynccontextmanager
    async def post(
        self,
        command: str,
        query: Query,
        *,
        timeout_s: float,
        body: bytes = b"",
        content_type: str = "",
    ) -> AsyncIterator[Exchange]:
        """See ``HTTPClient.post``. An error that the block raises about an answer counts, too."""
        with self._disk.watching(command, query):
            async with self._http.post(
                command, query, timeout_s=timeout_s, body=body, content_type=content_type
            ) as exchange:
                yield exchange

    async def read(
        self, command: str, query: Query, *, timeout_s: float, keep_bytes: int | None = None
    ) -> bytes:
        """See ``HTTPClient.read``."""
        with self._disk.watching(command, query):
            return await self._http.read(command, query, timeout_s=timeout_s, keep_bytes=keep_bytes)

    async def upload(
        self,
        command: str,
        query: Query,
        body: AsyncIterable[bytes],
        content_type: str,
        *,
        timeout_s: float,
    ) -> AsyncIterator[dict[str, Any]]:
        """See ``HTTPClient.upload``."""
        answers = self._http.upload(command, query, body, content_type, timeout_s=timeout_s)
        with self._disk.watching(command, query):
            async with closing(answers):
                async for answer in answers:
                    yield answer
