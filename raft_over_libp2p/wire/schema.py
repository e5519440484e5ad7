"""The structs of hashicorp/raft's messages, with the fields and the types that Go declares.

This layer converts between bytes and dictionaries without loss. For example, it distinguishes nil
from an empty value, so a decoded message of a Go peer can be encoded to the same bytes.
:func:`values_of` and :func:`message_of` convert between the dictionaries and the messages of
``core``.

A struct, including its embedded RPC header, is written as a map with all fields, sorted by key. It
is read from a map in any order, or from an array in the order of declaration. Source:
hashicorp/raft ``commands.go``, ``log.go``, ``configuration.go``.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from typing import Any, Final, TypeAlias, get_args

from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import Request, Response
from raft_over_libp2p.errors import FrameTooLarge, MalformedMessage
from raft_over_libp2p.wire import msgpack_writer as pack
from raft_over_libp2p.wire.msgpack_reader import MsgpackReader

Values: TypeAlias = dict[str, Any]
"""The values of a struct by Go field name. The ``GoType`` of a field determines its type."""


@dataclass(frozen=True, slots=True)
class GoType:
    """The functions that decode and encode a Go type, and its zero value."""

    read: Callable[[MsgpackReader], Any]
    write: Callable[[Any], bytes]
    zero: Any = None


class GoStruct:
    """A Go struct. ``fields`` are in the order of declaration, embedded ones first.

    ``flags`` are boolean keys that Go does not declare, and skips. They are written only if they are true,
    and are absent from the values otherwise.
    """

    def __init__(self, fields: Mapping[str, GoType], flags: tuple[str, ...] = ()) -> None:
        self._fields = dict(fields)
        self._flags = flags
        self._in_order = list(self._fields.items())
        self._by_key = {name.encode(): (name, field.read) for name, field in fields.items()}
        self._by_key |= {name.encode(): (name, MsgpackReader.read_bool) for name in flags}
        self._zero: Values = {name: field.zero for name, field in fields.items()}
        self._writers = [
            (pack.pack_text(name), name, self._fields[name].write)
            for name in sorted(self._fields, key=str.encode)
        ]

    def read(self, reader: MsgpackReader, onto: Values | None = None) -> Values:
        """Decode a struct. Missing fields have the value in ``onto``, or their zero value.

        nil is a struct with zero values. If a key occurs several times, the last one counts.
        Unknown keys and additional array elements are ignored.

        Raises:
            MoreBytesNeeded, MalformedMessage, FrameTooLarge: see :class:`MsgpackReader`.

        """
        if reader.read_nil():
            return dict(self._zero)
        values = dict(self._zero if onto is None else onto)
        is_map = reader.is_at_map()
        count = reader.read_length()
        if count is None:
            raise MalformedMessage("a message is neither a map nor an array")
        reader.enter()
        if is_map:
            for _ in range(count // 2):
                key = reader.read_text(limits.MAX_SMALL_FIELD_BYTES)
                known = self._by_key.get(key)
                if not key:
                    # Go's decoder panics and rejects the message.
                    raise MalformedMessage("a field has an empty name")
                if known is None:
                    reader.skip()
                else:
                    values[known[0]] = known[1](reader)
        else:
            for name, field in self._in_order[:count]:
                values[name] = field.read(reader)
            for _ in range(len(self._in_order), count):
                reader.skip()
        reader.depth -= 1
        return values

    def write(self, values: Values) -> bytes:
        """Encode the struct exactly as Go does. ``values`` must contain every field."""
        flags = [pack.pack_text(name) + _TRUE for name in self._flags if values.get(name)]
        parts = [pack.pack_map_header(len(self._fields) + len(flags))]
        for key, name, write in self._writers:
            parts += (key, write(values[name]))
        return b"".join(parts + flags)


_TRUE: Final = pack.pack_bool(True)  # noqa: FBT003 - the value to encode
_RENAMED: Final = {"prev_log_index": "PrevLogEntry", "size_bytes": "Size"}
_NAMES: Final = {
    message_type: [
        (field.name, _RENAMED.get(field.name) or field.name.title().replace("_", ""))
        for field in fields(message_type)
    ]
    for message_type in get_args(Request | Response)
}
"""The fields of each message, by their Python and Go names, for example last_log and LastLog."""


def values_of(message: Request | Response) -> Values:
    """Return the fields of ``message`` by Go name."""
    return {go_name: getattr(message, name) for name, go_name in _NAMES[type(message)]}


def message_of[Message: Request | Response](message_type: type[Message], values: Values) -> Message:
    """Return a message with the fields that ``values`` contains by Go name."""
    names = _NAMES[message_type]
    return message_type(**{name: values[go_name] for name, go_name in names if go_name in values})


def read_slice[T](
    reader: MsgpackReader, read_element: Callable[[MsgpackReader], T], max_length: int
) -> list[T] | None:
    """Decode a Go slice of at most ``max_length`` elements. Return None for nil."""
    if reader.read_nil():
        return None
    length = reader.read_length()
    if length is None:
        raise MalformedMessage("a list is neither an array nor a map")
    if length > max_length:
        raise FrameTooLarge(f"a list of {length} elements exceeds the limit of {max_length}")
    reader.enter()
    elements = [read_element(reader) for _ in range(length)]
    reader.depth -= 1
    return elements


def slice_of(element: GoType, max_length: int) -> GoType:
    """Return the type of a Go slice. Its values are lists, or None for nil."""

    def write(elements: list[Any] | None) -> bytes:
        if elements is None:
            return pack.NIL
        return pack.pack_array_header(len(elements)) + b"".join(map(element.write, elements))

    return GoType(lambda reader: read_slice(reader, element.read, max_length), write)


def _raw(max_bytes: int) -> GoType:
    return GoType(lambda reader: reader.read_raw(max_bytes), pack.pack_raw)


def _text(max_bytes: int) -> GoType:
    return GoType(lambda reader: reader.read_text(max_bytes), pack.pack_raw, b"")


_UINT64: Final = GoType(lambda reader: reader.read_uint(0xFFFF_FFFF_FFFF_FFFF), pack.pack_uint, 0)
_UINT8: Final = GoType(lambda reader: reader.read_uint(0xFF), pack.pack_uint, 0)
_INT: Final = GoType(MsgpackReader.read_int, pack.pack_int, 0)
_BOOL: Final = GoType(MsgpackReader.read_bool, pack.pack_bool, zero=False)
_TIME: Final = GoType(MsgpackReader.read_time, pack.pack_raw)
_SMALL_RAW: Final = _raw(limits.MAX_SMALL_FIELD_BYTES)
_PAYLOAD: Final = _raw(limits.MAX_ENTRY_DATA_BYTES)
_SMALL_TEXT: Final = _text(limits.MAX_SMALL_FIELD_BYTES)

ERROR_TEXT: Final = _text(limits.MAX_SMALL_FRAME_BYTES)
"""The error text before every response; empty if the call succeeded."""

LOG: Final = GoStruct(
    {
        "Index": _UINT64,
        "Term": _UINT64,
        "Type": _UINT8,
        "Data": _PAYLOAD,
        "Extensions": _PAYLOAD,
        "AppendedAt": _TIME,
    }
)

_SERVER: Final = GoStruct({"Suffrage": _INT, "ID": _SMALL_TEXT, "Address": _SMALL_TEXT})
CONFIGURATION: Final = GoStruct(
    {"Servers": slice_of(GoType(_SERVER.read, _SERVER.write), limits.MAX_SERVERS)}
)
PEERS: Final = slice_of(_SMALL_RAW, limits.MAX_SERVERS)
"""The configuration format of protocol version 0: the addresses of the voters."""

_HEADER: Final = {"ProtocolVersion": _INT, "ID": _SMALL_RAW, "Addr": _SMALL_RAW}
RPC_HEADER: Final = GoStruct(_HEADER)
APPEND_ENTRIES_RESPONSE: Final = GoStruct(
    {
        **_HEADER,
        "Term": _UINT64,
        "LastLog": _UINT64,
        "Success": _BOOL,
        "NoRetryBackoff": _BOOL,
    },
    flags=("IsLoading",),
)
REQUEST_VOTE_REQUEST: Final = GoStruct(
    {
        **_HEADER,
        "Term": _UINT64,
        "Candidate": _SMALL_RAW,
        "LastLogIndex": _UINT64,
        "LastLogTerm": _UINT64,
        "LeadershipTransfer": _BOOL,
    }
)
REQUEST_VOTE_RESPONSE: Final = GoStruct(
    {**_HEADER, "Term": _UINT64, "Peers": _PAYLOAD, "Granted": _BOOL}
)
REQUEST_PRE_VOTE_REQUEST: Final = GoStruct(
    {**_HEADER, "Term": _UINT64, "LastLogIndex": _UINT64, "LastLogTerm": _UINT64}
)
REQUEST_PRE_VOTE_RESPONSE: Final = GoStruct({**_HEADER, "Term": _UINT64, "Granted": _BOOL})
INSTALL_SNAPSHOT_REQUEST: Final = GoStruct(
    {
        **_HEADER,
        "SnapshotVersion": _INT,
        "Term": _UINT64,
        "Leader": _SMALL_RAW,
        "LastLogIndex": _UINT64,
        "LastLogTerm": _UINT64,
        "Peers": _PAYLOAD,
        "Configuration": _PAYLOAD,
        "ConfigurationIndex": _UINT64,
        "Size": _INT,
    }
)
INSTALL_SNAPSHOT_RESPONSE: Final = GoStruct(
    {**_HEADER, "Term": _UINT64, "Success": _BOOL}, flags=("IsLoading",)
)
TIMEOUT_NOW_REQUEST: Final = RPC_HEADER
TIMEOUT_NOW_RESPONSE: Final = RPC_HEADER


def append_entries_request(entries: GoType) -> GoStruct:
    """Return the struct of the request. ``entries`` is the type of its list of log entries."""
    return GoStruct(
        {
            **_HEADER,
            "Term": _UINT64,
            "Leader": _SMALL_RAW,
            "PrevLogEntry": _UINT64,
            "PrevLogTerm": _UINT64,
            "Entries": entries,
            "LeaderCommitIndex": _UINT64,
        }
    )
