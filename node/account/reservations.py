"""Sets space aside for content that is on its way to a managed Kubo.

Content that has been admitted shows in no measurement until it has arrived. Without a reservation, other
content would be admitted into the same space, and both would fail half-way at the floor. Invariants:

1. A reservation is granted only if it fits above the floor, beside all others.
2. A fetch must also fit below the limit, and an upload or a push below the limit and its overdraft. Imports
   neither obey the limit nor count against it. Their content may be for other holders, or be stored already.
3. The reservations shrink together as the repository grows, so bytes that have arrived do not count twice.
   Growth without a reservation, such as healing, shrinks them too. The floor then still ends the writes.
4. The upload and the fetch of one CID bring the same blocks, so they are not in each other's way.
5. Each reservation ends. A fetch, an import or a push releases its own. The sender of an upload or an import
   may vanish without a word, so these two also lapse when they are idle or too old.
6. A fetch that gets no blocks is cancelled if other content needs its space, unless that content is a fetch,
   too. Otherwise one pin that nobody provides could keep out all uploads.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

import trio

from node.account.sizes import Sizes
from node.work.notice import Notice

IDLE_S: Final = 10.0
"""Content counts as arriving until nothing of it has come for this time."""
_IDLE_BYTES_PER_S: Final = 1e5
"""An upload or an import that is slower becomes idle. Otherwise the small pushes of other content, or a
client that sends a byte now and then, could keep a large reservation alive for hours."""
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
    cid: bytes | None = None
    began_at: float = field(default_factory=trio.current_time)
    active_at: float = field(default_factory=trio.current_time)
    """Until when the content is known to have been arriving."""
    fetching: trio.CancelScope = field(default_factory=trio.CancelScope)
    """A fetch runs in this scope, which is cancelled if other content takes its space."""

    def note_progress(self, size_bytes: float = math.inf) -> None:
        """Note that more of the content has arrived. A few bytes excuse only a short time."""
        self.active_at = min(self.active_at + size_bytes / _IDLE_BYTES_PER_S, trio.current_time())

    @property
    def is_idle(self) -> bool:
        """Whether the content has stopped arriving."""
        return trio.current_time() >= self.active_at + IDLE_S

    @property
    def has_lapsed(self) -> bool:
        """Whether an upload or an import has lost its space."""
        ends_at = self.began_at + _LIFETIME_S + self.size_bytes / _SLOW_BYTES_PER_S
        may_lapse = self.purpose in {Purpose.UPLOAD, Purpose.IMPORT}
        return may_lapse and (self.is_idle or trio.current_time() >= ends_at)


class Reservations:
    """The table of all reservations. Each ``reserve_`` method returns None if the content does not fit."""

    def __init__(self, sizes: Sizes) -> None:
        self._sizes = sizes
        self._table: list[Reservation] = []
        self._final_size_bytes = 0
        """The size of the repository when all reserved content has arrived."""
        self._pushed_at = -math.inf
        self.released = Notice[[Reservation]]()

    def of(self, *purposes: Purpose) -> list[Reservation]:
        """Return the reservations that have one of ``purposes``, and have not lapsed."""
        return [each for each in self._table if each.purpose in purposes and not each.has_lapsed]

    def _beside(self, cid: bytes | None) -> list[Reservation]:
        return [each for each in self.of(*Purpose) if not cid or each.cid != cid]

    def spare_bytes(self, room_bytes: float, cid: bytes | None = None) -> float:
        """Return what the reservations leave of ``room_bytes``. Those of ``cid`` do not count."""
        return self._spare_bytes(room_bytes, self._beside(cid))

    def _spare_bytes(self, room_bytes: float, others: Sequence[Reservation]) -> float:
        within_limit = [each for each in others if each.purpose is not Purpose.IMPORT]
        above_floor_bytes = self._sizes.above_floor_bytes - self._pending_bytes(others)
        return min(above_floor_bytes, room_bytes - self._pending_bytes(within_limit))

    def _pending_bytes(self, some: Sequence[Reservation]) -> int:
        # Kubo tells only its total size, so nobody knows whose bytes have arrived. All may be the others'.
        missing_bytes = max(self._final_size_bytes - self._sizes.size_bytes, 0)
        return min(missing_bytes, sum(each.size_bytes for each in some))

    def reserve_fetch(self, cid: bytes, size_bytes: int) -> Reservation | None:
        """Reserve space for the fetch of a pin."""
        return self._grant(Reservation(Purpose.FETCH, size_bytes, cid), self._sizes.free_bytes)

    def reserve_import(self, size_bytes: int) -> Reservation | None:
        """Reserve space for a client's content."""
        return self._grant(Reservation(Purpose.IMPORT, size_bytes), math.inf)

    def reserve_upload(self, cid: bytes, size_bytes: int) -> Reservation | None:
        """Reserve space for content that another member has offered."""
        room_bytes = self._sizes.push_bytes(has_begun=False)
        return self._grant(Reservation(Purpose.UPLOAD, size_bytes, cid), room_bytes)

    def reserve_push(
        self, size_bytes: int, *, has_begun: bool, garbage_bytes: float = 0
    ) -> Reservation | None:
        """Reserve space for a batch of pushed blocks. The arguments are those of ``Sizes.push_bytes``.

        A push that has begun takes the space of any fetch or import, because Go cannot repeat a push.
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
        others, displaced = self._beside(new.cid), []
        if new.size_bytes > self._spare_bytes(room_bytes, others):
            if is_urgent:
                displaced = self.of(Purpose.FETCH, Purpose.IMPORT)
            elif new.purpose is not Purpose.FETCH:
                displaced = [each for each in self.of(Purpose.FETCH) if each.is_idle]
            others = [each for each in others if each not in displaced]
            if new.size_bytes > self._spare_bytes(room_bytes, others):
                return None
        for each in displaced:
            each.fetching.cancel()
        # An earlier upload of the CID ends here. A fetch of it goes on, and so it keeps its reservation.
        fetches = [each for each in self.of(Purpose.FETCH) if each not in others + displaced]
        own_bytes = max(new.size_bytes, self._pending_bytes(fetches))
        self._final_size_bytes = self._sizes.size_bytes + self._pending_bytes(others) + own_bytes
        self._table = [*others, *fetches, new]
        return new

    def release(self, reservation: Reservation) -> None:
        """Give the space of ``reservation`` back. This does nothing if it has lost its space already."""
        if reservation in self._table:
            self._table.remove(reservation)
            self.released.send(reservation)

    def release_upload(self, cid: bytes) -> None:
        """End the reservation of the upload of ``cid``, if it has one."""
        for each in self.of(Purpose.UPLOAD):
            if each.cid == cid:
                self.release(each)

    def note_progress(self, cid: bytes) -> None:
        """Note that the fetch of ``cid`` has got more blocks."""
        for each in self._table:
            if each.cid == cid:
                each.note_progress()

    @property
    def is_push_running(self) -> bool:
        """Whether the blocks of an accepted offer are still arriving. They come in many streams."""
        return trio.current_time() < self._pushed_at + IDLE_S

    def note_push(self, size_bytes: int = 0) -> None:
        """Note that an offer was accepted, or that ``size_bytes`` of offered blocks have come."""
        self._pushed_at = trio.current_time()
        for upload in self.of(Purpose.UPLOAD):
            upload.note_progress(size_bytes)
