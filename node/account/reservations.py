"""Sets space aside for content that is on its way to a managed Kubo.

Content that has been admitted shows in no measurement until it has arrived. Without a reservation, other
content would be admitted into the same space, and both would fail half-way at the floor. Invariants:

1. A reservation is granted only if it fits beside all others. None passes the floor. A fetch also stays
   within the limit. ``Sizes.push_bytes`` says how far an upload or a push may exceed the limit.
2. The reservations shrink together as the repository grows, so bytes that have arrived do not count twice.
3. A CID has at most one reservation, because its upload and its fetch bring the same blocks.
4. Each reservation ends. A fetch, an import or a push releases its own. An upload's sender may vanish without
   a word, and so may an import's client. These two therefore also lapse: see ``IDLE_S`` and ``_LIFETIME_S``.
5. A fetch that gets no blocks is cancelled if other content needs its space, unless that content is a fetch,
   too. Otherwise one pin that nobody provides could keep out all uploads.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

import trio

from node.account.sizes import Sizes
from node.work.notice import Notice

IDLE_S: Final = 10.0
"""Content counts as arriving until nothing of it has come for this time."""
_LIFETIME_S: Final = 30.0
_SLOW_BYTES_PER_S: Final = 1e6
"""An upload or an import keeps its space for ``_LIFETIME_S``, plus the time that it needs at this speed."""


class Purpose(Enum):
    """The ways in which content arrives."""

    FETCH = auto()
    """This peer's Kubo fetches a pin."""
    IMPORT = auto()
    """A client sends content to this peer."""
    UPLOAD = auto()
    """Another member has offered content, whose blocks follow in many pushes."""
    PUSH = auto()
    """A batch of blocks from another member is being stored, and no offer has reserved its space."""


@dataclass(eq=False, slots=True)
class Reservation:
    """Space that is set aside for one piece of content."""

    purpose: Purpose
    size_bytes: int
    key: Hashable = field(default_factory=object)
    """The CID, if it is known."""
    active_at: float = field(default_factory=trio.current_time)
    """When a part of the content last arrived."""
    ends_at: float = math.inf
    fetching: trio.CancelScope = field(default_factory=trio.CancelScope)
    """A fetch runs in this scope, which is cancelled if other content takes its space."""

    def note_progress(self) -> None:
        """Note that more of the content has arrived."""
        self.active_at = trio.current_time()

    @property
    def is_idle(self) -> bool:
        """Whether the content has stopped arriving."""
        return trio.current_time() >= self.active_at + IDLE_S

    @property
    def has_lapsed(self) -> bool:
        """Whether an upload or an import has lost its space."""
        return self.ends_at < math.inf and (self.is_idle or trio.current_time() >= self.ends_at)


