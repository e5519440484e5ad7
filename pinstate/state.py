"""The pinset: the state that IPFS Cluster's log builds."""

from __future__ import annotations

import hashlib
import heapq
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from operator import eq

from rpds import HashTrieMap

from pinstate.cid import cid_bytes
from pinstate.limits import PAGE_PINS, SNAPSHOT_CHUNK_BYTES
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin import Pin
from pinstate.pin_protobuf import decode_pin, encode_pin, read_outline
from pinstate.snapshot import read_records, read_rollback, write_records


class PinState:
    """An immutable map from CID to pin. Every change returns a new state that shares the rest.

    A reference to a state is a snapshot: it costs nothing, and later changes do not affect it.
    The map holds each pin in its protobuf form, as snapshots do. That form has whole seconds and
    no user allocations (see :mod:`pinstate.pin_protobuf`).
    """

    __slots__ = ("_digest", "_pins")
    _pins: HashTrieMap[bytes, bytes]
    _digest: str

    def __init__(self, pins: Iterable[Pin] = ()) -> None:
        # Given a generator, HashTrieMap can swallow the KeyboardInterrupt of a Ctrl-C. So it gets a dict.
        self._pins = HashTrieMap({pin.cid: encode_pin(pin) for pin in pins})
        self._digest = ""

    def apply(self, ops: Sequence[LogOp]) -> PinState:
        """Return the state after ``ops``, in order.

        Operations on peers, of unknown types, and on the undefined CID change nothing.

        Raises:
            UnstorablePin: one of the pins cannot be stored. Apply the operations one by one to
                find it: Go peers apply the others, and mark their state as inconsistent.

        """
        pins = self._pins
        for op in ops:
            cid = op.subject.cid
            if op.type == LogOpType.PIN:
                value = encode_pin(op.subject)
                if cid:
                    pins = pins.insert(cid, value)
            elif op.type == LogOpType.UNPIN:
                pins = pins.discard(cid)
        return _state_of(pins)

    def get(self, cid: bytes | str | Pin | None) -> Pin | None:
        """Return the pin of ``cid``, or None.

        Like ``in``, this takes the bytes or the text of a CID, or a ``Pin`` for its CID. A value that
        names no CID, such as None, is not pinned.
        """
        key = _key_of(cid)
        value = None if key is None else self._value(key)
        return None if key is None or value is None else decode_pin(value, key)

    def encoded(self, cid: bytes) -> bytes | None:
        """Return the protobuf form of the pin of ``cid``, or None. This is much faster than :meth:`get`."""
        return self._value(cid)

    # A subclass that keeps its pins elsewhere overrides these two, pages, __len__, apply and merge.

    def _value(self, cid: bytes) -> bytes | None:
        return self._pins.get(cid)

    def _items(self) -> Iterable[tuple[bytes, bytes]]:
        return self._pins.items()

    def pages(self) -> Iterator[Sequence[tuple[bytes, bytes]]]:
        """Yield the CID and the protobuf form of all pins, in the order of :meth:`list`.

        A page has 1 to ``PAGE_PINS`` pins, so a task can let others run after each one.
        """
        cids = sorted(self._pins)
        for start in range(0, len(cids), PAGE_PINS):
            yield [(cid, self._pins[cid]) for cid in cids[start : start + PAGE_PINS]]

    def page_after(self, cid: bytes) -> Sequence[tuple[bytes, bytes]]:
        """Return a page like those of :meth:`pages`, with the pins that follow ``cid``. Empty at the end."""
        cids = heapq.nsmallest(PAGE_PINS, (each for each in self._pins if each > cid))
        return [(each, self._pins[each]) for each in cids]

    def list(self) -> Iterator[Pin]:
        """Yield all pins in the order of their CID bytes."""
        for cid, value in chain.from_iterable(self.pages()):
            yield decode_pin(value, cid)

    def unordered(self) -> Iterator[Pin]:
        """Yield all pins in no fixed order. Unlike :meth:`list`, this begins without sorting them."""
        for cid, value in self._items():
            yield decode_pin(value, cid)

    def outlines(self) -> Iterator[tuple[bytes, int | None, Sequence[bytes]]]:
        """Yield the CID, expiry and allocations of each pin, in no fixed order.

        This takes a fifth of the time of :meth:`list`, and begins without sorting a million CIDs.
        """
        for cid, value in self._items():
            yield cid, *read_outline(value)

    def digest(self) -> str:
        """Return a SHA2-256 of the pinset in hex, equal for equal pinsets only.

        The hash covers the CID and the protobuf form of each pin, in the order of the CIDs. The
        length of each value precedes it (8 bytes, big endian).
        """
        deque(self.digest_steps(), maxlen=0)
        return self._digest

    def digest_steps(self) -> Iterator[None]:
        """Compute :meth:`digest` a page at a time. After the last step, that method returns at once."""
        if not self._digest:
            digest = hashlib.sha256()
            for page in self.pages():
                for part in chain.from_iterable(page):
                    digest.update(len(part).to_bytes(8, "big"))
                    digest.update(part)
                yield
            self._digest = digest.hexdigest()

    def merge(self, payload: bytes) -> PinState:
        """Return the state with the pins of a rollback entry added. As in Go, none is removed.

        Raises:
            MalformedSnapshot: ``payload`` is not a rollback entry.

        """
        return _state_of(self._pins.update(dict(read_rollback(payload))))

    def snapshot_chunks(self, chunk_bytes: int = SNAPSHOT_CHUNK_BYTES) -> Iterator[bytes]:
        """Yield this state as the bytes of a Go snapshot (``state.bin``), in no fixed order."""
        return write_records(self._items(), chunk_bytes)

    def restore(self, chunks: Iterable[bytes]) -> PinState:
        """Return the state that a snapshot holds, without the pins of this one.

        Raises:
            MalformedSnapshot: ``chunks`` are not a whole snapshot.

        """
        return _state_of(HashTrieMap(read_records(chunks)))

    def __iter__(self) -> Iterator[Pin]:
        """Yield the pins, as :meth:`list` does."""
        return self.list()

    def __contains__(self, cid: object) -> bool:
        key = _key_of(cid)
        return key is not None and self._value(key) is not None

    def __len__(self) -> int:
        return len(self._pins)

    def __eq__(self, other: object) -> bool:
        if type(self) is PinState and type(other) is PinState:
            return self._pins == other._pins
        if not isinstance(other, PinState) or len(self) != len(other):
            return False
        ours, theirs = chain.from_iterable(self.pages()), chain.from_iterable(other.pages())
        return all(map(eq, ours, theirs, strict=False))

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"PinState({len(self)} pins)"


def _key_of(value: object) -> bytes | None:
    """Return the CID that ``value`` names, or None. CIDs of other libraries count by their text."""
    if isinstance(value, Pin):
        value = value.cid
    try:
        return cid_bytes(value if isinstance(value, bytes | bytearray | memoryview) else str(value))
    except ValueError:
        return None


def _state_of(pins: HashTrieMap[bytes, bytes]) -> PinState:
    state = PinState()
    state._pins = pins  # noqa: SLF001 - the other half of the constructor
    return state
