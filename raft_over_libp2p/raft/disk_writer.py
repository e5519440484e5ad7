"""Make the core's writes durable: the term and the vote, and changes of the log.

Writes that arrive during an fsync form the next group. A group takes one fsync of the log, and one more if
it contains a new term or vote.
"""

import queue
import threading
from collections.abc import Callable, Sequence
from typing import Final

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.ready import HardState, Write
from raft_over_libp2p.errors import DiskFull, DurabilityLost, StorageError, TooManyOpenFiles
from raft_over_libp2p.storage.interface import LogStore, StableStore
from raft_over_libp2p.types import LogEntry, WriteID

PROBE: Final = WriteID(0)
"""Reported as persisted after a successful :meth:`DiskWriter.probe`."""
SNAPSHOT_IS_GONE: Final = WriteID(-1)
"""Reported as persisted if the function of :meth:`DiskWriter.check` returns False."""
_WAKE: Final = (-1, None)
"""Ends the thread's wait for the queue, and writes nothing, because its generation has ended."""


def merge_writes(writes: Sequence[Write]) -> Write:
    """Merge ``writes``, at least one, into one write with the same effect.

    The newest hard state is written first. This is safe because ``Persisted`` is reported only for
    the last write, so nothing relies on an earlier one alone. A reset replaces all earlier changes
    of the log, and ``remove_prefix`` comes last.
    """
    if len(writes) == 1:
        return writes[0]
    hard_state: HardState | None = None
    reset_to = truncate_from = remove_prefix = None
    append: list[LogEntry] = []
    for write in writes:
        hard_state = write.hard_state or hard_state
        if write.reset_to is not None:
            reset_to, truncate_from, remove_prefix = write.reset_to, None, None
            append = []
        if write.truncate_from is not None:
            # Skip entries that an earlier write of this group appended.
            while append and append[-1].index >= write.truncate_from:
                append.pop()
            if not append and (truncate_from is None or write.truncate_from < truncate_from):
                truncate_from = write.truncate_from
        append.extend(write.append)
        remove_prefix = write.remove_prefix or remove_prefix
    return Write(
        id=writes[-1].id,
        hard_state=hard_state,
        truncate_from=truncate_from,
        append=tuple(append),
        reset_to=reset_to,
        remove_prefix=remove_prefix,
    )


