"""Reads a CAR file with one root from a stream (https://ipld.io/specs/transport/car/).

Invariants:

1. Each length is checked before the bytes that it announces are collected. So the reader holds at most
   one block and one piece of the input.
2. The result does not depend on how the input is cut into pieces.
3. The reader checks the framing only. The IPFS daemon checks the hash and the encoding of each block.
"""

from collections.abc import Generator
from typing import Final, NamedTuple

from node.ipfs.multipart import BadUpload
from pinstate.cid import check_cid_bytes, read_varint

type _Reading[T] = Generator[None, None, T]
"""A parsing step: a generator that yields whenever it needs more input."""

MAX_BLOCK_BYTES: Final = 4_000_000
"""Maximum size of a block. A block must fit into one message between IPFS daemons, which is at most 4 MiB."""
MAX_CID_BYTES: Final = 200
"""Maximum size of a CID. Kubo accepts digests of up to 128 bytes."""
MAX_HEADER_BYTES: Final = 64 * 1024
_V0_PREFIX: Final = b"\x12\x20"
_V0_BYTES: Final = 34
_V2_HEADER_BYTES: Final = 40
_MAX_VARINT_BYTES: Final = 9
_MORE_DIGITS: Final = 0x80
# The major types of CBOR (RFC 8949) in a header, and the tag of a CID.
_NUMBER, _BYTES, _TEXT, _ARRAY, _MAP, _TAG = 0, 2, 3, 4, 5, 6
_CID_TAG: Final = 42
_NULL: Final = b"\xf6"
_LONG_ARGUMENTS: Final = {24: 1, 25: 2, 26: 4, 27: 8}


class Block(NamedTuple):
    """A block whose hash is not checked yet."""

    cid: bytes
    data: bytes


class CarReader:
    """Reads one CAR of version 1 or 2. Its methods raise ``BadUpload``, and may not be called after that."""

    def __init__(self) -> None:
        self.root = b""
        """The root CID. It is set before the first block is returned."""
        self._unread = bytearray()
        self._position = 0
        """The file offset of the first unread byte."""
        self._found: list[Block] = []
        self._may_end = False
        self._reading = self._read_file()

    def feed(self, piece: bytes) -> list[Block]:
        """Return the blocks that end in ``piece``."""
        self._unread += piece
        try:
            next(self._reading)
        except ValueError as error:
            raise BadUpload(f"the file is no valid CAR: {error}") from error
        found, self._found = self._found, []
        return found

    def end(self) -> None:
        """Check that the file has a block, and does not end within one."""
        if not (self._position or self._unread):
            raise BadUpload("the CAR file is empty")
        if not self._may_end:
            raise BadUpload("the CAR file is cut short, or has no blocks")

    def _read_file(self) -> _Reading[None]:
        version, roots = yield from self._header()
        end = None
        if version == 2:  # noqa: PLR2004 - it wraps a file of version 1, and may add an index
            header = yield from self._take(_V2_HEADER_BYTES)
            start, size = (int.from_bytes(header[n : n + 8], "little") for n in (16, 24))
            if start < self._position:
                raise ValueError("its data begins within its header")
            while self._position < start:
                yield from self._take(min(start - self._position, MAX_HEADER_BYTES))
            end = start + size
            version, roots = yield from self._header()
        if version != 1:
            raise ValueError(f"it has the version {version}")
        if len(roots) != 1:
            raise BadUpload(f"the CAR file has {len(roots)} roots, but an upload needs exactly one")
        self.root = roots[0]
        yield from self._blocks(end)
        self._may_end = True
        while True:
            self._unread.clear()
            yield

    def _blocks(self, end: int | None) -> _Reading[None]:
        """Read blocks up to the file offset ``end``, or indefinitely if it is None.

        At least one is required.
        """
        while True:
            section = yield from self._section("a block", MAX_CID_BYTES + MAX_BLOCK_BYTES)
            if end is not None and self._position > end:
                raise ValueError("a block lies beyond the end of its data")
            self._found.append(_block_of(section))
            if self._position == end:
                return
            while not self._unread:
                self._may_end = end is None
                yield
            self._may_end = False

    def _header(self) -> _Reading[tuple[int, list[bytes]]]:
        return _HeaderDecoder((yield from self._section("its header", MAX_HEADER_BYTES))).decode()

    def _section(self, what: str, max_bytes: int) -> _Reading[bytes]:
        digits = yield from self._take(1)
        while digits[-1] & _MORE_DIGITS and len(digits) < _MAX_VARINT_BYTES:
            digits += yield from self._take(1)
        if digits[-1] & _MORE_DIGITS:
            raise ValueError(f"the length of {what} is too long")
        size_bytes, _ = read_varint(digits, 0)
        if not 0 < size_bytes <= max_bytes:
            raise ValueError(f"{what} has {size_bytes} bytes, and not 1 to {max_bytes}")
        return (yield from self._take(size_bytes))

    def _take(self, size_bytes: int) -> _Reading[bytes]:
        while len(self._unread) < size_bytes:
            yield
        taken = bytes(self._unread[:size_bytes])
        del self._unread[:size_bytes]
        self._position += size_bytes
        return taken


def _block_of(section: bytes) -> Block:
    end = _V0_BYTES
    if not section.startswith(_V0_PREFIX):
        end = digest_bytes = 0
        for _ in ("version", "codec", "hash function", "length of the digest"):
            digest_bytes, end = read_varint(section, end)
        end += digest_bytes
    if len(section) - end > MAX_BLOCK_BYTES:
        raise ValueError(f"a block has more than {MAX_BLOCK_BYTES} bytes")
    return Block(_checked_cid(section[:end]), section[end:])


def _checked_cid(cid: bytes) -> bytes:
    if len(cid) > MAX_CID_BYTES:
        raise ValueError(f"it has a CID of {len(cid)} bytes")
    check_cid_bytes(cid)
    return cid


class _HeaderDecoder:
    """Decodes the CBOR map with ``version`` and ``roots``. Raises ValueError."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    def decode(self) -> tuple[int, list[bytes]]:
        version, roots = 0, []
        for _ in range(self._argument(_MAP)):
            match self._take(self._argument(_TEXT)):
                case b"version":
                    version = self._argument(_NUMBER)
                case b"roots" if self._data.startswith(_NULL, self._position):
                    self._take(1)
                case b"roots":
                    roots += [self._cid() for _ in range(self._argument(_ARRAY))]
                case key:
                    raise ValueError(f"its header has the unknown key {key[:40]!r}")
        if self._position < len(self._data):
            raise ValueError("its header is longer than its fields")
        return version, roots

    def _cid(self) -> bytes:
        if self._argument(_TAG) == _CID_TAG:
            data = self._take(self._argument(_BYTES))
            if data.startswith(b"\0"):
                return _checked_cid(data[1:])
        raise ValueError("a root is no CID")

    def _argument(self, major_type: int) -> int:
        """Return the value or the length of the next item, which must have ``major_type``."""
        found, argument = divmod(self._take(1)[0], 32)
        if found != major_type or argument > max(_LONG_ARGUMENTS):
            raise ValueError("it does not begin with the header of one")
        if argument in _LONG_ARGUMENTS:
            return int.from_bytes(self._take(_LONG_ARGUMENTS[argument]))
        return argument

    def _take(self, size_bytes: int) -> bytes:
        start, self._position = self._position, self._position + size_bytes
        if self._position > len(self._data):
            raise ValueError("its header ends early")
        return self._data[start : self._position]
