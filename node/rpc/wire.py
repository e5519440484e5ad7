"""Encodes and decodes the messages of go-libp2p-gorpc.

A request is a ServiceID and an argument; an answer is a header and a reply. All are objects of the
old msgpack specification (``raw`` strings, no ``bin``), one after another without framing. Each
call has its own stream. Source: go-libp2p-gorpc v0.6.0, ``client.go`` and ``server.go``.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

import msgpack

from node.rpc.limits import MAX_RPC_ERROR_BYTES, MAX_RPC_MESSAGE_BYTES, MAX_RPC_NAME_BYTES
from pinstate import go_msgpack
from raft_over_libp2p.errors import FrameTooLarge, MalformedMessage

PROTOCOL_ID: Final = "/ipfscluster/1.0/rpc"
"""IPFS Cluster's RPC protocol. It is the same in all versions of IPFS Cluster."""
EMPTY_STRUCT: Final = b"\x80"
"""The argument of methods without arguments, and the reply of the Consensus methods."""
NIL: Final = b"\xc0"
"""The reply that follows an error."""
_RAW_32: Final = b"\xdb"
_RAW_32_HEAD_BYTES: Final = 5
_MAX_RAW_16_BYTES: Final = 0xFFFF
_MIN_PIECE_BYTES: Final = 1024
"""Smaller pieces of a string are joined, because each piece has an overhead in memory."""


class ErrorType(IntEnum):
    """The side that caused an error (gorpc ``errors.go``)."""

    APPLICATION = 0
    SERVER = 1
    CLIENT = 2
    AUTHORISATION = 3


@dataclass(frozen=True, eq=False)
class ServiceID:
    """The name of a method, such as ``Consensus.LogPin``."""

    service: str
    method: str

    def __str__(self) -> str:
        return f"{self.service}.{self.method}"

    def __eq__(self, other: object) -> bool:
        """Compare only the names, so that a declared method equals the header of its calls."""
        return isinstance(other, ServiceID) and str(self) == str(other)

    def __hash__(self) -> int:
        return hash(str(self))


@dataclass(frozen=True, slots=True)
class ResponseHeader:
    """The header of an answer; ``error`` is empty if the call succeeded."""

    service_id: ServiceID
    error: str = ""
    error_type: ErrorType = ErrorType.APPLICATION


def encode_object(value: object) -> bytes:
    """Encode one msgpack object as Go does: texts and bytes both become ``raw`` strings."""
    return msgpack.packb(value, use_bin_type=False)  # type: ignore[no-any-return]


def without_empty(fields: Mapping[str, object]) -> dict[str, object]:
    """Return the fields that Go's ``omitempty`` keeps."""
    return {key: value for key, value in fields.items() if value}


def read_text(value: object) -> str:
    """Return a decoded string as text; nil is empty. Bytes that are not UTF-8 are replaced.

    Raises:
        ValueError: ``value`` is not a string.

    """
    return go_msgpack.read_bytes(value).decode("utf-8", "replace")


def encode_service_id(service_id: ServiceID) -> bytes:
    """Return the header of a request."""
    return (
        b"\x82\xa4Name"
        + encode_object(service_id.service)
        + b"\xa6Method"
        + encode_object(service_id.method)
    )


def encode_response_header(header: ResponseHeader) -> bytes:
    """Return the header of an answer. Like Go, omit empty fields."""
    service = b"\xa7Service" + encode_service_id(header.service_id)
    if not header.error:
        return b"\x81" + service
    error = b"\xa5Error" + encode_object(header.error)
    if header.error_type is ErrorType.APPLICATION:
        return b"\x82" + service + error
    return b"\x83" + service + error + b"\xa7ErrType" + bytes([header.error_type])


def encode_error_answer(
    service_id: ServiceID, text: str, error_type: ErrorType = ErrorType.APPLICATION
) -> bytes:
    """Return the whole answer to a call that failed. A long ``text`` is cut."""
    return encode_response_header(ResponseHeader(service_id, shortened(text), error_type)) + NIL


def shortened(text: str, max_bytes: int = MAX_RPC_ERROR_BYTES) -> str:
    """Return the start of ``text`` that fits into ``max_bytes`` of valid UTF-8."""
    return text.encode(errors="replace")[:max_bytes].decode(errors="ignore")


def encode_bytes(data: bytes) -> bytes:
    """Return ``data``, such as a multiaddr or the multihash of a peer ID, as an argument."""
    return encode_object(data)


def encode_joined(pieces: Sequence[bytes]) -> bytes:
    """As :func:`encode_bytes` of the joined ``pieces``, but copy long data only once."""
    if (size_bytes := sum(map(len, pieces))) > _MAX_RAW_16_BYTES:
        return b"".join([_RAW_32, size_bytes.to_bytes(4), *pieces])
    return encode_bytes(b"".join(pieces))


def view_bytes(data: bytes) -> bytes | memoryview:
    """As :func:`decode_bytes`, but do not copy a long string."""
    if _long_string_bytes(data) == len(data):
        return memoryview(data)[_RAW_32_HEAD_BYTES:]
    return decode_bytes(data)


def _long_string_bytes(data: bytes | bytearray) -> int | None:
    """Return the encoded size of the long string with which ``data`` begins, if it does."""
    if data.startswith(_RAW_32) and len(data) >= _RAW_32_HEAD_BYTES:
        return _RAW_32_HEAD_BYTES + int.from_bytes(data[1:_RAW_32_HEAD_BYTES])
    return None