class Reservations:
    """The table of all reservations. Each ``reserve_`` method returns None if the content does not fit."""

    def __init__(self, sizes: Sizes) -> None:
        self._sizes = sizes
        self._table: dict[Hashable, Reservation] = {}
        self._final_size_bytes = 0
        """The size of the repository when all reserved content has arrived."""
        self._pushed_at = -math.inf
        self.released = Notice[[Reservation]]()

    def of(self, *purposes: Purpose) -> list[Reservation]:
        """Return the reservations that have one of ``purposes``, and have not lapsed."""
        return [r for r in self._table.values() if r.purpose in purposes and not r.has_lapsed]

    def pending_bytes(self, *, without: Hashable = None) -> int:
        """Return the reserved bytes that have not arrived. Those of the CID ``without`` do not count."""
        return self._pending_bytes(r for r in self.of(*Purpose) if r.key != without)

    def _pending_bytes(self, reservations: Iterable[Reservation]) -> int:
        # Kubo tells only the total size, so nobody knows whose bytes have arrived. Both are upper bounds.
        missing_bytes = max(self._final_size_bytes - self._sizes.size_bytes, 0)
        return min(missing_bytes, sum(each.size_bytes for each in reservations))

    def reserve_fetch(self, cid: bytes, size_bytes: int) -> Reservation | None:
        """Reserve space for the fetch of a pin."""
        return self._grant(Reservation(Purpose.FETCH, size_bytes, cid), self._sizes.free_bytes)

    def reserve_import(self, size_bytes: int) -> Reservation | None:
        """Reserve space for a client's content. It may be for other holders, so the limit is no bound."""
        new = Reservation(Purpose.IMPORT, size_bytes, ends_at=_end_of(size_bytes))
        return self._grant(new, self._sizes.above_floor_bytes)

    def reserve_upload(self, cid: bytes, size_bytes: int) -> Reservation | None:
        """Reserve space for content that another member has offered."""
        new = Reservation(Purpose.UPLOAD, size_bytes, cid, ends_at=_end_of(size_bytes))
        return self._grant(new, self._sizes.push_bytes(has_begun=False))

    def reserve_push(
        self, size_bytes: int, *, has_begun: bool, garbage_bytes: float = 0
    ) -> Reservation | None:
        """Reserve space for a batch of pushed blocks. The arguments are those of ``Sizes.push_bytes``.

        A push that has begun takes the space of any fetch. Go cannot repeat a push, but a fetch is repeated.
        """
        room_bytes = self._sizes.push_bytes(has_begun=has_begun, garbage_bytes=garbage_bytes)
        # A push does not name its upload. So while an upload has space, any push may be a part of it.
        if self.of(Purpose.UPLOAD) and size_bytes <= room_bytes:
            return Reservation(Purpose.PUSH, 0)
        return self._grant(Reservation(Purpose.PUSH, size_bytes), room_bytes, is_urgent=has_begun)

    def _grant(
        self, new: Reservation, room_bytes: float, *, is_urgent: bool = False
    ) -> Reservation | None:
        if not (self._sizes.is_enforced and new.size_bytes):
            return new
        others = [each for each in self.of(*Purpose) if each.key != new.key]
        if new.size_bytes + self._pending_bytes(others) > room_bytes:
            fetches = [] if new.purpose is Purpose.FETCH else self.of(Purpose.FETCH)
            displaced = [each for each in fetches if each in others and (is_urgent or each.is_idle)]
            others = [each for each in others if each not in displaced]
            if new.size_bytes + self._pending_bytes(others) > room_bytes:
                return None
            for each in displaced:
                each.fetching.cancel()
        final_bytes = self._sizes.size_bytes + self._pending_bytes(others) + new.size_bytes
        self._final_size_bytes = final_bytes
        self._table = {each.key: each for each in (*others, new)}
        return new

    def release(self, reservation: Reservation) -> None:
        """End ``reservation``. It may have lapsed, or have been replaced, already."""
        if self._table.get(reservation.key) is reservation:
            del self._table[reservation.key]
            self.released.send(reservation)

    def release_upload(self, cid: bytes) -> None:
        """End the reservation of the upload of ``cid``, if it has one."""
        if (found := self._table.get(cid)) and found.purpose is Purpose.UPLOAD:
            self.release(found)

    def note_progress(self, cid: bytes) -> None:
        """Note that the fetch of ``cid`` has got more blocks."""
        if found := self._table.get(cid):
            found.note_progress()

    @property
    def is_push_running(self) -> bool:
        """Whether the blocks of an accepted offer are still arriving. They come in many streams."""
        return trio.current_time() < self._pushed_at + IDLE_S

    def note_push(self) -> None:
        """Note that an offer was accepted, or that more of the offered blocks have come."""
        self._pushed_at = trio.current_time()
        for upload in self.of(Purpose.UPLOAD):
            upload.note_progress()


def _end_of(size_bytes: int) -> float:
    return trio.current_time() + _LIFETIME_S + size_bytes / _SLOW_BYTES_PER_S
