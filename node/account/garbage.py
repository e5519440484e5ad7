"""Estimates how much a garbage collection would free.

Kubo cannot tell how much garbage it has. The sizes of the pins cannot either, because pins share blocks. So
the estimate is a range. Invariants:

1. At least the bytes beyond the sum of all pins are garbage. Advice and unasked work rely on this end,
   because they should not cause a collection that frees nothing.
2. At most all of the repository is garbage, except the bytes that are known to be pinned. A refusal relies on
   this end, because content should not be refused while a collection might make its room.
3. What the last collection kept is known to be pinned, less the whole size of each later unpin. So is the
   largest copy. Neither depends on how the garbage arose, so a restart hides none.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Flag, auto
from typing import Final, NamedTuple

from node.account.sizes import Sizes
from node.work.notice import Notice
from raft_over_libp2p.limits import MIB

_NOISE_SHARE: Final = 0.01
"""Kubo's own records grow, too. So without a hint since the last collection, a growth by this share of the
repository, up to 1 MiB, is no garbage."""


class GarbageHint(Flag):
    """The events that may leave blocks without a pin."""

    UNPIN = auto()
    PASSED_UPLOAD = auto()
    """This peer has unpinned its temporary copy of an upload for other holders."""
    FAILED_UPLOAD = auto()
    PUSH = auto()
    """Another member has sent blocks. Usually a pin follows."""


class SizeTotals(NamedTuple):
    """The copies of one member. A block that several pins share counts for each of them."""

    pinned_bytes: int
    sized_pins: int
    unsized_pins: int
    """They are not measured yet, or not stored."""
    largest_bytes: int


type ReadTotals = Callable[[], SizeTotals | None]
"""Returns the present sizes of the copies, or None if the tracker does not know them."""


class Estimate(NamedTuple):
    """The range in which the garbage lies."""

    least_bytes: int | None
    """None if the size of a copy is unknown, so that its blocks would look like garbage."""
    most_bytes: float
    """This includes the unused ends of the blocks' files, which the disk gets back, too."""


class Garbage:
    """What is known about the blocks that no pin covers."""

    def __init__(self, sizes: Sizes, totals: ReadTotals) -> None:
        self._sizes, self._totals = sizes, totals
        self.hints = GarbageHint(0)
        """What may have left garbage since the last collection."""
        self.collection_count = 0
        self.unpins = Notice[[]]()
        """Sent before and after this peer removes pins."""
        self.collected = Notice[[]]()
        self._kept_bytes = self._unpinned_bytes = 0.0
        """What the last collection has kept, and what was unpinned since it began."""

    def estimate(self, unstored_pins: int = 0) -> Estimate:
        """Return the estimate. ``unstored_pins`` have failed or are running, so they need no size."""
        size_bytes, totals = self._sizes.size_bytes, self._totals()
        # What a collection has kept is no garbage. It may be the operator's own pins, which have no size.
        is_clean = self.collection_count and not self.hints
        least_bytes = 0 if is_clean else None
        if totals and totals.unsized_pins <= unstored_pins and not is_clean:
            least_bytes = max(size_bytes - totals.pinned_bytes, 0)
        # If the repository has shrunk, the operator has removed blocks.
        self._kept_bytes = min(self._kept_bytes, size_bytes)
        largest_bytes = totals.largest_bytes if totals else 0
        most_bytes = size_bytes - max(self._kept_bytes - self._unpinned_bytes, largest_bytes)
        noise_bytes = min(_NOISE_SHARE * size_bytes, MIB) if is_clean else 0
        gain_bytes = self._sizes.gain_bytes(most_bytes) if most_bytes > noise_bytes else 0
        return Estimate(least_bytes, gain_bytes)

    @contextmanager
    def on_failure(self, hints: GarbageHint = GarbageHint.FAILED_UPLOAD) -> Iterator[None]:
        """Note ``hints`` if the block fails or is cancelled, because no pin then follows its blocks."""
        try:
            yield
        except BaseException:
            self.hints |= hints
            raise

    @contextmanager
    def unpinning(self, hint: GarbageHint) -> Iterator[None]:
        """Note that the block removes pins. An unpin that fails may have had an effect, too."""
        self._note_unpin(hint)
        try:
            yield
        finally:
            self._note_unpin(hint)  # A collection that began meanwhile has cleared the first hint.

    def _note_unpin(self, hint: GarbageHint) -> None:
        self.hints |= hint
        self.unpins.send()

    def note_unpinned(self, size_bytes: float) -> None:
        """Note the whole size of copies that were unpinned. It is infinite if it is not known."""
        self._unpinned_bytes += size_bytes

    @contextmanager
    def collecting(self) -> Iterator[None]:
        """Clear the hints for the collection that the block runs, and restore them if it fails."""
        before, self.hints = self.hints, GarbageHint(0)
        self._kept_bytes = self._unpinned_bytes = 0
        with self.on_failure(before):
            yield

    def note_collected(self, kept_bytes: int) -> None:
        """Note that a collection has succeeded, and has left ``kept_bytes`` in the repository."""
        self._kept_bytes = kept_bytes
        self.collection_count += 1
        self.collected.send()
