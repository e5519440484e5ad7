"""Watches the data folder of a running server, and saves its files if they are lost (``storage.rescue``)."""

import logging
import math
import time
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.errors import REJOIN_ADVICE, FilesLost, StorageError
from raft_over_libp2p.raft.disk_writer import DiskWriter
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.raft.worker import Worker
from raft_over_libp2p.storage.data_folder import DataFolder, rescued_advice
from raft_over_libp2p.storage.interface import Stores
from raft_over_libp2p.storage.rescue import Loss, check_files, find_loss, rescue

_log = logging.getLogger(__name__)
_SETTLE_S: Final = 0.5
"""A program that deletes the folder needs a moment. Until it is done, it would delete the copies, too."""
_IS_WHOLE: Final = "It has written them again, and can start on them"

type CurrentState = Callable[[], tuple[SnapshotMeta, Iterable[bytes]] | None]
"""Returns a snapshot of the state machine, or None if that has no state of the log."""


class FileWatch:
    """Does nothing for other stores than a ``DataFolder``."""

    def __init__(self, stores: Stores, writer: DiskWriter, worker: Worker) -> None:
        self._folder = stores if isinstance(stores, DataFolder) else None
        self._writer = writer
        self._worker = worker
        self._extras: dict[str, bytes] = {}
        self.check_at = trio.current_time() + limits.CHECK_FILES_S if self._folder else math.inf

    def check(self, now: float) -> None:
        """Have the writer check the files, because only it knows which ones the log has."""
        if self._folder:
            self.check_at = now + limits.CHECK_FILES_S
            self._writer.check(partial(check_files, self._folder, self._extras))

    async def close(self, state: CurrentState, *, has_failed: bool) -> None:
        """Close the writer, and then save the files that are lost.

        Raises:
            FilesLost: files were lost, and the server ``has_failed`` or its next start needs the operator.

        """
        folder, loss = self._folder, await self._worker.run(self._close_writer)
        if folder is None or loss is None:
            return
        await trio.sleep(_SETTLE_S)
        outcome, is_whole = "", False
        try:
            loss = await self._worker.run(partial(find_loss, folder)) or loss
            if loss is Loss.OVERWRITTEN:
                # The vote names the newest batch, so a start refuses a log that lacks it.
                await self._worker.run(folder.stable.rewrite)
            else:
                target = await self._worker.run(partial(rescue, folder, loss, self._extras))
                is_whole = target == folder.path
                outcome = _IS_WHOLE if is_whole else rescued_advice(folder.path)
        except StorageError as error:
            _log.warning("the files of %s cannot be saved: %s", folder.path, error)
        if not outcome and loss is Loss.DISPLACED:
            outcome = "Put them back"
        elif not outcome:
            outcome = f"{await self._keep_state(folder, state)} {REJOIN_ADVICE}"
        verb = "moved, replaced or unmounted" if loss is Loss.DISPLACED else loss.name.lower()
        text = f"files of {folder.path} were {verb} under the running server. {outcome}"
        if has_failed or not is_whole:
            raise FilesLost(text)
        _log.warning("%s", text)

    async def _keep_state(self, folder: DataFolder, state: CurrentState) -> str:
        """Write a snapshot, because the log is lost. Return a sentence with the outcome."""
        try:
            if (current := state()) is None:
                return "It has no state to save."
            unix_ms = time.time_ns() // 1_000_000
            with folder.snapshots.without_reserve():
                write = partial(write_snapshot, folder.snapshots, *current, unix_ms)
                info = await self._worker.run(write)
        except (StorageError, ValueError) as error:
            return f"It could not save its state ({error})."
        return f"It has saved its state as {folder.snapshots.path}/{info.snapshot_id}."

    def _close_writer(self) -> Loss | None:
        self._writer.close()
        return find_loss(self._folder) if self._folder else None
