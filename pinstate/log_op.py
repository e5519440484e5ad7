"""Operations on the pinset: the content of log entries (``LogOp`` in IPFS Cluster's consensus/raft).

IPFS Cluster 1.x defines the operations 1 and 2. This project adds 3 and 4, which set and remove the
address of a peer. Their multiaddr is inside the pin's CID (CIDv1, raw, identity multihash): Go peers
ignore an operation of unknown type, but reject an entry with an unknown field.
"""

import re
from enum import IntEnum
from typing import Final

import base58
from msgspec import Struct

from pinstate import go_msgpack, pin_msgpack
from pinstate.cid import identity_multiaddr_cid, multiaddr_of_identity_cid
from pinstate.deprecation import DataclassFields, warn_deprecated
from pinstate.errors import MalformedOperation, UnstorablePin
from pinstate.listable import listable
from pinstate.multiaddr_check import parse_multiaddr
from pinstate.pin import Pin, valid_text


class LogOpType(IntEnum):
    """The kind of an operation. The numbers are part of the log's format."""

    PIN = 1
    UNPIN = 2
    ADD_PEER = 3
    RM_PEER = 4


_TYPES: Final[dict[int, LogOpType]] = {int(member): member for member in LogOpType}
_PEER_TYPES: Final = frozenset({LogOpType.ADD_PEER, LogOpType.RM_PEER})
_FIELDS: Final = (b"s", b"t", b"c", b"p")
_SPAN_FIELDS: Final = (b"TraceID", b"SpanID", b"TraceOptions", b"Tracestate")
_P2P_CODE: Final = b"\xa5\x03"
"""The multiaddr protocol p2p (421) as a varint."""


class LogOp(Struct, frozen=True, gc=False):
    """One operation: :meth:`pin`, :meth:`unpin`, :meth:`add_peer` or :meth:`rm_peer`."""

    type: int
    """A :class:`LogOpType`, or an unknown number from a peer. The state ignores the latter."""
    subject: Pin
    """The pin to add or remove. An operation on a peer has the multiaddr in the pin's CID."""

    @staticmethod
    def pin(pin: Pin) -> LogOp:
        """Return the operation that adds ``pin``, or replaces the pin with the same CID."""
        return LogOp(LogOpType.PIN, pin)

    @staticmethod
    def unpin(pin: Pin) -> LogOp:
        """Return the operation that removes the pin with the CID of ``pin``."""
        return LogOp(LogOpType.UNPIN, pin)

    @staticmethod
    def add_peer(multiaddr: bytes | str) -> LogOp:
        """Return the operation that sets a peer's address: ``/ip4/.../tcp/.../p2p/<ID>``.

        Raises:
            ValueError: ``multiaddr`` is malformed, or has no peer ID.

        """
        address = bytes(parse_multiaddr(multiaddr).to_bytes())
        _peer_in(address)
        return LogOp(LogOpType.ADD_PEER, Pin(cid=identity_multiaddr_cid(address)))

    @staticmethod
    def rm_peer(peer: bytes) -> LogOp:
        """Return the operation that removes the address of the peer with this multihash."""
        if not 0 < len(peer) < 0x80:  # noqa: PLR2004 - a length of one byte
            raise ValueError(f"a peer ID has 1 to 127 bytes, this has {len(peer)}")
        address = _P2P_CODE + bytes((len(peer),)) + peer
        return LogOp(LogOpType.RM_PEER, Pin(cid=identity_multiaddr_cid(address)))

    @property
    def multiaddr(self) -> bytes:
        """The multiaddr of an operation on a peer.

        Raises:
            ValueError: this operation has none.

        """
        if self.type not in _PEER_TYPES:
            raise ValueError(f"operation {self.type} has no multiaddr")
        return multiaddr_of_identity_cid(self.subject.cid)

    @property
    def peer(self) -> bytes:
        """The peer ID in :attr:`multiaddr`, as a multihash. Raises the same errors."""
        return _peer_in(self.multiaddr)

    def encode(self) -> bytes:
        """Return the log entry. It has every field, because Go decodes an entry over the last one.

        :meth:`OpCodec.encode` also checks that peers can decode and store the operation.
        """
        pin = pin_msgpack.encode_every_field(self.subject)
        return b"\x84\xa1s\xc0\xa1t\xc0\xa1c" + pin + b"\xa1p" + go_msgpack.pack_int(self.type)

    @staticmethod
    def decode(data: bytes) -> LogOp:
        """Return the operation in a log entry.

        The tracing fields ``s`` and ``t`` are checked and dropped. Trailing bytes are ignored.

        Raises:
            MalformedOperation: ``data`` is not an operation. It may be a rollback entry.

        """
        try:
            return _op_of(go_msgpack.unpack_first(data))
        except ValueError as error:
            raise MalformedOperation(f"not an operation on the pinset: {error}") from None

    # -- deprecated forms

    __dataclass_fields__ = DataclassFields()

    def explicit_form(self) -> bytes:
        """Deprecated: use :meth:`encode`."""
        warn_deprecated("LogOp.explicit_form", "LogOp.encode")
        return self.encode()

    def go_form(self) -> bytes:
        """Deprecated: use :meth:`encode`. Returns the entry as Go writes it, without empty fields."""
        warn_deprecated("LogOp.go_form", "LogOp.encode")
        fields = []
        if self.subject != _ZERO_PIN:
            fields.append(b"\xa1c" + pin_msgpack.encode_pin(self.subject))
        if self.type:
            fields.append(b"\xa1p" + go_msgpack.pack_int(self.type))
        return go_msgpack.pack_map_header(len(fields)) + b"".join(fields)


