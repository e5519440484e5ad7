"""Keeps the managed Kubo running, and tells why it does not run."""

import logging
import math
import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import trio

from node.config.settings import KuboConfig
from node.errors import IPFSUnavailable, NodeError
from node.kubo.durability import Durability, can_sync, open_block_files
from node.kubo.files_root import FilesRoot
from node.kubo.health import Health
from node.kubo.process import KuboProcess, check_socket, connect
from node.kubo.repository import (
    check_user,
    maintain,
    may_have_torn_blocks,
    prepare_start,
    renew_config,
    set_up,
)
from node.kubo.reserve import has_room_for_start, release_reserve
from node.kubo.synced_shards import SyncedShards
from node.work.backoff import Backoff
from node.work.task import TaskFailed
from node.work.worker import Worker
from raft_over_libp2p.threads import run_in_thread

logger = logging.getLogger(__name__)

PAUSES: Final = Backoff(1.0, 60.0)
FULL_DISK_PAUSES: Final = Backoff(1.0, 8.0)
"""The pauses between Kubo's starts on a full disk, and between the trial writes after a failed sync. They
stay short, so that Kubo returns soon after its disk works again."""
STABLE_S: Final = 30.0
"""After Kubo has been ready for this time, the pause before its next restart is the shortest again."""
SILENCE_S: Final = 600.0
"""A Kubo that has not answered for this time is restarted. Its start may count blocks for five minutes."""
FIRST_START_S: Final = 30.0
"""The peer waits this long for Kubo's first start, and then starts without it."""
SHORT_SEARCH_S: Final = 1.0
"""If the search for torn block files takes longer, the peer starts without Kubo, so that it can vote."""
_NO_SPACE: Final = re.compile("(?i)no space left on device|quota exceeded")
_CHECK_S: Final = 2.0
_DOWNLOAD_PAUSES: Final = Backoff(60.0, 6 * 3600.0)
_MAX_ERROR_CHARS: Final = 600


