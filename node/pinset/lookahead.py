"""Looks up the pins of committed entries before they are applied, so that applying reads nothing."""

from collections.abc import Sequence
from contextlib import suppress

import trio

from node.pinset import limits
from node.pinset.stored_state import StoredPinState, look_up
from raft_over_libp2p.errors import StorageError


class Lookahead:
    """Reads the pins of committed entries. On a slow disk, a thread reads them while Raft continues.

    It ignores errors of the database, because applying the entries raises them again.
    """

    def __init__(self) -> None:
        self._wanted: tuple[StoredPinState, Sequence[bytes]] | None = None
        self._done: Sequence[bytes] = ()
        """The CIDs of the last slow lookup.
        They count as ready even if the cache has evicted them, as happens with very large pins."""
        self._has_work = trio.lowlevel.ParkingLot()

    @property
    def is_busy(self) -> bool:
        """Whether the next entry waits for :meth:`run`."""
        return self._wanted is not None

    def ready(self, state: StoredPinState, cids: Sequence[bytes]) -> int:
        """Return how many of the changes of ``cids`` can be applied to ``state`` now, in their order."""
        done, self._done = self._done, ()
        unknown = [cid for cid in state.unknown(cids) if cid not in done]
        try:
            del unknown[: state.reader.look_up_here(state.lookups.fetch, unknown)]
        except StorageError:
            return len(cids)
        count = cids.index(unknown[0]) if unknown else len(cids)
        if unknown and not count:
            self._wanted = state, unknown[: limits.QUERY_CIDS]
            self._has_work.unpark()
        return count

    async def run(self) -> None:
        """Do the slow lookups until cancelled."""
        while True:
            if self._wanted is None:
                await self._has_work.park()
            else:
                with suppress(StorageError):
                    await look_up(*self._wanted)
                self._done, self._wanted = self._wanted[1], None
