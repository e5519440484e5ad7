"""The account of this peer's space. It also ends the writes of a managed Kubo at the floor. Invariants:

1. Each write of content announces itself here, so that the disk is measured often while content arrives.
2. A write ends at the first measurement that finds the disk at its floor. A reservation does not prevent
   that, because other programs can take space, and content can be larger on disk than it states.
3. *Exempt* writes heal or read a pin. They need no reservation, and go on below the floor until they have
   taken a quarter of it. Otherwise a full member could never repair its copies.
"""

import math
from collections.abc import AsyncIterable, AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Final

import trio

from node.account.garbage import Garbage, ReadTotals
from node.account.needs import Requests, WaitingPins
from node.account.reservations import Reservation, Reservations
from node.account.sizes import Sizes
from node.errors import Cause, IPFSError
from node.work.notice import Notice
from raft_over_libp2p.limits import MIB

NO_ROOM: Final = "the managed Kubo has no room"
"""The start of each refusal. Other members look for this text."""
TIGHT_BYTES: Final = 1024 * MIB
"""This much may arrive between two regular measurements of the repository, or in one batch of pins."""
_FASTEST_BYTES_PER_S: Final = 2048 * MIB
_SHORTEST_PAUSE_S: Final = 0.01
_LINGER_S: Final = 2.0
"""Kubo buffers blocks, so the disk is still watched for this time after a write."""
_EXEMPT_SHARE: Final = 0.25
"""The share of the floor that exempt writes may take. The rest stays free for Raft."""


class NoRoom(IPFSError):
    """A managed Kubo did not begin or finish a write, because of its limit or its floor."""


