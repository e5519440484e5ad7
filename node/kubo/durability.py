"""Makes the blocks of the managed Kubo durable, many in one sync. Kubo would sync twice for each block.

A power failure can lose or tear each block that no finished sync covers. Invariants:

1. Kubo leaves its syncs to the peer only while the mark ``block_files.MARK_NAME`` is on the disk. The mark
   is removed only after Kubo has ended, and all its blocks are synced.
2. If a start finds the mark, ``torn_blocks`` runs before Kubo does. Neither runs while the disk of the blocks
   is not mounted.
3. Kubo then replaces no block file, because ``WriteThrough`` is off. So a durable block stays durable.
4. A pin or a verification ends only after :meth:`Durability.covering`, when each block that it has read is
   durable. Kubo records a pin before that, so ``node.tracker.ownership.verdicts`` guards the gap.
5. A sync after a failed one can succeed although data is lost. So a failure ends all syncs of this run of
   Kubo, and leaves the mark. From its next start, Kubo syncs by itself until the peer restarts. A bad disk
   then fails single writes, while each failure of the peer's syncs would cost a restart of Kubo.
6. New blocks are synced without a request, too. One large flush at the end of an upload would delay the
   syncs of Raft's log. For the same reason, the peer's own writes wait for a disk that falls behind.
"""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.config.folder_access import explain
from node.errors import IPFSUnavailable
from node.kubo.block_files import (
    MARK_NAME,
    BlockFiles,
    check_mounted,
    has_trusted_syncfs,
    sync_file_system,
)
from node.kubo.reserve import write_as_for_start
from node.kubo.torn_blocks import remove_torn_blocks
from raft_over_libp2p.limits import MIB
from raft_over_libp2p.threads import run_in_thread

logger = logging.getLogger(__name__)

PACE_BYTES: Final = 32 * MIB
"""The peer hands Kubo at most two portions of this size that are not synced yet."""
_REST_S: Final = 0.25
"""The pause between two syncs while blocks keep arriving, unless a pin or a verification waits."""


def open_block_files(repository: Path, *, has_failed: bool = False) -> BlockFiles | None:
    """Prepare the blocks for a start of Kubo. Return None if Kubo must sync them itself.

    ``has_failed`` tells that an earlier sync has failed. This blocks, and raises ``OSError``. No Kubo may use
    the repository meanwhile.
    """
    _search_if_marked(repository)
    if not has_failed and has_trusted_syncfs(repository / "blocks"):
        try:
            return BlockFiles(repository)
        except OSError as error:
            logger.warning(
                "uploads are slow, because Kubo syncs each block: this peer cannot watch %s: %s. "
                "Check that disk, and fs.inotify.max_user_watches and max_user_instances",
                repository,
                explain(error),
            )
    _sync_and_unmark(repository)
    return None


def settle_blocks(repository: Path) -> None:
    """Leave only whole and durable blocks, for a Kubo that will sync by itself.

    This blocks, and raises ``OSError``. No Kubo may use the repository meanwhile.
    """
    _search_if_marked(repository)
    _sync_and_unmark(repository)


def _search_if_marked(repository: Path) -> None:
    check_mounted(repository)
    if (repository / MARK_NAME).exists():
        remove_torn_blocks(repository)


def _sync_and_unmark(repository: Path) -> None:
    if (mark := repository / MARK_NAME).exists():
        sync_file_system(repository / "blocks")
        mark.unlink()


def can_sync(repository: Path) -> bool:
    """Tell whether the disks work again. If not, a restart of Kubo would only end its reads. This blocks."""
    try:
        sync_file_system(repository / "blocks")  # It may be a link to another disk.
        sync_file_system(repository)
        write_as_for_start(repository)
    except OSError:
        return False
    return True


