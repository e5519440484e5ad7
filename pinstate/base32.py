"""Base32 without padding (RFC 4648), for CIDs.

The standard library's functions loop in Python, and took half the time to read or write a snapshot. These
treat the data as one large integer.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Final

_ALPHABET: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
_DIGIT_OF_VALUE: Final = _ALPHABET.ljust(256)
_TO_PYTHON_DIGITS: Final = bytes(
    b"0123456789abcdefghijklmnopqrstuv!"[_ALPHABET.find(bytes([byte]).upper())]
    for byte in range(256)
)
"""Translates to the digits of ``int``, and everything else to "!", which ``int`` rejects."""
_DIGIT_BITS: Final = 5


def encode(data: bytes) -> bytes:
    """Return the digits of ``data`` in upper case."""
    count, spare_bits = divmod(8 * len(data) + _DIGIT_BITS - 1, _DIGIT_BITS)
    number = int.from_bytes(data) << (_DIGIT_BITS - 1 - spare_bits)
    return _spread(number, count, _spreading_steps(count.bit_length()))


def encode_page(items: Sequence[bytes], prefix: str) -> list[str]:
    """Return ``prefix`` and the digits in lower case for each of ``items``, which have one length above 0."""
    count, spare_bits = divmod(8 * len(items[0]) + _DIGIT_BITS - 1, _DIGIT_BITS)
    levels = count.bit_length()
    width = 2**levels
    # Each item begins in its own part of the number, so only the last steps are needed.
    number = int.from_bytes(bytes(width - len(items[0])).join(items))
    steps = _spreading_steps(levels + (len(items) - 1).bit_length())[-levels:]
    size = width * len(items)
    text = _spread(number << (_DIGIT_BITS - 1 - spare_bits), size, steps).decode().lower()
    return [prefix + text[end - count : end] for end in range(width, size + 1, width)]


def _spread(number: int, count: int, steps: list[tuple[int, int]]) -> bytes:
    for mask, shift in steps:
        upper = number & mask
        number ^= upper ^ (upper << shift)
    return number.to_bytes(count).translate(_DIGIT_OF_VALUE)


@lru_cache(maxsize=16)
def _spreading_steps(levels: int) -> list[tuple[int, int]]:
    """Return the masks and shifts that give each of ``2**levels`` digits a byte of its own.

    The first step moves the upper half of the digits to its place, the next one the upper half of
    both halves, and so on.
    """
    steps = []
    for level in reversed(range(levels)):
        half = 2**level
        upper = (2 ** (_DIGIT_BITS * half) - 1) << (_DIGIT_BITS * half)
        mask = int.from_bytes(upper.to_bytes(2 * half) * 2 ** (levels - level - 1))
        steps.append((mask, (8 - _DIGIT_BITS) * half))
    return steps


def decode(digits: bytes) -> bytes:
    """Return the data of ``digits`` in either case.

    Raises:
        ValueError: a character is not a digit, or no data has that many digits.

    """
    size, spare_bits = divmod(_DIGIT_BITS * len(digits), 8)
    if spare_bits >= _DIGIT_BITS:
        raise ValueError(f"base32 text cannot have {len(digits)} digits")
    try:
        return (int(digits.translate(_TO_PYTHON_DIGITS) or b"0", 32) >> spare_bits).to_bytes(size)
    except ValueError:
        raise ValueError("it has a character that is not a base32 digit") from None
