"""The rules about space in a managed run. The facts come from the disks, and from the answers to uploads."""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from tests.system.content_chaos.uploads import Upload, content

MIB: Final = 2**20
FLOOR_BYTES: Final = 64 * MIB
"""The floor of a disk up to 640 MiB, without the share of the pinset. The peer's own formula could be wrong."""
HEAD_BYTES: Final = 32_768
"""Any two uploads differ within this many bytes of one of their files."""

_NOTICE_S: Final = 2.0
"""A member measures its disk each second. This has a margin."""
_EXCUSED_BYTES: Final = 2 * MIB
"""Healed blocks, and the roots of pins that wait, may be written below the floor."""
_NEAR_BYTES: Final = 12 * MIB
"""A member may stop this far before its limit or its floor, because the next content does not fit."""
_COLLECTED_BYTES: Final = 2 * MIB
"""The faults that damage blocks delete less between two samples."""
_SITUATIONS: Final = ("limit", "floor", "collection")


class Sample(NamedTuple):
    """One look at a disk."""

    free_bytes: int
    content_bytes: int
    """The size of all block files."""
    new_bytes: int
    """The size of the block files that were written after the time of :func:`blamed_from`."""
    limit_bytes: float = math.inf


def blamed_from(taken_at: float, left_bytes: int) -> float:
    """Return the time from which new blocks count, after another program has left ``left_bytes`` free."""
    return taken_at + (_NOTICE_S if left_bytes < FLOOR_BYTES / 2 else 0)


def is_breach(sample: Sample) -> bool:
    """Tell whether content, and not only the other program, has taken a disk below half of the floor."""
    return sample.free_bytes < FLOOR_BYTES / 2 and sample.new_bytes > _EXCUSED_BYTES


def breaches(name: str, samples: Iterable[Sample]) -> list[str]:
    if not (worst := min(filter(is_breach, samples), default=None)):
        return []
    left = f"{worst.free_bytes / 1e6:.1f} MB on the disk of {name}"
    return [f"{worst.new_bytes / 1e6:.1f} MB of new blocks left {left}, below half of the floor"]


def passed_limit(name: str, samples: Iterable[Sample], file_bytes: int) -> list[str]:
    """Judge a member that only got copies of ``file_bytes``. It may finish the one that reaches its limit."""
    over_bytes = max(sample.content_bytes - sample.limit_bytes for sample in samples)
    if over_bytes <= file_bytes:
        return []
    return [f"{name} began copies at its limit, and passed it by {over_bytes / 1e6:.1f} MB"]


def least_left_bytes(samples: Iterable[Sample]) -> float:
    """Return the least free space that content has left."""
    return min((s.free_bytes for s in samples if s.new_bytes > _EXCUSED_BYTES), default=math.inf)


def situations(samples: Sequence[Sample]) -> Counter[str]:
    """Count how often the content of one repository grew to its limit or its floor, or was collected."""
    met: Counter[str] = Counter()
    before: set[str] = set()
    for earlier, later in pairwise(samples):
        is_near_floor = later.free_bytes < FLOOR_BYTES + _NEAR_BYTES
        facts = {
            "limit": later.content_bytes > later.limit_bytes - _NEAR_BYTES,
            "floor": is_near_floor and later.new_bytes > _EXCUSED_BYTES,
            "collection": later.content_bytes < earlier.content_bytes - _COLLECTED_BYTES,
        }
        now = {name for name, holds in facts.items() if holds}
        met.update(now - before)
        before = now
    return met


def unmet(met: Counter[str]) -> list[str]:
    """A run that never lacked space has checked nothing."""
    return [f"the run never met a {name}" for name in _SITUATIONS if not met[name]]


def is_refusal(status: int | None) -> bool:
    """Tell whether an upload that failed with ``status`` must have left no pin. None is no answer."""
    return status not in {None, 504}


def refused_but_pinned(
    refused: Mapping[str, Upload],
    roots: Iterable[bytes],
    read_head: Callable[[bytes, str], bytes | None],
) -> list[str]:
    """Return the names of the uploads that are among ``roots``. A refusal tells no CID, so the bytes decide."""
    return [
        name
        for root in roots
        for name, upload in refused.items()
        if all(
            read_head(root, path) == content(pieces, HEAD_BYTES)
            for path, pieces in upload.files.items()
        )
    ]
