"""Snapshots of the pinset in Cluster's format (``state.bin``): a sequence of msgpack maps.

Each map is ``{"k": <datastore key without its namespace>, "v": <the pin in protobuf>}``. There is
no header, count or order, and an empty file is an empty pinset. A rollback entry of the log has
the same format.

Source: ``State.Marshal`` and ``Unmarshal`` in IPFS Cluster's ``state/dsstate/datastore.go``.
"""

from collections.abc import Iterable, Iterator
from typing import Final

import msgpack

from pinstate import base32, go_msgpack
from pinstate.cid import InvalidCid, cid_of_datastore_key
from pinstate.errors import MalformedPin, MalformedSnapshot
from pinstate.limits import MAX_RECORD_BYTES, SNAPSHOT_CHUNK_BYTES, UNPACK_SLICE_BYTES
from pinstate.pin_protobuf import canonical
from pinstate.snapshot_pages import usual_pins

_FIELDS: Final = (b"k", b"v")


def write_records(
    pins: Iterable[tuple[bytes, bytes]], chunk_bytes: int = SNAPSHOT_CHUNK_BYTES
) -> Iterator[bytes]:
    """Yield the records of ``pins`` (CID, protobuf) in chunks of about ``chunk_bytes``."""
    parts: list[bytes] = []
    size = 0
    for cid, value in pins:
        key = base32.encode(cid)
        record = b"\x82\xa1k" + go_msgpack.pack_bytes(key) + b"\xa1v" + go_msgpack.pack_bytes(value)
        parts.append(record)
        size += len(record)
        if size >= chunk_bytes:
            yield b"".join(parts)
            parts, size = [], 0
    if parts:
        yield b"".join(parts)


def read_records(chunks: Iterable[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the CID and the canonical protobuf of each pin in a snapshot.

    A record whose key is not a CID is skipped. Go peers create one, with an empty key, from a log
    entry with an unknown field, and do not list it either.

    Raises:
        MalformedSnapshot: the snapshot is malformed, truncated, or has a record above the limit.
            The caller must discard the pins that it got before.

    """
    reader = _Reader()
    for chunk in chunks:
        yield from reader.feed(chunk)
    reader.check_end()


def read_rollback(payload: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the pins of a rollback entry, as :func:`read_records` does.

    A truncated last record is ignored, because Go's decoder ignores it too.

    Raises:
        MalformedSnapshot: the entry is malformed.

    """
    return _Reader().feed(payload)


class _Reader:
    """Decodes records incrementally, within limits."""

    __slots__ = ("_fed_bytes", "_record_end", "_unpacker")

    def __init__(self) -> None:
        self._fed_bytes = 0
        self._record_end = 0
        self._unpacker = msgpack.Unpacker(
            raw=True,
            use_list=False,
            object_pairs_hook=list,
            strict_map_key=False,
            ext_hook=go_msgpack.Extension,
            read_size=UNPACK_SLICE_BYTES,
            max_buffer_size=MAX_RECORD_BYTES + 2 * UNPACK_SLICE_BYTES,
            max_str_len=MAX_RECORD_BYTES,
            max_bin_len=MAX_RECORD_BYTES,
            max_array_len=MAX_RECORD_BYTES,
            max_map_len=MAX_RECORD_BYTES,
        )

    def feed(self, chunk: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the pin of each record that ``chunk`` completes."""
        for start in range(0, len(chunk), UNPACK_SLICE_BYTES):
            piece = chunk[start : start + UNPACK_SLICE_BYTES]
            self._fed_bytes += len(piece)
            records, ends = self._unpack(piece)
            yield from usual_pins(records) or filter(
                None, map(_pin_of, records, ends, strict=False)
            )

    def check_end(self) -> None:
        """Raise MalformedSnapshot if the input ends within a record."""
        if self._record_end != self._fed_bytes:
            raise MalformedSnapshot(
                f"the snapshot is truncated: it ends within a record, at byte {self._fed_bytes}"
            )

    def _unpack(self, piece: bytes) -> tuple[list[object], list[int]]:
        """Return the records that ``piece`` completes, and the position at which each ends."""
        records, ends = [], []
        try:
            self._unpacker.feed(piece)
            for record in self._unpacker:
                # After an incomplete record, tell() is somewhere within it.
                self._record_end = self._unpacker.tell()
                records.append(record)
                ends.append(self._record_end)
        except (ValueError, msgpack.UnpackException) as error:
            raise MalformedSnapshot(
                f"no valid record of a pinset near byte {self._unpacker.tell()}: "
                f"{str(error) or type(error).__name__}"
            ) from None
        return records, ends


def _pin_of(record: object, end: int) -> tuple[bytes, bytes] | None:
    """Return the CID and the canonical value of a record, or None if its key is not a CID."""
    try:
        key, value = _key_and_value(record)
        cid = cid_of_datastore_key(key)
    except InvalidCid:
        return None
    except ValueError as error:
        raise MalformedSnapshot(f"the record that ends at byte {end}: {error}") from None
    try:
        return cid, canonical(value, cid)
    except MalformedPin as error:
        raise MalformedSnapshot(f"the record that ends at byte {end}: {error}") from None


def _key_and_value(record: object) -> tuple[bytes, bytes]:
    if type(record) is list and len(record) == len(_FIELDS):  # The usual form; a match is slower.
        (first, key), (second, value) = record
        if (first, second) == _FIELDS and type(key) is bytes and type(value) is bytes:
            return key, value
    # Go decodes these records without ErrorIfNoField.
    pairs = go_msgpack.read_struct(record, _FIELDS, skip_unknown=True)
    known = {name: go_msgpack.read_bytes(item) for name, item in pairs if name in _FIELDS}
    return known.get(b"k", b""), known.get(b"v", b"")
