"""Remembers who waits for space on a managed Kubo, and tells whether a garbage collection would help.

A collection makes each earlier ``pin rm`` final, so it needs a reason. A pin that does not fit *waits* in the
tracker. An upload that does not fit makes a *request*, and its sender asks again. Invariants:

1. A request or a waiting pin needs a collection only if the garbage could cover all that is missing.
   The floor needs any garbage. Being at the limit needs none.
2. A request that the garbage cannot cover is forgotten at once. Any other request ends with a collection,
   or when its space has come in another way.
3. A sender is also told to wait while an unpin is queued, but that alone causes no collection.
4. The waiting pins are retried when the smallest need may fit. A refusal notes the need again.
"""

import math
from collections.abc import Collection
from typing import Final

import trio

from node.account.garbage import Garbage
from node.account.reservations import Purpose, Reservation, Reservations
from node.account.sizes import Sizes
from node.work.notice import Notice

REQUEST_S: Final = 120.0
"""How long a request counts if its sender does not repeat it."""
UNPIN_S: Final = 30.0
"""How long senders wait for the unpin of a removed pin."""
NEW_ROOM_S: Final = 2.0
"""For this time after a collection or the unpin of a removed pin, some measurements are out of date."""
_RETRY_S: Final = 1.0
_RETRY_PIN_S: Final = 0.02
_MAX_RETRY_S: Final = 600.0
"""The pause between two retries of the waiting pins is ``_RETRY_S``, plus ``_RETRY_PIN_S`` for each refusal,
up to this. A retry asks Kubo about every waiting pin, so many of them are retried less often."""


class WaitingPins:
    """The smallest need among the pins that wait for space. The tracker keeps the pins themselves."""

    def __init__(self, sizes: Sizes, reservations: Reservations) -> None:
        self._sizes, self._reservations = sizes, reservations
        self.changed = Notice[[]]()
        """Sent when ``retry_at`` may have changed."""
        self.needed_bytes = 0
        """The least that one of the waiting pins needs; 0 if none is known to wait."""
        self._cid, self._refusals = b"", 0
        self._arrived_bytes = 0
        """The growth of the repository since pins began to wait. If they share the new blocks, they need
        less than ``needed_bytes``."""
        self._retried_at = -math.inf
        reservations.released.listen(self._note_release)

    @property
    def shortage_bytes(self) -> float:
        """What a collection must free for a waiting pin. It is infinite if no pin needs or can use one."""
        # A running fetch may bring blocks of the waiting pin, so its bytes do not count as missing.
        fetch_bytes = sum(each.size_bytes for each in self._reservations.of(Purpose.FETCH))
        missing_bytes = self.needed_bytes - fetch_bytes - self._sizes.free_bytes
        could_fit = self.needed_bytes and self._sizes.could_hold(self.needed_bytes)
        return missing_bytes if could_fit and missing_bytes > 0 else math.inf

    @property
    def retry_at(self) -> float:
        """When the waiting pins are to be tried again."""
        if not self._refusals:
            return math.inf
        unreserved_bytes = self._reservations.spare_bytes(self._sizes.free_bytes)
        if self.needed_bytes - self._arrived_bytes > max(unreserved_bytes, 0):
            return math.inf
        return self._retried_at + min(_RETRY_S + _RETRY_PIN_S * self._refusals, _MAX_RETRY_S)

    def add(self, cid: bytes, needed_bytes: int) -> None:
        """Note that the pin of ``cid`` was refused, and needs at least ``needed_bytes``."""
        if not self._refusals or needed_bytes < self.needed_bytes:
            self._cid, self.needed_bytes = cid, needed_bytes
        self._refusals += 1
        self.changed.send()

    def discard(self, cid: bytes) -> None:
        """Note that ``cid`` waits no more. If it had the smallest need, a retry finds the next smallest."""
        if cid == self._cid:
            self._cid, self.needed_bytes = b"", 0
            self.changed.send()

    def begin_retry(self) -> None:
        """Forget the waiting pins, which the caller queues again."""
        self._cid, self.needed_bytes, self._refusals = b"", 0, 0
        self._arrived_bytes, self._retried_at = 0, trio.current_time()
        self.changed.send()

    def note_growth(self, growth_bytes: int) -> None:
        """Note that the repository has grown. A fetch counts at its end, so that it causes only one retry."""
        if self._refusals and not self._reservations.of(Purpose.FETCH):
            self._arrived_bytes += growth_bytes

    def _note_release(self, reservation: Reservation) -> None:
        if reservation.purpose is Purpose.FETCH:
            # The waiting pins may share the blocks that have arrived. A retry finds their true need.
            self.needed_bytes = max(self.needed_bytes - reservation.size_bytes, 0)
        self.changed.send()


class Requests:
    """The requests for space that only a collection can free."""

    def __init__(self, sizes: Sizes, garbage: Garbage) -> None:
        self._sizes, self._garbage = sizes, garbage
        self.served_until: float | None = None
        """Until when senders may hope for a collection. None means that this peer never collects for them."""
        self.asked = Notice[[int]]()
        """Sent with the missing bytes of each request, before the request is answered."""
        self._missing_bytes = self._enough_bytes = math.inf
        """What the latest request lacks, and the free space that meets it."""
        self._asked_at = self._changed_at = -math.inf
        self._unpins: Collection[bytes] = ()
        """The CIDs that were removed last, and are still pinned."""
        self._removed_at = -math.inf
        garbage.collected.listen(self._note_collected)

    @property
    def offered_bytes(self) -> float:
        """The most that a collection could free now; 0 if none can be expected."""
        is_served = self.served_until is not None and trio.current_time() <= self.served_until
        return self._garbage.estimate().most_bytes if is_served else 0

    def ask(self, missing_bytes: int) -> bool:
        """Note that the caller lacks ``missing_bytes`` now, and tell whether a collection is on its way.

        After True, the caller waits and asks again. False means that waiting cannot help.
        """
        missing_bytes, now = max(missing_bytes, 1), trio.current_time()
        self.asked.send(missing_bytes)
        if self.served_until is None:
            return False
        if missing_bytes <= self._garbage.estimate().most_bytes:
            self._missing_bytes, self._asked_at = missing_bytes, now
            self._enough_bytes = self._sizes.free_bytes + missing_bytes
        # A user who removes a pin and uploads at once must not be refused because the unpin is still queued.
        awaits_unpin = bool(self._unpins) and now < self._removed_at + UNPIN_S
        is_too_early = awaits_unpin or now < self._changed_at + NEW_ROOM_S
        return is_too_early or missing_bytes <= self.offered_bytes

    def needs_collection(self) -> bool:
        """Tell whether a request is still unmet, and the garbage could cover it."""
        is_expired = trio.current_time() > self._asked_at + REQUEST_S
        is_met = self._sizes.free_bytes >= self._enough_bytes
        if is_expired or is_met or self._missing_bytes > self._garbage.estimate().most_bytes:
            self._missing_bytes = math.inf
        return self._missing_bytes < math.inf

    def expect_unpins(self, cids: Collection[bytes]) -> None:
        """Note that pins have left the pinset, and that the tracker is about to unpin ``cids``."""
        if cids:
            self._unpins, self._removed_at = cids, trio.current_time()

    def note_unpins(self, cids: Collection[bytes]) -> None:
        """Note that the unpin of ``cids`` has ended."""
        if len(rest := set(self._unpins).difference(cids)) < len(self._unpins):
            self._unpins, self._changed_at = rest, trio.current_time()

    def _note_collected(self) -> None:
        self._missing_bytes, self._changed_at = math.inf, trio.current_time()
