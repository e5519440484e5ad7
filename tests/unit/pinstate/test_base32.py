"""Our base32 gives the results of the standard library."""

import base64
import random

import pytest

from pinstate import base32


def test_base32_agrees_with_the_standard_library_for_every_length() -> None:
    for size in range(200):
        for data in (random.Random(size).randbytes(size), bytes(size), b"\xff" * size):
            digits = base64.b32encode(data).rstrip(b"=")

            assert digits == base32.encode(data)
            assert data == base32.decode(digits) == base32.decode(digits.lower())


@pytest.mark.parametrize(
    "digits", [b"A", b"AAA", b"AAAAAA", b"A0", b"-A", b" A", b"A_AA", b"A\xc1"]
)
def test_base32_rejects_wrong_lengths_and_what_only_int_accepts(digits: bytes) -> None:
    with pytest.raises(ValueError, match="base32"):
        base32.decode(digits)
