"""Find the end of a msgpack object without decoding it, while its data arrives.

Messages have no length prefix, so the receiver must scan their structure. The scanner takes one
step per token, skips the contents of strings, and can pause at any byte. It rejects invalid
messages before memory is allocated for them: those that exceed the size limit, ``MAX_NESTING`` or
``MAX_FRAME_TOKENS``.
"""

# ruff: noqa: PLR2004 - the numbers are msgpack's type bytes and sizes

from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.errors import FrameTooLarge, MalformedMessage


def _sizes() -> tuple[int, ...]:
    """Return the size of a token by its first byte, or 0 if the token states its length."""
    sizes = [1] * 256
    for first in range(0x80, 0xA0):  # fixmap, fixarray
        sizes[first] = 0
    for first in range(0xA0, 0xC0):  # fixstr
        sizes[first] = 1 + first - 0xA0
    for first in range(0xC1, 0xE0):
        sizes[first] = 0
    for first in (0xC2, 0xC3):  # false, true
        sizes[first] = 1
    for first, width in zip(range(0xCA, 0xD4), (4, 8, 1, 2, 4, 8, 1, 2, 4, 8), strict=True):
        sizes[first] = 1 + width  # floats, unsigned, signed
    for first, width in zip(range(0xD4, 0xD9), (1, 2, 4, 8, 16), strict=True):
        sizes[first] = 2 + width  # fixext
    return tuple(sizes)


_SIZES: Final = _sizes()

# fmt: off
_LENGTH_WIDTHS: Final = {
    0xC4: 1, 0xC5: 2, 0xC6: 4,  # bin
    0xC7: 1, 0xC8: 2, 0xC9: 4,  # ext, which has an additional byte for its type
    0xD9: 1, 0xDA: 2, 0xDB: 4,  # str
    0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4,  # array, map
}
# fmt: on


class StructureScanner:
    """Scans consecutive msgpack objects. Call :meth:`advance` when more data has arrived.

    Args:
        start: offset of the first object in the buffer that is passed to ``advance``.
        budget_end: the offset that no object may exceed.
        objects: number of objects.
        depth: nesting depth of the objects.
    """

    __slots__ = ("_budget_end", "_max_depth", "_needed", "_open", "position", "tokens")

    def __init__(self, start: int, budget_end: int, *, objects: int = 1, depth: int = 0) -> None:
        self.position = start
        self.tokens = objects
        self._budget_end = budget_end
        self._max_depth = limits.MAX_NESTING - depth
        # Number of missing elements of each open container. The first item counts the objects
        # themselves.
        self._open = [objects]
        self._needed = start + 1

    def advance(self, data: bytes | bytearray) -> bool:
        """Scan the available data. Return True if all objects are complete.

        ``data`` must start with the data of the previous call.

        Raises:
            FrameTooLarge: the message exceeds its size or the number of tokens.
            MalformedMessage: the data is not msgpack, or the nesting is too deep.

        """
        end = len(data)
        unfinished = self._open
        while unfinished:
            if not self._scalars(data, end):
                return False
            if unfinished[-1]:
                token = self._sized_token(data, end)
                if token is None:
                    return False
                size, elements = token
                if not self._reach(self.position + size, end):
                    return False
                self.position += size
                self._needed = self.position + 1
                unfinished[-1] -= 1
                if elements:
                    self._enter(elements)
            while unfinished and not unfinished[-1]:
                unfinished.pop()
        return True

    def _scalars(self, data: bytes | bytearray, end: int) -> bool:
        """Skip consecutive tokens with a known size. Return False if more data is needed."""
        position, left = self.position, self._open[-1]
        if end < self._needed:
            return False
        limit = min(end, self._budget_end)
        while left and position < limit:
            size = _SIZES[data[position]]
            if not size or position + size > limit:
                break
            position += size
            left -= 1
        self.position, self._open[-1] = position, left
        if not left:
            return True
        if position >= limit:
            return self._reach(position + 1, end)
        size = _SIZES[data[position]]
        return not size or self._reach(position + size, end)

    def _reach(self, offset: int, end: int) -> bool:
        """Tell whether the data up to ``offset`` is available, and record how much is needed."""
        if offset > self._budget_end:
            raise FrameTooLarge(
                f"a message of at least {offset} bytes exceeds the limit of {self._budget_end}"
            )
        if offset > end:
            self._needed = offset
            return False
        return True

    def _sized_token(self, data: bytes | bytearray, end: int) -> tuple[int, int] | None:
        """Return size and number of elements of the token, or None if data is missing."""
        at = self.position
        first = data[at]
        if first < 0x90:
            return 1, 2 * (first & 0x0F)
        if first < 0xA0:
            return 1, first & 0x0F
        width = _LENGTH_WIDTHS.get(first)
        if width is None:
            raise MalformedMessage(f"byte {first:#04x} is not the start of a msgpack value")
        if not self._reach(at + 1 + width, end):
            return None
        length = int.from_bytes(data[at + 1 : at + 1 + width])
        if first >= 0xDC:
            return 1 + width, length if first < 0xDE else 2 * length
        ext_type = 1 if 0xC7 <= first <= 0xC9 else 0
        return 1 + width + ext_type + length, 0

    def _enter(self, elements: int) -> None:
        self.tokens += elements
        if self.tokens > limits.MAX_FRAME_TOKENS or self.position + elements > self._budget_end:
            raise FrameTooLarge(
                f"a message of {self.tokens} values exceeds the limit of {limits.MAX_FRAME_TOKENS}"
            )
        if len(self._open) > self._max_depth:
            raise MalformedMessage(f"a message exceeds the nesting limit of {limits.MAX_NESTING}")
        self._open.append(elements)
