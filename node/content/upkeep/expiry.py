"""Removes the pins that have expired.

The time is that of a majority (``Clocks``), and each removal depends on the pin being unchanged.
"""

from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Final

from node.api.pin_names import other_names
from node.consensus import Consensus
from node.content.cluster_pins import ClusterPins
from node.content.members.clocks import Clocks
from node.content.moves import Moves
from node.content.status.shards import parts_of
from node.content.sweeper import CHANGED, Sweeper, Undone
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.pinset.search import PinSearch
from node.work.task import TaskFailed
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType

_EXPIRES_WITH_ROOT: Final = frozenset({PinType.SHARD, PinType.CLUSTER_DAG})


@dataclass(eq=False, repr=False)
class Expiry:
    """The task that removes the expired pins for which this peer is responsible."""

    _consensus: Consensus
    _pins: ClusterPins
    _moves: Moves
    _clocks: Clocks
    _sweeper: Sweeper
    _ipfs: IPFSDaemon

    def __post_init__(self) -> None:
        self.tasks = (self._sweeper.worker("expiry", self._remove_expired),)

    async def _remove_expired(self, live: frozenset[bytes], _unchanged_s: float) -> None:
        if (now := await self._clocks.agreed_time()) is None:
            async with aclosing(self._consensus.index.find(PinSearch(expired_at=2**63))) as pages:
                if not await anext(pages, None):
                    return  # No pin has an expiry.
            raise TaskFailed("no pin expires, because no majority of the voters agrees on the time")

        def is_due(pin: Pin) -> bool:
            expired_s = _expired_s(pin, now)
            return expired_s > 0 and self._sweeper.is_responsible(pin, live, expired_s)

        # A user may have extended a pin while the clocks were read.
        await self._pins.latest_state()
        remove = partial(self._remove, now=now)
        if obstacle := await self._sweeper.sweep(PinSearch(expired_at=now), remove, is_due):
            raise TaskFailed(f"expired pins were not removed: {obstacle}")

    async def _remove(self, pins: Sequence[Pin], now: int) -> list[str]:
        changes, results = [], list[str]()
        for pin in pins:
            try:
                if pin.type != PinType.META or await self._remove_parts(pin, now):
                    changes.append((pin, None))
            except IPFSError as error:
                if self._ipfs.has_daemon:  # Otherwise the next nearest member removes it.
                    results.append(Undone(error))
        done = await self._moves.commit(changes)
        return results + ["expired and removed" if is_done else CHANGED for is_done in done]

    async def _remove_parts(self, root: Pin, now: int) -> bool:
        """Remove the parts of an expired sharded file. Return False if a user added it again."""
        state = await self._pins.latest_state()
        if state.get(root.cid) != root:
            return False
        parts = await parts_of(root, state, self._consensus.index, self._ipfs)
        # Go writes the root last. So a later part belongs to an upload that is under way.
        if any(
            (part.timestamp or 0) > (root.timestamp or 0) and not 0 < (part.expire_at or 0) < now
            for part in parts
        ):
            return False
        for part in parts:
            if not all(await self._moves.commit([(part, None)])):
                return False
        return True


def _expired_s(pin: Pin, now: int) -> float:
    """Return for how long ``pin`` has been expired; 0 if it is not."""
    if pin.expire_at is None or pin.type in _EXPIRES_WITH_ROOT:
        return 0
    # A Go peer may have set an expiry for only one of the names.
    if other_names(pin, pin.name, now):
        return 0
    return max(0, now - pin.expire_at) / NANOSECONDS_PER_S
