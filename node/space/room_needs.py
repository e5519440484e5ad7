"""Tells whether somebody needs the room that the garbage of a managed Kubo takes.

A collection makes each earlier ``pin rm`` final, so it needs a reason. Kubo cannot tell how much garbage it
has. The sizes of the pins cannot either, because pins share blocks. Invariants:

1. All of the repository may be garbage, except the bytes that are known to be pinned. These are what the
   last collection kept, less the whole size of each later unpin; or the largest copy. So the origin of the
   garbage does not matter, and a restart hides none.
2. A request or a waiting pin needs a collection only if the garbage could cover all that is missing.
   The floor needs any garbage. Being at the limit needs none.
3. A request that the garbage cannot cover is forgotten at once. Any other request ends with a collection,
   or when its room has come in another way.
4. A caller is also told to wait while an unpin is queued, but that alone causes no collection.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from node.ipfs.daemon import IPFSDaemon
from node.space.ipfs_space import IPFSSpace
from node.tracker.ownership.owned_pins import OwnedPins
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.limits import MIB

REQUEST_S: Final = 120.0
"""How long a request counts if its caller does not repeat it."""
UNPIN_S: Final = 30.0
"""How long callers wait for the unpin of a removed pin."""
NEW_ROOM_S: Final = 2.0
"""For this time after a collection or the unpin of a removed pin, some measurements are out of date."""
_WATCHED_REMOVALS: Final = 16
_NOISE_SHARE: Final = 0.01
"""Kubo's own records grow, too. So a growth by this share of the repository, up to 1 MiB, is no garbage,
unless something has left garbage since the last collection."""


@dataclass(eq=False, repr=False)
class RoomNeeds:
    """The needs for room on this member, and an upper bound of its garbage."""

    _ipfs: IPFSDaemon
    _space: IPFSSpace
    _owned_pins: OwnedPins

    def __post_init__(self) -> None:
        self._headroom = self._ipfs.headroom
        self._kept_bytes = self._unpinned_bytes = 0.0
        """What the last collection has kept, and what was unpinned since it began."""
        self._requested_bytes = math.inf
        self._enough_bytes = math.inf
        """The free space that meets the request."""
        self._requested_at = self._changed_at = -math.inf
        self._removals = deque[tuple[bytes, float]](maxlen=_WATCHED_REMOVALS)
        requests = self._ipfs.room_requests
        requests.removed.listen(lambda cid: self._removals.append((cid, trio.current_time())))
        requests.unpinned.listen(self._note_unpins)
        requests.collecting.listen(self._note_collecting)
        requests.collected.listen(self._note_collected)

    def garbage_bytes(self) -> float:
        """Return the most that a collection could free."""
        size_bytes, totals = self._headroom.size_bytes, self._space.totals
        # The operator may have removed blocks.
        self._kept_bytes = min(self._kept_bytes, size_bytes)
        largest_bytes = totals.largest_bytes if totals else 0
        most_bytes = size_bytes - max(self._kept_bytes - self._unpinned_bytes, largest_bytes)
        is_clean = self._kept_bytes and not (self._unpinned_bytes or self._ipfs.gate.leavings)
        noise_bytes = min(_NOISE_SHARE * size_bytes, MIB) if is_clean else 0
        return self._headroom.gain_bytes(most_bytes) if most_bytes > noise_bytes else 0

    def is_unmet(self, *, only_requests: bool) -> bool:
        """Tell whether a request, a waiting pin or the floor needs a collection now."""
        garbage_bytes = self.garbage_bytes()
        is_expired = trio.current_time() > self._requested_at + REQUEST_S
        is_met = self._headroom.free_bytes >= self._enough_bytes
        if is_expired or is_met or self._requested_bytes > garbage_bytes:
            self._requested_bytes = math.inf
        short_bytes = 1 if self._headroom.is_at_floor else self._headroom.shortage_bytes or math.inf
        if only_requests:
            short_bytes = math.inf
        return min(self._requested_bytes, short_bytes) <= garbage_bytes

    def request(self, missing_bytes: int) -> bool:
        """Note a request if the garbage could cover it, and tell whether it could."""
        if could_cover := missing_bytes <= self.garbage_bytes():
            self._requested_bytes, self._requested_at = missing_bytes, trio.current_time()
            self._enough_bytes = self._headroom.free_bytes + missing_bytes
        return could_cover

    @property
    def is_changing(self) -> bool:
        """Whether a refusal would come too early: a collection has just ended, or an unpin is queued."""
        now = trio.current_time()
        recent = (cid for cid, removed_at in self._removals if now < removed_at + UNPIN_S)
        return now < self._changed_at + NEW_ROOM_S or any(map(self._owned_pins.is_recorded, recent))

    def _note_unpins(self, cids: Sequence[bytes]) -> None:
        if self._ipfs.health.needs_restart:
            return  # Kubo refuses each unpin, and each retry would cause a collection.
        for removal in [removal for removal in self._removals if removal[0] in cids]:
            self._removals.remove(removal)
            self._changed_at = trio.current_time()
        sizes = {}
        with suppress(StorageError):
            sizes = self._owned_pins.histories.sizes.among(cids)
        for size in map(sizes.get, cids):
            self._unpinned_bytes += size.size_bytes if size and size.is_recursive else math.inf

    def _note_collecting(self) -> None:
        self._kept_bytes = self._unpinned_bytes = 0

    def _note_collected(self, kept_bytes: int) -> None:
        self._kept_bytes, self._requested_bytes = kept_bytes, math.inf
        self._changed_at = trio.current_time()
