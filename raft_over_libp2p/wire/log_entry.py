"""Encode and decode log entries, in the form that is used in the log file and in messages.

An entry is encoded once, and keeps the result in ``LogEntry.encoded``. This canonical form is Go's,
and depends only on the value of the entry. Go's old log store does not distinguish empty data from
nil. So empty data is always written as an empty string in a command, as Go does for
``Apply([]byte{})``, and as nil in other entries. Empty extensions are nil.

Peers may send other valid forms, which are converted to the canonical one. Usual commands in
canonical form are recognised by patterns, and not encoded again.
"""

from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.errors import MalformedMessage
from raft_over_libp2p.types import CONFIGURATION_TYPES, LogEntry, LogType
from raft_over_libp2p.wire.configuration import decode_configuration
from raft_over_libp2p.wire.go_time import canonical_time
from raft_over_libp2p.wire.msgpack_reader import MoreBytesNeeded, MsgpackReader
from raft_over_libp2p.wire.msgpack_writer import (
    NIL,
    pack_array_header,
    pack_raw,
    pack_uint,
)
from raft_over_libp2p.wire.patterns import UINT, fields, uint_of
from raft_over_libp2p.wire.schema import LOG, GoType, read_slice

_CANONICAL: Final = b"\x86\xaaAppendedAt%b\xa4Data%b\xaaExtensions%b\xa5Index%b\xa4Term%b\xa4Type%c"
_EMPTY: Final = pack_raw(b"")

# The usual entry is a command of 1 byte to 64 KiB, without extensions or with a request ID.
_BEFORE_DATA: Final = fields(
    rb"\x86", AppendedAt=rb"\xaf(\x01.{14})", Data=rb"(?:([\xa1-\xbf])|\xda(?!\0[\0-\x1f])(..))"
)
_AFTER_DATA: Final = fields(
    Extensions=rb"(?:\xc0|\xda\0\x20(.{32}))", Index=UINT, Term=UINT, Type=rb"\0"
)
_TYPES: Final = tuple(LogType)
_COMMAND: Final = LogType.COMMAND


def encode_entry(entry: LogEntry) -> bytes:
    """Return the canonical form of ``entry``, and store it in ``entry.encoded``."""
    if entry.encoded is None:
        entry.encoded = _CANONICAL % (
            pack_raw(entry.appended_at),
            pack_raw(entry.data) if entry.data else _no_data(entry.type),
            pack_raw(entry.extensions) if entry.extensions else NIL,
            pack_uint(entry.index),
            pack_uint(entry.term),
            entry.type,
        )
    return entry.encoded


def _no_data(entry_type: LogType) -> bytes:
    return _EMPTY if entry_type is LogType.COMMAND else NIL


def decode_entry(data: bytes) -> LogEntry:
    """Decode an entry in any valid form, and set ``encoded`` to the canonical one.

    Raises:
        MalformedMessage: the entry is invalid, incomplete, of an unknown type, or followed by other
            data.
        FrameTooLarge: the payload exceeds ``MAX_ENTRY_DATA_BYTES``.

    """
    reader = MsgpackReader(data)
    try:
        entry = _read_entry(reader)
    except MoreBytesNeeded:
        raise MalformedMessage(f"a log entry of {len(data)} bytes is incomplete") from None
    if reader.position != len(data):
        raise MalformedMessage(f"{len(data) - reader.position} bytes follow a log entry")
    return entry


def encode_entries(entries: tuple[LogEntry, ...] | None) -> bytes:
    """Encode the entries of an AppendEntries. None is nil, which a heartbeat contains."""
    if entries is None:
        return NIL
    return pack_array_header(len(entries)) + b"".join(
        [entry.encoded or encode_entry(entry) for entry in entries]
    )


def _read_entries(reader: MsgpackReader) -> tuple[LogEntry, ...] | None:
    entries = read_slice(reader, _read_entry, limits.MAX_APPEND_ENTRIES)
    return None if entries is None else tuple(entries)


ENTRIES: Final = GoType(_read_entries, encode_entries)
"""The type of ``AppendEntriesRequest.Entries``: a tuple of entries with ``encoded`` set."""


def _read_entry(reader: MsgpackReader) -> LogEntry:
    data, start = reader.data, reader.position
    if head := _BEFORE_DATA.match(data, start):
        appended_at, short, long = head.groups()
        begin = head.end()
        end = begin + (short[0] - 0xA0 if short else long[0] << 8 | long[1])
        if tail := _AFTER_DATA.match(data, end):
            extensions, index, term = tail.groups(b"")
            reader.position = stop = tail.end()
            return LogEntry(
                uint_of(index),
                uint_of(term),
                _COMMAND,
                data[begin:end],
                extensions,
                appended_at,
                data[start:stop],
            )
    return _read_any_form(reader)


def _read_any_form(reader: MsgpackReader) -> LogEntry:
    if reader.read_nil():
        raise MalformedMessage("an entry is nil")
    values = LOG.read(reader)
    if values["Type"] >= len(_TYPES):
        raise MalformedMessage(f"entry {values['Index']} has the unknown type {values['Type']}")
    entry = LogEntry(
        values["Index"],
        values["Term"],
        _TYPES[values["Type"]],
        values["Data"] or b"",
        values["Extensions"] or b"",
        canonical_time(values["AppendedAt"]),
    )
    if entry.type in CONFIGURATION_TYPES:
        # Validate the configuration now, because the core decodes it later.
        decode_configuration(entry.data)
    encode_entry(entry)
    return entry
