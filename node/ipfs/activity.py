"""Counts what this peer has asked of its IPFS daemon, as IPFS Cluster's connector does for its metrics."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from node.errors import IPFSError
from pinstate.pin import PinMode


@dataclass(slots=True)
class Activity:
    """Counters since the peer started."""

    pins: Counter[PinMode] = field(default_factory=Counter)
    """The number of pins by mode in the daemon's latest listing, adjusted for this peer's changes since."""
    pin_adds: int = 0
    pin_add_errors: int = 0
    puts: int = 0
    """The number of uploads, and of block streams received from other members."""
    put_errors: int = 0
    blocks: int = 0
    block_bytes: int = 0
    progressed_at: float = -math.inf
    """When the daemon last reported more blocks of a running pin, on trio's clock."""

    @contextmanager
    def pinning(self, mode: PinMode) -> Iterator[None]:
        """Count an attempt to pin one CID when it ends.

        A cancelled call does not count. The tracker cancels a pin that waits for its first block and
        continues it later, which is one attempt in IPFS Cluster.
        """
        try:
            yield
        except IPFSError:
            self.pin_failed()
            raise
        self.pin_adds += 1
        self.pins[mode] += 1

    def pin_failed(self) -> None:
        """Count an attempt to pin one CID that has failed or timed out."""
        self.pin_adds += 1
        self.pin_add_errors += 1

    def pinned_at_once(self, count: int) -> None:
        """Count the recursive pins that one call has made."""
        self.pin_adds += count
        self.pins[PinMode.RECURSIVE] += count

    def unpinned(self, count: int = 1) -> None:
        """Count removed pins. Only the sum over the modes is shown, so their modes do not matter."""
        self.pins[PinMode.RECURSIVE] -= count

    @contextmanager
    def putting(self) -> Iterator[None]:
        """Count an upload or a stream of blocks."""
        self.puts += 1
        try:
            yield
        except Exception:
            self.put_errors += 1
            raise

    def stored(self, blocks: int, size_bytes: int) -> None:
        """Count blocks that the daemon has taken."""
        self.blocks += blocks
        self.block_bytes += size_bytes
