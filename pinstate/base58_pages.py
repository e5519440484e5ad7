"""Base58 for many numbers at once, for lists of CIDs of version 0.

The usual encoder divides once for each digit, in a Python loop. This one puts all numbers side by side into
one large integer, and divides them all with one multiplication. The first step splits each number into two of
32 digits, the next one into four of 16 digits, and so on.

A digit has 16 bits of space and needs 6. So no product of a number and a reciprocal reaches its neighbour.
"""

from collections.abc import Sequence
from functools import cache
from typing import Final

from pinstate.limits import PAGE_PINS

ALPHABET: Final = b"123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
_DIGIT_OF_VALUE: Final = ALPHABET.ljust(256)
_DIGITS: Final = 64
_DIGIT_BYTES: Final = 2


def encode_page(items: Sequence[bytes], digits: int) -> list[str]:
    """Return the last ``digits`` digits of 1 to ``PAGE_PINS`` items of one length, at most 46 bytes."""
    number = int.from_bytes(bytes(_DIGITS * _DIGIT_BYTES - len(items[0])).join(items))
    for reciprocal, precision, mask, divisor, shift in _halving_steps():
        quotients = number * reciprocal >> precision & mask
        number += (quotients << shift) - quotients * divisor
    size = _DIGITS * len(items)
    values = number.to_bytes(size * _DIGIT_BYTES)[1::_DIGIT_BYTES]
    text = values.translate(_DIGIT_OF_VALUE).decode()
    return [text[end - digits : end] for end in range(_DIGITS, size + 1, _DIGITS)]


@cache
def _halving_steps() -> list[tuple[int, int, int, int, int]]:
    steps = []
    for half in (32, 16, 8, 4, 2, 1):
        divisor = 58**half
        # The dividend is below divisor**2, so the error of the rounded reciprocal changes no quotient.
        precision = (divisor**3).bit_length()
        ones = (2 ** divisor.bit_length() - 1).to_bytes(2 * half * _DIGIT_BYTES)
        mask = int.from_bytes(ones * (PAGE_PINS * _DIGITS // (2 * half)))
        steps.append(
            (2**precision // divisor + 1, precision, mask, divisor, 8 * _DIGIT_BYTES * half)
        )
    return steps
