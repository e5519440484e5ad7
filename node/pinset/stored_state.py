"""A ``PinState`` whose pins are in a database, apart from the latest changes."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from typing import TypeAlias

from rpds import HashTrieMap

from node.pinset.database import Position, Version
from node.pinset.writer import Change, Writer
from pinstate.limits import PAGE_PINS
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin_protobuf import encode_pin
from pinstate.snapshot import read_rollback
from pinstate.state import PinState

_Journal: TypeAlias = "tuple[_Journal, Sequence[Change]] | None"
"""Earlier changes, and the latest ones."""


class StoredPinState(PinState):
    """A version of a database with changes on top. It is immutable, and any thread may read it.

    Its methods raise ``StorageError`` if the database cannot be read, also after the peer has stopped.
    """

    __slots__ = ("_count", "_journal", "_recent", "version")

    def __init__(self, version: Version) -> None:
        super().__init__()
        self.version = version
        self._count = version.head.count
        self._recent: HashTrieMap[bytes, Change] = HashTrieMap()
        """The latest change of each CID since the version."""
        self._journal: _Journal = None
        """The changes that no writer has got yet."""

    def apply(self, ops: Sequence[LogOp]) -> StoredPinState:
        changes = []
        for op in ops:
            pin = op.subject
            if op.type == LogOpType.PIN:
                changes.append(Change(pin.cid, encode_pin(pin), (pin.timestamp or 0) // 1_000_000))
            elif op.type == LogOpType.UNPIN:
                changes.append(Change(pin.cid, None))
        return self._changed([change for change in changes if change.cid])

    def merge(self, payload: bytes) -> StoredPinState:
        return self._changed([Change(cid, value) for cid, value in read_rollback(payload)])

    def _changed(self, changes: Sequence[Change]) -> StoredPinState:
        recent, count = self._recent, self._count
        stored = self.version.present([c.cid for c in changes if c.cid not in recent])
        for change in changes:
            earlier = recent.get(change.cid)
            was_there = change.cid in stored if earlier is None else earlier.value is not None
            count += (change.value is not None) - was_there
            recent = recent.insert(change.cid, change)
        return self._with(self.version, recent, count, (self._journal, changes))

    def handed_to(self, writer: Writer, position: Position) -> StoredPinState:
        """Queue the new changes. Return an equal state without the changes that are written.

        The next call for ``writer`` must be on the result, or on a state that was made from it.
        """
        parts, journal = [], self._journal
        while journal is not None:
            journal, changes = journal
            parts.append(changes)
        writer.add([change for changes in reversed(parts) for change in changes], position)
        if not parts:
            return self
        version, recent = self.version, self._recent
        for version, written in writer.take_written():  # noqa: B007 - the last version counts
            for change in written:
                if recent.get(change.cid) is change:
                    recent = recent.remove(change.cid)
        return self._with(version, recent, self._count, None)

    def _with(
        self, version: Version, recent: HashTrieMap[bytes, Change], count: int, journal: _Journal
    ) -> StoredPinState:
        state = StoredPinState(version)
        state._recent, state._count, state._journal = recent, count, journal
        return state

    def _value(self, cid: bytes) -> bytes | None:
        change = self._recent.get(cid)
        return self.version.get(cid) if change is None else change.value

    def _items(self) -> Iterable[tuple[bytes, bytes]]:
        return (pin for page in self.pages() for pin in page)

    def pages(self) -> Iterator[Sequence[tuple[bytes, bytes]]]:
        return self._with_changes(self.version.pages(), sorted(self._recent))

    def page_after(self, cid: bytes) -> Sequence[tuple[bytes, bytes]]:
        changed = sorted(each for each in self._recent if each > cid)
        return next(self._with_changes(self.version.pages_after(cid), changed), ())

    def _with_changes(
        self, pages: Iterable[Sequence[tuple[bytes, bytes]]], changed: Sequence[bytes]
    ) -> Iterator[Sequence[tuple[bytes, bytes]]]:
        start = 0
        for page in pages:
            end = bisect_right(changed, page[-1][0], start)
            yield from self._merged(page, changed[start:end]) if end > start else (page,)
            start = end
        yield from self._merged([], changed[start:])

    def _merged(
        self, page: Sequence[tuple[bytes, bytes]], changed: Sequence[bytes]
    ) -> Iterator[Sequence[tuple[bytes, bytes]]]:
        values = dict(page) | {cid: self._recent[cid].value for cid in changed}
        pins = sorted([(cid, value) for cid, value in values.items() if value is not None])
        for start in range(0, len(pins), PAGE_PINS):
            yield pins[start : start + PAGE_PINS]

    def __len__(self) -> int:
        return self._count