def decode_bytes(data: bytes) -> bytes:
    """Return the byte string in an argument.

    Raises:
        MalformedMessage: the argument is not a byte string.

    """
    value = decode_object(data)
    if not isinstance(value, bytes):
        raise MalformedMessage("the argument is not a byte string")
    return value


def decode_service_id(data: bytes) -> ServiceID:
    """Return the method that a request's header names.

    Raises:
        MalformedMessage: it is not a ServiceID, or a name is longer than gorpc allows.

    """
    return _service_id(decode_object(data))


def decode_response_header(data: bytes) -> ResponseHeader:
    """Decode the header of an answer.

    Raises:
        MalformedMessage: it is not such a header.

    """
    fields = read_map(decode_object(data))
    error = fields.get("Error") or b""
    kind = fields.get("ErrType") or 0
    if not isinstance(error, bytes) or not isinstance(kind, int) or kind not in set(ErrorType):
        raise MalformedMessage("the answer's header has a wrong Error or ErrType")
    return ResponseHeader(
        _service_id(fields.get("Service")), error.decode("utf-8", "replace"), ErrorType(kind)
    )


def decode_object(data: bytes) -> object:
    """Decode one msgpack object; strings become bytes.

    Raises:
        MalformedMessage: ``data`` is not one whole object.

    """
    try:
        return msgpack.unpackb(data, raw=True, strict_map_key=False)
    except (ValueError, TypeError, msgpack.StackError, msgpack.ExtraData) as error:
        # TypeError: the key of a map is a map or an array.
        raise MalformedMessage(f"not a msgpack object: {error}") from error


def read_map(value: object) -> dict[str, object]:
    """Return the values of a decoded map by the names of its keys.

    Raises:
        MalformedMessage: ``value`` is not a map.

    """
    if not isinstance(value, dict):
        raise MalformedMessage("a map is expected")
    return {
        key.decode("utf-8", "replace"): item
        for key, item in value.items()
        if isinstance(key, bytes)
    }


def _service_id(value: object) -> ServiceID:
    fields = read_map(value)
    names = []
    for key in ("Name", "Method"):
        name = fields.get(key) or b""
        if not isinstance(name, bytes) or len(name) > MAX_RPC_NAME_BYTES:
            raise MalformedMessage(f"the header's {key} is not a short string")
        names.append(name.decode("utf-8", "replace"))
    return ServiceID(names[0], names[1])


class ObjectReader:
    """Splits a stream of bytes into msgpack objects without decoding them.

    Feed it the received data; ``take`` returns the bytes of the next whole object. Data that was not
    taken may have ``max_bytes``. The work is linear in the number of bytes, however they are split,
    because the C unpacker continues where it stopped.
    """

    def __init__(self, max_bytes: int = MAX_RPC_MESSAGE_BYTES) -> None:
        self._max_bytes = max_bytes
        self._buffer = bytearray()
        """Bytes that were fed and not yet taken."""
        self._string: list[bytes] = []
        """Replaces the buffer while a long string arrives. Growing buffers would copy it many times."""
        self._string_bytes = 0
        self._held_bytes = 0
        self._restart()

    def _restart(self) -> None:
        self._taken_bytes = 0
        self._unpacker = msgpack.Unpacker(
            raw=True,
            strict_map_key=False,
            max_buffer_size=self._max_bytes,
            read_size=min(4096, self._max_bytes),
        )

    @property
    def rest(self) -> bytes:
        """The bytes that were fed and not taken."""
        return b"".join(self._string or [self._buffer])

    def feed(self, data: bytes) -> None:
        """Add received ``data``.

        Raises:
            FrameTooLarge: more than ``max_bytes`` were fed and not taken.

        """
        if self._held_bytes + len(data) > self._max_bytes:
            raise FrameTooLarge(f"an RPC message is over {self._max_bytes} bytes")
        self._held_bytes += len(data)
        if not self._string:
            self._buffer += data
            self._unpacker.feed(data)
        elif len(self._string[-1]) < _MIN_PIECE_BYTES:
            self._string[-1] += data
        else:
            self._string.append(data)

    def take(self) -> bytes | None:
        """Return the next whole object, or None if more data is needed.

        Raises:
            MalformedMessage: the data is not msgpack.

        """
        if self._string:
            return self._take_string()
        try:
            self._unpacker.skip()
        except msgpack.OutOfData:
            if size_bytes := _long_string_bytes(self._buffer):
                self._string, self._string_bytes = [bytes(self._buffer)], size_bytes
                self._buffer.clear()
                self._restart()
            return None
        except (ValueError, msgpack.StackError) as error:
            raise MalformedMessage(f"not a msgpack object: {error}") from error
        length = self._unpacker.tell() - self._taken_bytes
        self._taken_bytes += length
        self._held_bytes -= length
        whole = bytes(memoryview(self._buffer)[:length])
        del self._buffer[:length]
        return whole

    def _take_string(self) -> bytes | None:
        if self._held_bytes < self._string_bytes:
            return None
        data, self._string, self._held_bytes = self.rest, [], 0
        self.feed(data[self._string_bytes :])
        return data[: self._string_bytes]