class ManagedKubo:
    """The supervisor of one Kubo. Create it with :meth:`open`."""

    @classmethod
    @asynccontextmanager
    async def open(cls, config: KuboConfig) -> AsyncIterator[ManagedKubo]:
        """Run Kubo until the block ends. The block begins when Kubo is ready, or has failed once."""
        check_user(config)
        check_socket(config)
        kubo = cls(config)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(kubo.task.run)
                nursery.start_soon(kubo.durability.run)
                with kubo._first_start:
                    await kubo._has_tried.wait()
                yield kubo
                nursery.cancel_scope.cancel()
        finally:
            await kubo._stop()

    def __init__(self, config: KuboConfig) -> None:
        self.config = config
        self.task = Worker("managed-kubo", self._step, errors=(), interval_s=0, retry=PAUSES)
        self.is_ready = False
        self.last_error = ""
        """Why Kubo has last ended, failed to start, or needed a repair."""
        self.last_error_at: float | None = None
        self.health = Health()
        self.durability = Durability()
        self._files_root = FilesRoot(config, self.durability)
        self._shards = SyncedShards(config.repository, self.durability.sync)
        self._process: KuboProcess | None = None
        self._first_start = trio.move_on_at(trio.current_time() + FIRST_START_S)
        self._is_searching = False
        self._has_tried = trio.Event()
        self._answered_at = 0.0
        self._released_bytes = 0
        self._probe_pauses, self._probe_at = iter(FULL_DISK_PAUSES), -math.inf
        self._download_pauses, self._download_at = iter(_DOWNLOAD_PAUSES), -math.inf
        self._download_error = ""
        """Why the last download has failed. ``last_error`` may name a later fault, which may be over."""

    async def connect(self) -> trio.SocketStream:
        """Open a connection to Kubo's API. Raises ``IPFSUnavailable`` with the cause."""
        if not self.is_ready:
            state = f"is down: {self.last_error}" if self.last_error else "is still starting"
            if self._is_searching:
                state = "starts when this peer has looked for torn block files"
            raise IPFSUnavailable(f"the managed Kubo {state}")
        try:
            return await connect(self.config.socket)
        except OSError as error:
            raise IPFSUnavailable(f"the managed Kubo does not answer: {error}") from error

    async def _step(self) -> None:
        """Start Kubo unless it runs. Return when it has been ready for ``STABLE_S``."""
        try:
            if self._process is None:
                self._process = await self._start()
                self._answered_at = trio.current_time()
                self.health.needs_restart = False
                self.health.started.send()
            error = await self._watch(self._process)
        except (NodeError, OSError) as failure:
            error = str(failure)
        self._files_root.note_end(error)
        if error := reportable(error):
            if error != self.last_error or not self.task.consecutive_failures:
                logger.warning("the managed Kubo is down, and will be restarted: %s", error)
            self.last_error, self.last_error_at = error, trio.current_time()
            await self._stop()
            self._has_tried.set()
            self.task.retry = FULL_DISK_PAUSES if _NO_SPACE.search(error) else PAUSES
            raise TaskFailed(error)

    async def _start(self) -> KuboProcess:
        download_at = self._download_at
        try:
            program = await run_in_thread(set_up, self.config, self._allow_download)
        except NodeError as error:
            if self._download_at != download_at:  # This call has begun a download.
                self._download_error = str(error)
            raise
        self._released_bytes += await run_in_thread(release_reserve, self.config.repository)
        self._note_repair(await run_in_thread(renew_config, program, self.config))
        await self._open_blocks()
        await run_in_thread(prepare_start, self.config)
        self._note_repair(await run_in_thread(self._files_root.restore, program))
        return await KuboProcess.start(program, self.config)

    def _note_repair(self, message: str) -> None:
        if message := reportable(message):
            logger.warning("%s", message)
            self.last_error, self.last_error_at = message, trio.current_time()

    async def _open_blocks(self) -> None:
        repository, deadline = self.config.repository, self._first_start.deadline
        self._is_searching = await run_in_thread(may_have_torn_blocks, repository)
        if self._is_searching:
            self._first_start.deadline = min(deadline, trio.current_time() + SHORT_SEARCH_S)
        try:
            opening = partial(open_block_files, repository, has_failed=self.durability.has_failed)
            self.durability.begin(await run_in_thread(opening))
        finally:
            self._is_searching, self._first_start.deadline = False, deadline

    def _allow_download(self, announcement: str) -> None:
        """Repeat a failed download more rarely than a start, because it may fail at its very end."""
        if time.monotonic() < self._download_at:
            raise NodeError(
                self._download_error or "its program is gone, and will be downloaded again"
            )
        self._download_at = time.monotonic() + next(self._download_pauses)
        self._download_error = ""
        logger.warning("%s", announcement)

    async def _watch(self, process: KuboProcess) -> str:
        """Return why ``process`` must be replaced, or "" after it has been ready for ``STABLE_S``."""
        stable_at = math.inf
        while (now := trio.current_time()) < stable_at:
            if process.is_ready and stable_at == math.inf:
                stable_at = now + STABLE_S
                await run_in_thread(maintain, self.config, self._released_bytes)
                self.is_ready, self._released_bytes = True, 0
                self._has_tried.set()
            if self.is_ready and not self.health.error:
                self._answered_at = now
            if now - self._answered_at >= SILENCE_S:
                return f"it did not answer for {SILENCE_S:g} s"
            if reason := await self._why_restart():
                self.health.planned_stops += 1
                return reason
            # A Kubo that syncs by itself needs neither record, and would write its root for each request.
            if self.is_ready and self.durability.peer_syncs:
                await self._files_root.remember()
                await self._shards.remember(self.durability.sync_count)
            with trio.move_on_after(_CHECK_S):
                if end := await process.read():
                    return end
        return ""

    async def _why_restart(self) -> str:
        """Return why the running Kubo needs a restart, if it could start again."""
        repository, error = self.config.repository, self.durability.error
        if error and trio.current_time() < self._probe_at:
            return ""
        if error and not await run_in_thread(can_sync, repository):
            self._probe_at = trio.current_time() + next(self._probe_pauses)
            return ""
        if (error or self.health.needs_restart) and await run_in_thread(
            has_room_for_start, repository
        ):
            return error or "it refused all pins after its disk was full"
        return ""

    async def _stop(self) -> None:
        process, self._process, self.is_ready = self._process, None, False
        if process is not None:
            await process.stop()
        await self.durability.end()


def reportable(text: str) -> str:
    """Shorten ``text`` and make it valid UTF-8, because members reject any other text in a report."""
    return text[:_MAX_ERROR_CHARS].encode(errors="replace").decode()
