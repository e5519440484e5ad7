"""Decode msgpack values like go-msgpack v2, according to the Go type of each field.

For example, a field of bytes can be a str, a bin, or an array of small integers, and nil is the
zero value of every type. A general msgpack library does not preserve these differences. It also
creates values before they can be rejected. This reader allocates memory only after it has checked
the length and received the data. Source: go-msgpack v2 ``decode.go``, ``msgpack.go``.
"""

# ruff: noqa: PLR2004 - the numbers are msgpack's type bytes and sizes

from struct import Struct
from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.errors import FrameTooLarge, MalformedMessage
from raft_over_libp2p.wire.msgpack_scanner import StructureScanner

_NIL: Final = 0xC0
_NO_BUDGET: Final = 1 << 62
_NUMBERS: Final = {
    0xCC: Struct(">B"),
    0xCD: Struct(">H"),
    0xCE: Struct(">I"),
    0xCF: Struct(">Q"),
    0xD0: Struct(">b"),
    0xD1: Struct(">h"),
    0xD2: Struct(">i"),
    0xD3: Struct(">q"),
}
_BOOLS: Final = {0xC2: False, 0xC3: True, 0x00: False, 0x01: True, _NIL: False}
_RAW_WIDTHS: Final = {0xD9: 1, 0xDA: 2, 0xDB: 4, 0xC4: 1, 0xC5: 2, 0xC6: 4}
_BINS: Final = frozenset((0xC4, 0xC5, 0xC6))
_CONTAINER_WIDTHS: Final = {0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4}
_COMPACT_TIME_SIZES: Final = frozenset((4, 8, 12))
_TIMESTAMP_EXTENSIONS: Final = (b"\xd6\xff", b"\xd7\xff", b"\xc7\x0c\xff")
_MARSHALLED_TIME_SIZES: Final = {1: 15, 2: 16}


class MoreBytesNeeded(Exception):
    """The data ends within a value. Only used inside ``wire``."""


