"""A ``PinState`` whose pins are in a database, apart from the latest changes."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import filterfalse
from typing import Final, TypeAlias

from rpds import HashTrieMap

from node.pinset import limits
from node.pinset.database import Position, Version
from node.pinset.reader import Pages, Reader
from node.pinset.writer import Change, Writer
from pinstate.limits import PAGE_PINS
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin_protobuf import encode_pin
from pinstate.snapshot import read_rollback
from pinstate.state import PinState

_Journal: TypeAlias = "tuple[_Journal, Sequence[Change]] | None"
"""Earlier changes, and the latest ones."""
_Layer: TypeAlias = dict[bytes, bytes | None]
_QUERY: Final = """
    SELECT cid, crc, value FROM pins WHERE born <= ?1 AND cid IN ({0}) UNION ALL
    SELECT cid, crc, value FROM replaced WHERE born <= ?1 AND +died > ?1 AND cid IN ({0})
"""
_QUERIES: Final = {
    count: _QUERY.format(",".join(f"?{2 + n}" for n in range(count)))
    for count in range(1, limits.QUERY_CIDS + 1)
}


class Lookups:
    """Looks pins up by CID in one version of a database, and remembers the latest answers.

    The answers are in layers, newest first. The next version gets the same layers behind one with the changes
    that made it. So an answer that a thread stores late also serves the next version. Layers are dropped
    oldest first, so a change is never forgotten before an answer that it hides.

    Any thread may use this cache. The methods that read raise ``StorageError``.
    """

    def __init__(self, version: Version, layers: tuple[_Layer, ...] = ()) -> None:
        self.version = version
        self._layers = layers[: limits.LOOKUP_LAYERS] or ({},)
        self._added_bytes = 0

    def after(self, version: Version, changes: Iterable[Change]) -> Lookups:
        """Return the lookups for the next ``version``, which ``changes`` made."""
        return Lookups(version, ({change.cid: change.value for change in changes}, *self._layers))

    def get(self, cid: bytes) -> bytes | None:
        """Return the protobuf form of the pin of ``cid``, or None."""
        for layer in self._layers:
            if cid in layer:
                return layer[cid]
        return self._read([cid])[cid]

    def unknown(self, cids: Iterable[bytes]) -> list[bytes]:
        """Return those of ``cids`` for which :meth:`get` would read the database."""
        for layer in self._layers:
            cids = filterfalse(layer.__contains__, cids)
        return list(cids)

    def fetch(self, cids: Sequence[bytes]) -> None:
        """Read and cache the pins of ``cids``. A shared query costs much less than one query for each CID."""
        for start in range(0, len(cids), limits.QUERY_CIDS):
            self._read(cids[start : start + limits.QUERY_CIDS])

    def _read(self, cids: Sequence[bytes]) -> _Layer:
        database, found = self.version.database, dict.fromkeys(cids)
        if self._added_bytes > limits.LOOKUP_LAYER_BYTES:
            self._layers, self._added_bytes = ({}, *self._layers[: limits.LOOKUP_LAYERS - 1]), 0
        for cid, crc, value in database.read(_QUERIES[len(cids)], self.version.head.version, *cids):
            found[cid] = database.checked(cid, crc, value)
            self._added_bytes += len(value)
        self._added_bytes += len(cids) * limits.CHANGE_OVERHEAD_BYTES
        self._layers[0].update(found)
        return found


class StoredPinState(PinState):
    """A version of a database with changes on top. It is immutable, and any thread may read it.

    Its methods raise ``StorageError`` if the database cannot be read, also after the peer has stopped.
    They block, so a task reads through :func:`pages_of`, :func:`reading` and :func:`look_up`.
    """

    __slots__ = ("_count", "_journal", "_recent", "lookups", "reader")

    def __init__(self, version: Version, reader: Reader | None = None) -> None:
        super().__init__()
        self.lookups = Lookups(version)
        self.reader = reader or Reader(is_inline=True)
        self._count = version.head.count
        self._recent: HashTrieMap[bytes, Change] = HashTrieMap()
        """The latest change of each CID since the version."""
        self._journal: _Journal = None
        """The changes that no writer has got yet."""

    @property
    def version(self) -> Version:
        """The pins without the latest changes."""
        return self.lookups.version

    def unknown(self, cids: Iterable[bytes]) -> list[bytes]:
        """Return those of ``cids`` whose lookup would read the database."""
        return [cid for cid in self.lookups.unknown(cids) if cid and cid not in self._recent]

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
        self.lookups.fetch(self.unknown([change.cid for change in changes]))
        for change in changes:
            earlier = recent.get(change.cid)
            old = self.lookups.get(change.cid) if earlier is None else earlier.value
            count += (change.value is not None) - (old is not None)
            recent = recent.insert(change.cid, change)
        return self._with(self.lookups, recent, count, (self._journal, changes))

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
        lookups, recent = self.lookups, self._recent
        for version, written in writer.take_written():
            lookups = lookups.after(version, written)
            for change in written:
                if recent.get(change.cid) is change:
                    recent = recent.remove(change.cid)
        return self._with(lookups, recent, self._count, None)

    def _with(
        self, lookups: Lookups, recent: HashTrieMap[bytes, Change], count: int, journal: _Journal
    ) -> StoredPinState:
        state = object.__new__(StoredPinState)  # ``__init__`` would build parts only to drop them.
        state.lookups, state.reader, state._digest = lookups, self.reader, ""
        state._recent, state._count, state._journal = recent, count, journal
        return state

    def _value(self, cid: bytes) -> bytes | None:
        change = self._recent.get(cid)
        return self.lookups.get(cid) if change is None else change.value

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


def reader_of(state: PinState) -> Reader:
    """Return the ``Reader`` for ``state``. A pinset in memory needs no thread."""
    return state.reader if isinstance(state, StoredPinState) else Reader(is_inline=True)


def pages_of(state: PinState) -> Pages[Sequence[tuple[bytes, bytes]]]:
    """Return ``state.pages()`` for ``async for``. The caller lets other tasks run after each page."""
    return reader_of(state).each(state.pages(), ahead=limits.PAGES_AHEAD)


def reading[T](state: PinState, batches: Iterable[T]) -> Pages[T]:
    """Wrap ``batches`` for ``async for``, as :func:`pages_of` does.

    The iterator may run in a thread. It may read ``state``, but nothing that other tasks change.
    """
    return reader_of(state).each(batches)


async def look_up(state: PinState, cids: Iterable[bytes]) -> None:
    """Cache the pins of ``cids`` (at most a page), so that a ``get`` soon afterwards needs no disk read.

    The cache also serves the states that follow ``state``. Other tasks run only if the disk is slow.
    """
    if isinstance(state, StoredPinState) and (unknown := state.unknown(cids)):
        await state.reader.look_up(state.lookups.fetch, unknown)


def look_up_here(state: PinState, cids: Iterable[bytes]) -> bool:
    """Do as :func:`look_up`, but return False instead of waiting for a slow disk."""
    if isinstance(state, StoredPinState) and (unknown := state.unknown(cids)):
        return state.reader.look_up_here(state.lookups.fetch, unknown) == len(unknown)
    return True
