"""Lets any number of concurrent calls wait their turn, so that they do not overload the member."""

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final

import trio

from node import limits
from node.api.errors import ClusterError, Unavailable
from node.api.pin_query import PinFields
from node.api.results import PeerInfo, PinStatus, SearchPage
from node.api.upload import Upload
from node.api.usage_results import Usage
from node.embedding.local_cluster import LocalCluster
from node.http.backend import Backend
from pinstate.pin import Pin

CHANGES_AT_ONCE: Final = 256
"""Changes share their writes to the log, so many are faster than few."""
BATCHES_AT_ONCE: Final = 4
"""This many batches of ``pin_many`` and ``unpin_many`` run at once. Each has hundreds of changes."""
READS_AT_ONCE: Final = 32
UPLOADS_AT_ONCE: Final = 32


class QueuedCluster(LocalCluster):
    """Changes, batches, reads and uploads each have a queue. Watches and lists wait in none."""

    def __init__(self, backend: Backend, *, has_allocator: bool = False) -> None:
        super().__init__(backend, has_allocator=has_allocator)
        self._change_places = trio.Semaphore(CHANGES_AT_ONCE)
        self._batch_places = trio.Semaphore(BATCHES_AT_ONCE)
        self._read_places = trio.Semaphore(READS_AT_ONCE)
        self._upload_places = trio.Semaphore(UPLOADS_AT_ONCE)

    async def _pin(self, path: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        async with self._turn(self._change_places, timeout_s) as left_s:
            return await super()._pin(path, query, left_s)

    async def _adopt(self, path: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        async with self._turn(self._upload_places, timeout_s) as left_s:
            return await super()._adopt(path, query, left_s)

    async def _unpin(self, path: str, timeout_s: float, *, force: bool = False) -> Pin:
        async with self._turn(self._change_places, timeout_s) as left_s:
            return await super()._unpin(path, left_s, force=force)

    async def _unpin_name(self, path: str, name: str, timeout_s: float) -> tuple[Pin, bool]:
        async with self._turn(self._change_places, timeout_s) as left_s:
            return await super()._unpin_name(path, name, left_s)

    async def _change_group(
        self, method: str, group: Sequence[PinFields], timeout_s: float
    ) -> list[ClusterError | None]:
        async with self._turn(self._batch_places, limits.MAX_OPERATION_TIMEOUT_S):
            return await super()._change_group(method, group, timeout_s)

    async def _add(
        self, path: str, query: Mapping[str, str], body: Upload, timeout_s: float
    ) -> list[dict[str, Any]]:
        async with self._turn(self._upload_places, timeout_s) as left_s:
            return await super()._add(path, query, body, left_s)

    async def _get(self, cid: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        if query.get("consistency") != "linearizable":  # It waits for nothing.
            return await super()._get(cid, query, timeout_s)
        async with self._turn(self._read_places, timeout_s) as left_s:
            return await super()._get(cid, query, left_s)

    async def _search(self, query: Mapping[str, str], timeout_s: float) -> SearchPage:
        async with self._turn(self._read_places, timeout_s) as left_s:
            return await super()._search(query, left_s)

    async def _status(self, cid: str, timeout_s: float, *, with_size: bool = False) -> PinStatus:
        async with self._turn(self._read_places, timeout_s) as left_s:
            return await super()._status(cid, left_s, with_size=with_size)

    async def _peers(self, timeout_s: float) -> list[PeerInfo]:
        async with self._turn(self._read_places, timeout_s) as left_s:
            return await super()._peers(left_s)

    async def _usage(self, timeout_s: float) -> Usage:
        async with self._turn(self._read_places, timeout_s) as left_s:
            return await super()._usage(left_s)

    @asynccontextmanager
    async def _turn(self, places: trio.Semaphore, timeout_s: float) -> AsyncIterator[float]:
        """Hold one of ``places``, and yield what is left of ``timeout_s``."""
        try:
            places.acquire_nowait()
        except trio.WouldBlock:
            deadline = self._now() + timeout_s
            with trio.move_on_at(deadline) as waiting:
                await places.acquire()
            if waiting.cancelled_caught:
                raise Unavailable(
                    f"nothing was done: the call waited {timeout_s:g} s behind other calls of this "
                    "peer. Make fewer calls at once, or give them more time."
                ) from None
            timeout_s = self._left_s(deadline)
        try:
            yield timeout_s
        finally:
            places.release()
