"""A fuzz target consists of a decoder, valid input, and the errors that the decoder documents.

A target fails on any other exception, on a failed assertion, and on a run that takes longer than
``SLOWEST_S``.
"""

import random
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from zlib import crc32

SLOWEST_S = 2.0
"""Maximum processor time for an input of a few KiB. A slower decoder could block a peer."""


class Finding(AssertionError):
    """A decoder raised an undocumented exception, or was too slow."""


@dataclass(frozen=True, slots=True)
class Target:
    """One decoder.

    ``run`` decodes input, checks the result, and does not catch the decoder's errors.
    ``rejections`` are the documented errors. ``seeds`` returns valid input.
    """

    name: str
    run: Callable[[bytes], None]
    seeds: Callable[[], Sequence[bytes]]
    rejections: tuple[type[Exception], ...]


def run_one(target: Target, data: bytes) -> bool:
    """Run ``target`` on ``data``, and return whether the input was accepted.

    Raises:
        Finding: the decoder raised an undocumented exception, or was too slow.
        AssertionError: the result is wrong.

    """
    began = time.process_time()
    is_accepted = False
    try:
        target.run(data)
        is_accepted = True
    except target.rejections:
        pass
    except AssertionError:
        raise
    except Exception as error:
        kind = type(error).__name__
        raise Finding(f"{target.name} raised {kind}: {error}; input {data.hex()}") from error
    took_s = time.process_time() - began
    if took_s > SLOWEST_S:
        raise Finding(f"{target.name} took {took_s:.1f} s for {len(data)} bytes: {data.hex()}")
    return is_accepted


def cuts(data: bytes) -> Iterator[bytes]:
    """Yield ``data`` in pieces, many of them of one byte. The sizes depend only on the data."""
    dice = random.Random(crc32(data))
    position = 0
    while position < len(data):
        size = dice.choice((1, 1, 1, 2, 3, 7, 16, 64, 1024))
        yield data[position : position + size]
        position += size
