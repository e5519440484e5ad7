"""Finds the pins that differ between two versions of the pinset, without reading the others if it can.

Invariant: ``Version.written`` is None, or has the CID of each operation that was applied between that version
and the latest call of :meth:`Versions.now`.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from typing import Final, TypeAlias
from weakref import WeakSet

from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.content.placement.pin_placement import Placement, placement_in
from node.work.batches import batched
from node.work.bursts import gather_after
from pinstate.limits import PAGE_PINS
from pinstate.log_op import LogOp, LogOpType
from pinstate.state import PinState
from raft_over_libp2p.changes import Change, Changes

MAX_WRITTEN_PINS: Final = 50_000
"""Writes that a version remembers, at about 120 bytes each. After more, a comparison reads all pins."""
LATEST_PINS: Final = 64
"""Latest pins that are remembered, so that one of them is likely to be still in the pinset."""
_LOOKUP_PINS: Final = 64
"""Written pins that are looked up together, in about the time that a page takes."""

Changed: TypeAlias = tuple[Placement | None, Placement | None]
"""The old and the new placement of a pin that differs in any field; None where the pin does not exist."""


@dataclass(slots=True, eq=False, weakref_slot=True)
class Version:
    """The pinset at one moment."""

    state: PinState
    written: set[bytes] | None = None
    """The CIDs that were pinned or unpinned since; None if they are not known."""
    writes: int = 0


class Versions:
    """Makes versions, and keeps those up to date that are still in use."""

    def __init__(self, consensus: Consensus) -> None:
        self.latest: deque[bytes] = deque(maxlen=LATEST_PINS)
        """The CIDs of the latest pins, in the log's order."""
        self._consensus = consensus
        self._changes: Changes[PinState, LogOp] | None = None
        self._in_use: WeakSet[Version] = WeakSet()

    async def run(self) -> None:
        """Follow the pinset until cancelled, or until ``consensus`` shuts down."""
        self._changes = self._consensus.changes().including_replay()
        async for change in self._changes:
            self._follow(change)
            await gather_after(change.ops)

    def now(self) -> Version:
        """Return the present version. Raises ``InconsistentState``."""
        state = pinset_of(self._consensus)
        if self._changes is None:
            return Version(state)
        if change := self._changes.take():
            self._follow(change)
        self._in_use.add(version := Version(state, set()))
        return version

    def _follow(self, change: Change[PinState, LogOp]) -> None:
        if change.ops is None:
            self.latest.clear()
        self.latest.extend(op.subject.cid for op in change.ops or () if op.type == LogOpType.PIN)
        for version in self._in_use:
            if version.written is not None:
                version.written.update(op.subject.cid for op in change.ops or ())
                version.writes += len(change.ops or ())
                if change.ops is None or version.writes > MAX_WRITTEN_PINS:
                    version.written = None


def changed_pins(old: Version, new: Version) -> Iterator[list[Changed]]:
    """Yield the pins that differ in the later version ``new``, in small batches that may be empty."""
    if old.state is new.state:
        return iter(())
    if old.written is None:
        return _merged(old.state, new.state)
    # A thread may take the batches while the set grows.
    return _looked_up(old, new, list(old.written))


def _looked_up(old: Version, new: Version, cids: list[bytes]) -> Iterator[list[Changed]]:
    for batch in batched(cids, _LOOKUP_PINS):
        pairs = ((old.state.encoded(c), new.state.encoded(c)) for c in batch)
        yield [(_placement(a), _placement(b)) for a, b in pairs if a != b]


def _placement(value: bytes | None) -> Placement | None:
    return None if value is None else placement_in(value)


def _merged(old: PinState, new: PinState) -> Iterator[list[Changed]]:
    olds, news = chain.from_iterable(old.pages()), chain.from_iterable(new.pages())
    before, after = next(olds, None), next(news, None)
    while before or after:
        batch: list[Changed] = []
        for _ in range(PAGE_PINS):
            if before and after and before[0] == after[0]:
                if before[1] != after[1]:
                    batch.append((placement_in(before[1]), placement_in(after[1])))
                before, after = next(olds, None), next(news, None)
            elif before and (after is None or before[0] < after[0]):
                batch.append((placement_in(before[1]), None))
                before = next(olds, None)
            elif after:
                batch.append((None, placement_in(after[1])))
                after = next(news, None)
            else:
                break
        yield batch