class Durability:
    """The syncs of one managed Kubo. Its supervisor runs :meth:`run`, and tells when Kubo starts and ends."""

    def __init__(self) -> None:
        self.error = ""
        """Why a sync has failed. Kubo must then be started again."""
        self.past_error = ""
        """Why a sync has failed before Kubo's present run. Kubo syncs by itself since."""
        self.sync_count = 0
        """The number of syncs that had new blocks to write. A caller compares it to notice such blocks."""
        self._files: BlockFiles | None = None
        """None while Kubo does not run, while it syncs its blocks itself, and after a failure."""
        self._recoveries = 0
        """How often Kubo was started after a failure. Each such start may have removed blocks."""
        self._handed_bytes = 0
        self._last_portion: trio.Event | None = None
        self._is_requested = False
        self._lock = trio.Lock()
        self._running: trio.Event | None = None
        self._next = trio.Event()
        """Each event is set at the end of its sync."""
        self._pause = trio.CancelScope()

    @property
    def peer_syncs(self) -> bool:
        """Whether this peer syncs the blocks of a running Kubo."""
        return self._files is not None

    @property
    def has_failed(self) -> bool:
        """Whether a sync has failed since this peer has started."""
        return bool(self.error or self.past_error)

    def begin(self, files: BlockFiles | None) -> None:
        """Take over the result of :func:`open_block_files`, before Kubo starts."""
        self._recoveries += bool(self.error)
        self.past_error = self.error or self.past_error
        self._files, self.error = files, ""
        self._pause.cancel()

    async def end(self) -> None:
        """Sync the last blocks of a Kubo that has ended, even if the caller is cancelled."""
        with trio.CancelScope(shield=True):
            await self._sync_once(is_last=True)

    @asynccontextmanager
    async def covering(self) -> AsyncIterator[None]:
        """After the body, wait until the blocks that it has read or written are durable.

        Raises:
            IPFSUnavailable: a sync has failed, so they may be lost.

        """
        recoveries = self._recoveries
        yield
        if (synced := self._request()) is not None:
            await synced.wait()
        if self.error or recoveries != self._recoveries:
            raise self._refusal()

    def _refusal(self) -> IPFSUnavailable:
        reason = self.error or self.past_error
        return IPFSUnavailable(f"the managed Kubo stores nothing until it is restarted: {reason}")

    async def sync(self) -> None:
        """Wait until all blocks that Kubo has written are durable. Raises as :meth:`covering`."""
        async with self.covering():
            pass

    async def pace(self, size_bytes: int) -> None:
        """Wait for the disk, if necessary, before the caller gives Kubo ``size_bytes`` more to store.

        Kubo may receive one portion of ``PACE_BYTES`` while the portion before it is synced.

        Raises:
            IPFSUnavailable: a sync has failed. The sender can then choose another holder in time.

        """
        if self.error:
            raise self._refusal()
        self._handed_bytes += size_bytes
        if self._handed_bytes >= PACE_BYTES:
            synced, self._last_portion = self._last_portion, self._request()
            if synced is not None:
                await synced.wait()
            self._handed_bytes = 0

    def _request(self) -> trio.Event | None:
        """Return an event that is set when all blocks so far are synced, or None if they are already."""
        if not (self._files and self._files.has_new):
            return self._running
        self._is_requested = True
        self._pause.cancel()
        return self._next

    async def run(self) -> None:
        """Sync new blocks until cancelled.

        The first block after a quiet time is synced at once. The sync of a small upload then overlaps with
        Kubo's own syncs for the pin.
        """
        while True:
            await trio.lowlevel.checkpoint_if_cancelled()
            if not self._is_requested:
                with trio.CancelScope() as self._pause:
                    if self._files is None:
                        await trio.sleep_forever()
                    else:
                        await trio.sleep(_REST_S if self._files.has_new else 0)
                        await self._files.wait_for_new()
            # A cancelled sync would drop the list of the files that it has taken.
            with trio.CancelScope(shield=True):
                await self._sync_once(is_last=False)

    async def _sync_once(self, *, is_last: bool) -> None:
        async with self._lock:
            files = self._files
            ended = self._running = self._next
            self._next, self._is_requested = trio.Event(), False
            try:
                if files and files.has_new:
                    await run_in_thread(files.sync)
                    self.sync_count += 1
            except OSError as error:
                self.error = f"its blocks cannot be synced: {explain(error)}"
                logger.warning("the managed Kubo takes no more pins: %s", self.error)
            self._running = None
            ended.set()
            if files and (is_last or self.error):
                self._files = None
                self._pause.cancel()  # The task must not wait for a closed descriptor.
                await run_in_thread(partial(files.close, is_synced=not self.error))