class DiskWriter:
    """Writes in the driver's thread, at the end of each turn.

    This is for disks whose fsync takes less time than the switch to another thread, and for tests
    with a fake clock.

    It reports to ``persisted`` and ``failed`` on the trio thread. After a failure it writes nothing
    until the driver calls :meth:`next_generation`. The core limits the size of the queue: a leader
    to ``MAX_UNCOMMITTED_BYTES``, a follower to the requests without a response.
    """

    def __init__(
        self,
        log: LogStore,
        stable: StableStore,
        *,
        persisted: Callable[[WriteID], None],
        failed: Callable[[StorageError], None],
    ) -> None:
        self._log = log
        self._stable = stable
        self._persisted = persisted
        self._failed = failed
        self._queue: queue.SimpleQueue[tuple[int, Write | None]] = queue.SimpleQueue()
        """Writes, and None for each probe, with the generation that they belong to."""
        self._generation = 0
        """Grows whenever the driver replaces the core, for example after a full disk."""
        self._ended_generation = -1
        """Queued writes are discarded if their generation is this one or an earlier one."""
        self._is_writing = threading.Lock()
        self._check: Callable[[], bool] | None = None

    def start(self) -> None:
        """Start the thread, if there is one."""

    def submit(self, write: Write) -> None:
        """Queue ``write`` without blocking."""
        self._queue.put((self._generation, write))

    def probe(self) -> None:
        """Check whether a full disk has space again, and report ``PROBE`` if it has."""
        if self._queue.empty():  # Probes must not pile up behind a write that hangs.
            self._queue.put((self._generation, None))

    def check(self, has_snapshot: Callable[[], bool]) -> None:
        """Call ``has_snapshot`` between two writes. Its error counts as that of a write."""
        if self._check is None:
            self._check = has_snapshot
            self._queue.put(_WAKE)

    def flush(self) -> None:
        """Start writing. Called at the end of each turn of the driver."""
        self._write_group([])

    def next_generation(self) -> None:
        """Discard the queued writes, and resume after a failure.

        Blocks until the current write has ended: nothing submitted before is written afterwards.
        """
        self._ended_generation = self._generation
        with self._is_writing:
            self._generation += 1

    def close(self) -> None:
        """Write everything that is queued, then stop. Blocks until then."""
        self.flush()

    def _write_group(self, group: list[tuple[int, Write | None]]) -> None:
        """Make ``group`` and everything that is queued durable, with one fsync."""
        while not self._queue.empty():
            group.append(self._queue.get())
        with self._is_writing:
            current = [write for generation, write in group if generation > self._ended_generation]
            writes = [write for write in current if write is not None]
            try:
                if writes:
                    self._report(self._generation, self._write(merge_writes(writes)))
                if len(writes) < len(current) and self._has_space():
                    self._report(self._generation, PROBE)
                if check := self._check:
                    self._check = None
                    if not check():
                        self._report(self._generation, SNAPSHOT_IS_GONE)
            except StorageError as error:
                self._ended_generation = self._generation
                self._report(self._generation, error)

    def _write(self, write: Write) -> WriteID:
        if write.hard_state is not None:
            self._stable.save(write.hard_state)
        if write.reset_to is not None:
            self._log.reset(write.reset_to)
        if write.append or write.truncate_from is not None:
            self._log.write(write.truncate_from, write.append)
        if write.remove_prefix is not None:
            self._log.remove_prefix(write.remove_prefix)
        return write.id

    def _has_space(self) -> bool:
        try:
            self._log.check_space()
        except DiskFull, TooManyOpenFiles:
            return False  # not a new failure
        return True

    def _report(self, generation: int, outcome: WriteID | StorageError) -> None:
        """Report ``outcome``. Only errors that stop the server matter after their generation."""
        is_current = generation == self._generation
        if not isinstance(outcome, StorageError):
            if is_current:
                self._persisted(outcome)
        elif is_current or not isinstance(outcome, DiskFull):
            self._failed(outcome)


class DiskWriterThread(DiskWriter):
    """Writes in a thread of its own, so that a slow or hung disk does not stop the driver.

    A fast disk takes less time than the report through trio's event loop. So :meth:`flush` blocks for
    up to ``MAX_DISK_WAIT_S``. If that was in vain, it does not wait for the next writes.
    """

    def start(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        self._outcomes: queue.SimpleQueue[tuple[int, WriteID | StorageError]] = queue.SimpleQueue()
        self._is_closing = self._is_waiting = self._has_new = False
        self._waits_to_skip = 0
        self._thread = threading.Thread(target=self._run, name="raft-log", daemon=True)
        self._thread.start()

    def submit(self, write: Write) -> None:
        self._has_new = True
        super().submit(write)

    def flush(self) -> None:
        if not self._has_new:
            return
        self._has_new = False
        if self._waits_to_skip:
            self._waits_to_skip -= 1
            return
        self._is_waiting = True
        try:
            super()._report(*self._outcomes.get(timeout=limits.MAX_DISK_WAIT_S))
        except queue.Empty:
            self._waits_to_skip = limits.DISK_WAITS_SKIPPED
        finally:
            self._is_waiting = False
        # While ``_is_waiting`` was set, the thread queued its outcomes without waking the event loop.
        self._report_outcomes()

    def close(self) -> None:
        self._is_closing = True
        self._queue.put(_WAKE)
        self._thread.join()

    def _run(self) -> None:
        try:
            while not self._is_closing:
                self._write_group([self._queue.get()])
            self._write_group([])
        except BaseException as error:  # noqa: BLE001 - the driver must notice that the thread ended
            failure = DurabilityLost(f"writing the log failed: {error!r}")
            failure.__cause__ = error
            self._report(self._generation, failure)

    def _report(self, generation: int, outcome: WriteID | StorageError) -> None:
        self._outcomes.put((generation, outcome))
        if not self._is_waiting:
            self._token.run_sync_soon(self._report_outcomes)

    def _report_outcomes(self) -> None:
        while not self._outcomes.empty():
            super()._report(*self._outcomes.get())
