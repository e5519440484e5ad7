"""Lowers the core's limits so far that short runs reach them."""

from collections.abc import Iterator
from contextlib import contextmanager

from raft_over_libp2p import limits

_SMALL = {
    "MAX_APPLY_BATCH_ENTRIES": 3,
    "MAX_FRAME_SENT_BYTES": 400,
    "MAX_INFLIGHT_APPEND_BYTES": 600,
    "MAX_LOG_CACHE_BYTES": 1500,
    "MAX_PENDING_READS": 2,
    "MAX_UNCOMMITTED_BYTES": 2000,
}
"""An entry of the workload counts as about 100 bytes."""


@contextmanager
def small_limits() -> Iterator[None]:
    """Apply the small limits in a with block. The core reads each limit when it needs it."""
    before = {name: getattr(limits, name) for name in _SMALL}
    for name, value in _SMALL.items():
        setattr(limits, name, value)
    try:
        yield
    finally:
        for name, value in before.items():
            setattr(limits, name, value)