class SpaceAccount(Sizes):
    """The space of this peer's repository: what is used, reserved, garbage and needed."""

    def __init__(self, *, is_enforced: bool, totals: ReadTotals = lambda: None) -> None:
        super().__init__(is_enforced=is_enforced)
        self.reservations = Reservations(self)
        self.garbage = Garbage(self, totals)
        self.waiting = WaitingPins(self, self.reservations)
        self.requests = Requests(self, self.garbage)
        self.changed = Notice[[]]()
        """Sent when the member has become full or has space again, and when waiting pins become due."""
        self.began_writing = Notice[[]]()
        self.probe_wanted = Notice[[]]()
        """Sent when somebody may have freed space, so that a full disk should be probed soon."""
        self.pin_removed = Notice[[bytes]]()
        """Sent with each CID that has left the pinset."""
        self._writes: dict[trio.CancelScope, bool] = {}
        """Whether each running write is exempt."""
        self._wrote_at = self._exempt_at = -math.inf
        self._exempt_bytes = 0.0
        self._announced: tuple[bool, ...] = (False,) * 4
        self.waiting.changed.listen(self._announce)

    def unreserved_bytes(self, cid: bytes | None = None) -> float:
        """Return the free space that the reservations leave. Those of ``cid`` do not count."""
        return self.reservations.spare_bytes(self.free_bytes, cid)

    def is_tight(self, size_bytes: int = 0) -> bool:
        """Tell whether ``size_bytes`` leave so little space that each write must be checked.

        That includes the time before the first measurement, because a member may start at its limit.
        """
        room_bytes = self.unreserved_bytes() if self.limit_bytes < math.inf else 0
        return self.is_enforced and room_bytes < size_bytes + TIGHT_BYTES

    def refusal(self, needed_bytes: int = 0) -> NoRoom:
        """Return the error for content that needs at least ``needed_bytes``."""
        is_disk = self.above_floor_bytes <= max(self.limit_bytes - self.size_bytes, 0)
        bound = (
            f"its disk keeps {_megabytes(self.floor_bytes)} free for Raft"
            if is_disk
            else f"its limit is {_megabytes(self.limit_bytes)}"
        )
        state = "it is full"
        if needed_bytes and self.has_room:
            left_bytes = self.unreserved_bytes()
            state = (
                f"the content needs {_megabytes(needed_bytes)} or more, and {_megabytes(left_bytes)} are "
                + ("left" if left_bytes == self.free_bytes else "left beside arriving content")
            )
        return NoRoom(f"{NO_ROOM}: {state} ({bound})", Cause.NO_ROOM)

    # -- measurements

    @property
    def watch_pause_s(self) -> float:
        """How long the disk may go unmeasured. The fastest write hardly passes the floor meanwhile."""
        if not self._writes and trio.current_time() > self._wrote_at + _LINGER_S:
            return math.inf
        return max(self.above_floor_bytes / _FASTEST_BYTES_PER_S, _SHORTEST_PAUSE_S)

    def note_size(self, size_bytes: int, limit_bytes: int) -> None:
        """Note an answer of ``repo/stat``."""
        self.waiting.note_growth(max(size_bytes - self.size_bytes, 0))
        self.size_bytes, self.limit_bytes = size_bytes, limit_bytes
        self._announce()

    def note_disk(self, free_bytes: int, floor_bytes: int) -> None:
        """Note a measurement of a managed Kubo's disk, and end the writes that have reached the floor."""
        before_bytes = min(self.above_floor_bytes, 0)
        self.above_floor_bytes, self.floor_bytes = free_bytes - floor_bytes, floor_bytes
        taken_bytes = before_bytes - min(self.above_floor_bytes, 0)
        is_exempt = any(self._writes.values()) or trio.current_time() < self._exempt_at + _LINGER_S
        # Space that another program takes is not charged to the exempt writes. That would stop the healing.
        if is_exempt or taken_bytes < 0:
            self._exempt_bytes = max(self._exempt_bytes + taken_bytes, 0)
        for write, is_exempt in self._writes.items():
            if self._must_end(is_exempt=is_exempt):
                write.cancel()
        self._announce()

    def set_disk_full(self, *, is_full: bool = True) -> None:
        """Note that the disk has refused a write, or has passed a probe."""
        self.is_disk_full = is_full
        self._announce()

    def _announce(self) -> None:
        state = self.is_full, self.is_disk_full, self.is_at_floor, self.waiting.retry_at < math.inf
        if state != self._announced:
            self._announced = state
            self.changed.send()

    # -- writes

    def _must_end(self, *, is_exempt: bool) -> bool:
        has_grace = is_exempt and self._exempt_bytes < _EXEMPT_SHARE * self.floor_bytes
        return self.is_at_floor and not has_grace

    def check_write(self, *, is_exempt: bool = False) -> None:
        """Announce a write of a few blocks. Raise ``NoRoom`` if the floor forbids it."""
        if self._must_end(is_exempt=is_exempt):
            raise self.refusal()
        if self.is_enforced and self.watch_pause_s == math.inf:
            self.began_writing.send()
        self._note_write(is_exempt=is_exempt)

    def _note_write(self, *, is_exempt: bool) -> None:
        self._wrote_at = trio.current_time()
        self._exempt_at = self._wrote_at if is_exempt else self._exempt_at

    @contextmanager
    def writing(self, *, is_exempt: bool = False) -> Iterator[None]:
        """Let the block have Kubo store content. At the floor, cancel it and raise ``NoRoom``."""
        self.check_write(is_exempt=is_exempt)
        with trio.CancelScope() as write:
            self._writes[write] = is_exempt
            try:
                yield
            finally:
                del self._writes[write]
                self._note_write(is_exempt=is_exempt)
        if write.cancelled_caught:
            raise self.refusal()

    @contextmanager
    def holding(self, reservation: Reservation) -> Iterator[Reservation]:
        """Release ``reservation`` when the block ends, however it ends."""
        try:
            yield reservation
        finally:
            self.reservations.release(reservation)


class GuardedBody(AsyncIterator[bytes]):
    """The body of an upload, which raises ``NoRoom`` at the floor, and keeps its reservation from lapsing.

    This is not an async generator, because nothing would close that when an upload fails.
    """

    def __init__(
        self,
        body: AsyncIterable[bytes],
        account: SpaceAccount,
        reservation: Reservation | None = None,
        *,
        is_exempt: bool = False,
    ) -> None:
        self._pieces, self._account, self._is_exempt = aiter(body), account, is_exempt
        self._reservation = reservation

    async def __anext__(self) -> bytes:
        piece = await anext(self._pieces)
        self._account.check_write(is_exempt=self._is_exempt)
        if self._reservation:
            self._reservation.note_progress(len(piece))
        return piece


def _megabytes(size_bytes: float) -> str:
    return f"{max(size_bytes, 0) / 1e6:,.1f} MB"
