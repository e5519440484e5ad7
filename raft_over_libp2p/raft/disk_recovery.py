"""Why the driver makes no turns, and how it recovers from a full disk (mixed-cluster rule 9).

A core may have sent an entry that it could not write. It must never write another entry at that index
in the same term. So after a full disk the driver drops the core, and leadership with it, and starts a new
core from what is durable. The new core takes no entries until a probe finds space on the disk.

Invariants
----------
- The driver is blocked, and does nothing that a core asks for, while ``error``, ``held`` or
  ``drop_reason`` is set.
- Any other storage error than ``DiskFull`` stops the server. A later ``DiskFull`` never hides it.
- At most one output is held, because a blocked driver takes no further one. It is dropped with its core.
- The disk counts as full from ``begin`` until a probe succeeds, which is after the new core has started.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from raft_over_libp2p.core.events import SpaceFreed
from raft_over_libp2p.core.interfaces import InitialState
from raft_over_libp2p.core.ready import Ready
from raft_over_libp2p.errors import DiskFull, StorageError
from raft_over_libp2p.raft.disk_writer import DiskWriter
from raft_over_libp2p.raft.inbox import Inbox
from raft_over_libp2p.raft.worker import Worker

DISK_IS_FULL: Final = "the disk of this server is full"
PROBE_INTERVAL_S: Final = 1.0
"""How often to try whether a full disk takes writes again."""


class DiskRecovery:
    """The state that blocks the driver. ``load`` reads the durable state, and runs in ``worker``."""

    error: StorageError | None = None
    """The failure of a write, until a new core starts. The driver handles it after the current turn."""
    held: Ready | None = None
    """The core's output, while it waits for the disk to store a contradiction or a leader's snapshot."""
    drop_reason = ""
    """Why the core is out of use: a full disk, a fork or the server's end. Empty while it is in use."""
    next_probe_at = math.inf
    has_lost_commits = False
    """Whether a dropped core knew of committed entries that are not applied yet."""

    def __init__(self, inbox: Inbox, worker: Worker, load: Callable[[], InitialState]) -> None:
        self._inbox = inbox
        self._worker = worker
        self._load = load

    def is_blocked(self) -> bool:
        return bool(self.error or self.held or self.drop_reason)

    @property
    def is_disk_full(self) -> bool:
        return self.next_probe_at < math.inf

    def note_error(self, error: StorageError) -> None:
        """Block the driver, and wake it so that it handles ``error``."""
        if self.error is None or isinstance(self.error, DiskFull):
            self.error = error
        self._inbox.wake()

    def raise_if_fatal(self) -> None:
        """Raise the error unless it is a full disk. Nothing on the disk can be trusted after it."""
        if self.error is not None and not isinstance(self.error, DiskFull):
            raise self.error

    def begin(self, *, loses_commits: bool) -> None:
        """Discard the output and the events of the dropped core. The next core must not get them."""
        self.held = None
        self.has_lost_commits |= loses_commits
        self.next_probe_at = trio.current_time() + PROBE_INTERVAL_S
        self._inbox.clear(DISK_IS_FULL)

    async def reload(self, writer: DiskWriter) -> InitialState | None:
        """Discard the queued writes, and return the durable state. Refuse requests meanwhile.

        A full disk may even lack the space to reset the log after a new snapshot. Then no core can
        start, and this returns None after a pause.
        """
        async with self._inbox.refusing_requests(DISK_IS_FULL):
            await self._worker.run(writer.next_generation)
            with suppress(DiskFull):
                return await self._worker.run(self._load)
        await trio.sleep(PROBE_INTERVAL_S)
        return None

    def resume(self) -> None:
        """Unblock the driver, which has started a new core."""
        self.error, self.drop_reason = None, ""

    def take_probe(self, now: float) -> bool:
        """Return whether a probe of the disk is due, and if so schedule the next one."""
        if is_due := self.next_probe_at <= now:
            self.next_probe_at = now + PROBE_INTERVAL_S
        return is_due

    def note_space(self) -> None:
        """End the recovery, because a probe has succeeded."""
        self.next_probe_at = math.inf
        self._inbox.deliver(SpaceFreed())
