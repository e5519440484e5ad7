"""Tells searches whether the indexes of the current database are complete."""

import math
from copy import copy

import trio

from node.pinset import limits
from raft_over_libp2p.errors import ProposalRefused, StorageError


class IndexesUnfinished(ProposalRefused):
    """The search was refused, because this peer is still building its indexes. The caller may retry."""


class Completion:
    """The state of the indexes. They are complete until :meth:`begin` is called."""

    def __init__(self) -> None:
        self.is_complete = True
        self.error: StorageError | None = None
        """Why the build makes no progress, for example a full disk."""
        self._changed = trio.Event()
        self._scans_wait_until = math.inf

    def begin(self) -> None:
        """Record that the indexes are unfinished, and that their build can go on."""
        self._set(is_complete=False)

    def fail(self, error: StorageError) -> None:
        """Record that the build has stopped."""
        self._scans_wait_until = -math.inf
        self._set(is_complete=False, error=error)

    def end(self) -> None:
        """Record that the indexes are complete."""
        self._scans_wait_until = math.inf
        self._set(is_complete=True)

    def defers_scans(self) -> bool:
        """See ``PinIndex.defers_scans``. A retry or a newer snapshot does not prolong the wait."""
        if self.is_complete:
            return False
        now = trio.current_time()
        self._scans_wait_until = min(self._scans_wait_until, now + limits.MAX_SCAN_DELAY_S)
        return now < self._scans_wait_until

    def _set(self, *, is_complete: bool, error: StorageError | None = None) -> None:
        self.is_complete, self.error = is_complete, error and copy(error)  # without its frames
        self._changed.set()
        self._changed = trio.Event()

    def check(self) -> None:
        """Raise ``IndexesUnfinished`` unless the indexes are complete."""
        if not self.is_complete:
            reason = f"cannot finish its search indexes: {self.error}"
            raise IndexesUnfinished(
                f"this peer {reason if self.error else 'is still building its search indexes'}. "
                "Until they are complete, search at another peer, or ask for a pin by its CID"
            )

    async def wait(self) -> None:
        """Return when the indexes are complete. No other task runs between that and the return.

        Raises:
            IndexesUnfinished: the build has stopped, so the wait might never end.

        """
        while not self.is_complete:
            if self.error:
                self.check()
            await self._changed.wait()