class OpCodec:
    """Converts between operations and log entries."""

    __slots__ = ()

    def encode(self, op: LogOp) -> bytes:
        """Return the log entry of ``op``. A time that Go cannot list becomes the nearest one that it can.

        Raises:
            UnstorablePin: a Go peer could not store the pin, or could not list it.
            ValueError: no peer could decode the entry, because the pin has a malformed CID, peer
                ID or multiaddr.

        """
        pin_msgpack.check_decodable(op.subject)
        if op.type == LogOpType.PIN:
            op = LogOp(op.type, listable(op.subject))
        return op.encode()

    def decode(self, data: bytes) -> LogOp:
        """Return the operation in a log entry, in a form that the state can hold.

        A Go leader commits a name or metadata that is not UTF-8, and tells its client that the pin was
        added. So the pin is kept, with U+FFFD for those bytes. Errors are those of :meth:`LogOp.decode`.
        """
        op = LogOp.decode(data)
        pin = op.subject
        if op.type != LogOpType.PIN or (pin.name.isascii() and not pin.metadata):
            return op
        pairs = sorted((pin.metadata or {}).items())
        texts = pin.name + "".join(map("".join, pairs))
        if texts.isascii() or not _SURROGATE.search(texts):
            return op
        metadata = {valid_text(key): valid_text(value) for key, value in pairs}
        return LogOp(op.type, pin.replace(name=valid_text(pin.name), metadata=metadata or None))

    def check(self, data: bytes) -> None:
        """Raise the errors of :meth:`encode` for a log entry that another peer has encoded."""
        op = LogOp.decode(data)
        if op.type == LogOpType.PIN and listable(op.subject) is not op.subject:
            raise UnstorablePin("the times of a pin must be from 0001-01-01 to 9999-12-30")


def _op_of(value: object) -> LogOp:
    number, pin = 0, _ZERO_PIN
    for key, item in go_msgpack.read_struct(value, _FIELDS):
        if key == b"c":
            pin = pin_msgpack.pin_of_unpacked(item)
        elif key == b"p":
            number = go_msgpack.read_int(item)
        elif item is None:
            continue
        elif key == b"s":
            go_msgpack.read_struct(item, _SPAN_FIELDS)
        else:
            go_msgpack.read_bytes(item)
    return LogOp(_TYPES.get(number, number), pin)


def _peer_in(address: bytes) -> bytes:
    """Return the multihash of the peer ID in a multiaddr."""
    from multiaddr.exceptions import ProtocolLookupError
    from multiaddr.protocols import P_P2P

    try:
        peer = parse_multiaddr(address).value_for_protocol(P_P2P)
    except ProtocolLookupError as error:
        raise ValueError(f"multiaddr {address.hex()} has no peer ID: {error}") from None
    return base58.b58decode(str(peer))


_ZERO_PIN: Final = Pin()
_SURROGATE: Final = re.compile("[\udc80-\udcff]")