class MsgpackReader:
    """Decodes consecutive values in ``data``, starting at ``position``.

    No value may extend beyond the offset ``budget_end``.

    Every method raises:
        MoreBytesNeeded: the value is incomplete.
        MalformedMessage: the value does not have the expected type. Go would reject it too.
        FrameTooLarge: a length exceeds its limit or ``budget_end``.
    """

    __slots__ = ("_tokens", "budget_end", "data", "depth", "position")

    def __init__(self, data: bytes, position: int = 0, budget_end: int = _NO_BUDGET) -> None:
        self.data = data
        self.position = position
        self.budget_end = budget_end
        self.depth = 0
        self._tokens = 0

    def peek(self) -> int:
        """Return the next byte without consuming it."""
        if self.position >= len(self.data):
            raise MoreBytesNeeded
        return self.data[self.position]

    def read_nil(self) -> bool:
        """Consume a nil and return True, or return False if the next value is not nil."""
        if self.peek() != _NIL:
            return False
        self.position += 1
        return True

    def read_uint(self, maximum: int) -> int:
        """Return a Go unsigned integer of 0 to ``maximum``; nil is 0."""
        value = self._number()
        if not 0 <= value <= maximum:
            raise MalformedMessage(f"{value} does not fit an unsigned field of at most {maximum}")
        return value

    def read_int(self) -> int:
        """Return a Go ``int`` or ``int64``; nil is 0."""
        value = self._number()
        if value > 0x7FFF_FFFF_FFFF_FFFF:
            raise MalformedMessage(f"{value} does not fit an int64 field")
        return value

    def read_bool(self) -> bool:
        """Return a Go ``bool``: true, false, 1, 0, or nil for false."""
        value = _BOOLS.get(self.peek())
        if value is None:
            raise self._unexpected("a bool")
        self.position += 1
        return value

    def read_raw(self, max_bytes: int) -> bytes | None:
        """Return a Go ``[]byte``: str or bin of any width, a list of numbers, None for nil."""
        if self.read_nil():
            return None
        length = self._raw_length(max_bytes)
        if length is not None:
            return self._take(length)
        count = self.read_length()
        if count is None:
            raise self._unexpected("bytes")
        return self._bytes_of_numbers(count)

    def read_text(self, max_bytes: int) -> bytes:
        """Return a Go ``string`` as bytes (Go does not check that it is UTF-8); nil is empty."""
        if self.read_nil():
            return b""
        length = self._raw_length(max_bytes)
        if length is not None:
            return self._take(length)
        # Go accepts a map for a slice, but not for a string.
        count = None if self.is_at_map() else self.read_length()
        if count is None:
            raise self._unexpected("text")
        return self._bytes_of_numbers(count)

    def read_time(self) -> bytes | None:
        """Return a Go ``time.Time`` in ``MarshalBinary`` form, or as a msgpack timestamp.

        A timestamp is a msgpack extension, or a raw string with go-msgpack's
        ``MsgpackUseNewTimeFormat``. The zero time is nil, for which this returns None.
        """
        if self.read_nil():
            return None
        first = self.peek()
        length = self._raw_length(limits.MAX_SMALL_FIELD_BYTES)
        if length is None:
            return self._timestamp_extension()
        value = self._take(length)
        if length in _COMPACT_TIME_SIZES:
            return value
        # Go accepts MarshalBinary only as a str, not as a bin. Otherwise the logs of Python and Go
        # followers of the same leader could differ.
        if first in _BINS or not length or _MARSHALLED_TIME_SIZES.get(value[0]) != length:
            raise MalformedMessage(f"a value of {length} bytes is not a time")
        return value

    def is_at_map(self) -> bool:
        """Tell whether the next value is a map."""
        return 0x80 <= (first := self.peek()) < 0x90 or first in {0xDE, 0xDF}

    def is_at_raw(self) -> bool:
        """Tell whether the next value is a str or bin."""
        return 0xA0 <= (first := self.peek()) < 0xC0 or first in _RAW_WIDTHS

    def read_length(self) -> int | None:
        """Consume the header of an array or a map. Return the number of values, else None."""
        first = self.peek()
        if 0x80 <= first < 0x90:
            self.position += 1
            count = 2 * (first & 0x0F)
        elif 0x90 <= first < 0xA0:
            self.position += 1
            count = first & 0x0F
        else:
            width = _CONTAINER_WIDTHS.get(first)
            if width is None:
                return None
            count = self._length(width) * (1 if first < 0xDE else 2)
        self._tokens += count
        if self._tokens > limits.MAX_FRAME_TOKENS:
            raise FrameTooLarge(
                f"a message of {self._tokens} values exceeds the limit of {limits.MAX_FRAME_TOKENS}"
            )
        # Every value has at least one byte.
        if self.position + count > self.budget_end:
            raise FrameTooLarge(
                f"a container of {count} values exceeds the size limit of its message"
            )
        return count

    def skip(self) -> None:
        """Skip a value of any type, as Go does for unknown fields."""
        scanner = StructureScanner(self.position, self.budget_end, depth=self.depth)
        if not scanner.advance(self.data):
            raise MoreBytesNeeded
        self.position = scanner.position
        self._tokens += scanner.tokens

    def enter(self) -> None:
        """Increase ``depth`` for a container. The caller decreases it afterwards."""
        self.depth += 1
        if self.depth > limits.MAX_NESTING:
            raise MalformedMessage(f"a message exceeds the nesting limit of {limits.MAX_NESTING}")

    def _number(self) -> int:
        first = self.peek()
        if first < 0x80:
            self.position += 1
            return first
        if first >= 0xE0:
            self.position += 1
            return first - 0x100
        if first == _NIL:
            self.position += 1
            return 0
        form = _NUMBERS.get(first)
        if form is None:
            raise self._unexpected("an integer")
        at = self.position + 1
        if at + form.size > len(self.data):
            raise MoreBytesNeeded
        self.position = at + form.size
        value: int = form.unpack_from(self.data, at)[0]
        return value

    def _raw_length(self, max_bytes: int) -> int | None:
        """Consume the header of a str or a bin, and return its length, or None for other types."""
        first = self.peek()
        if 0xA0 <= first < 0xC0:
            length = first - 0xA0
            self.position += 1
        else:
            width = _RAW_WIDTHS.get(first)
            if width is None:
                return None
            length = self._length(width)
        if length > max_bytes:
            raise FrameTooLarge(f"a field of {length} bytes exceeds the limit of {max_bytes}")
        return length

    def _length(self, width: int) -> int:
        """Consume a type byte and the length after it, which has ``width`` bytes."""
        start = self.position + 1
        self.position = start + width
        if self.position > len(self.data):
            raise MoreBytesNeeded
        return int.from_bytes(self.data[start : self.position])

    def _take(self, size: int) -> bytes:
        start = self.position
        stop = start + size
        if stop > self.budget_end:
            raise FrameTooLarge(
                f"a message of at least {stop} bytes exceeds the limit of {self.budget_end}"
            )
        if stop > len(self.data):
            raise MoreBytesNeeded
        self.position = stop
        return self.data[start:stop]

    def _bytes_of_numbers(self, count: int) -> bytes:
        if count > limits.MAX_SMALL_FIELD_BYTES:
            raise FrameTooLarge(
                f"an array of {count} numbers exceeds the limit of {limits.MAX_SMALL_FIELD_BYTES}"
            )
        return bytes([self.read_uint(0xFF) for _ in range(count)])

    def _timestamp_extension(self) -> bytes:
        for header, size in zip(_TIMESTAMP_EXTENSIONS, (4, 8, 12), strict=True):
            here = self.data[self.position : self.position + len(header)]
            if here == header:
                self.position += len(header)
                return self._take(size)
            if header.startswith(here):
                raise MoreBytesNeeded
        raise self._unexpected("a time")

    def _unexpected(self, wanted: str) -> MalformedMessage:
        return MalformedMessage(
            f"expected {wanted}, found byte {self.data[self.position]:#04x} at {self.position}"
        )
