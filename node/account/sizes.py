"""Holds the latest measurements of this peer's space, and what follows from them.

The *limit* is Kubo's ``StorageMax``, which Kubo itself does not enforce. The *floor* is the free space that
content must leave on the disk, because a managed Kubo shares that disk with Raft by default.

The peer enforces both only for a managed Kubo. Any other Kubo is full at its limit, too, so the cluster
allocates no further pins to it. But it still stores the pins that it gets, as it does for a Go peer.
"""

import math
from typing import Final

_MAX_SLACK_FACTOR: Final = 100
"""A block and the link to it have at least 40 bytes, but the block's file takes a page of 4096 bytes.
So deleted blocks free up to about this many times their size on the disk."""
OVERDRAFT_SHARE: Final = 0.1
"""Pushed blocks may pass the limit by this share, so that an upload does not fail at its last block."""


class Sizes:
    """The measurements of one repository and its disk."""

    def __init__(self, *, is_enforced: bool) -> None:
        self.is_enforced = is_enforced
        """Whether this peer refuses content at the limit and at the floor."""
        self.size_bytes, self.limit_bytes = 0, math.inf
        self.above_floor_bytes, self.floor_bytes = math.inf, 0
        self.slack_bytes = 0
        """The most disk space that the block files take beyond their sizes. Kubo counts only the sizes."""
        self.is_disk_full = False
        """Whether the disk has refused a write, and has passed no probe since. At a quota, or with a Kubo on
        another machine, no measurement shows that."""

    @property
    def capacity_bytes(self) -> float:
        """The size that the repository may reach: its limit, or less if the disk reaches the floor first."""
        # Space that is missing below the floor does not count. A rebalance would show a fill far above 100 %.
        return min(self.limit_bytes, self.size_bytes + max(self.above_floor_bytes, 0))

    @property
    def is_full(self) -> bool:
        """Whether the cluster must allocate no further pins to this member."""
        return self.is_disk_full or self.size_bytes >= self.capacity_bytes

    @property
    def is_at_floor(self) -> bool:
        """Whether the disk has no more free space than Raft needs."""
        return self.above_floor_bytes <= 0

    @property
    def free_bytes(self) -> float:
        """The bytes that this peer still admits. They are negative beyond the limit or the floor."""
        below_limit_bytes = self.limit_bytes - self.size_bytes if self.is_enforced else math.inf
        return min(below_limit_bytes, self.above_floor_bytes)

    @property
    def has_room(self) -> bool:
        """Whether this peer admits any content. An unmanaged Kubo has room even when it is full."""
        return self.free_bytes > 0

    def push_bytes(self, *, has_begun: bool, garbage_bytes: float = 0) -> float:
        """Return how much another member may push.

        A push may exceed the limit by ``OVERDRAFT_SHARE`` of it, and by a further ``garbage_bytes``. It never
        passes the floor. A member without free space grants this only to a push that has begun.
        """
        if not self.is_enforced or not (self.has_room or has_begun):
            return self.free_bytes
        overdrawn_bytes = (1 + OVERDRAFT_SHARE) * self.limit_bytes - self.size_bytes
        return min(overdrawn_bytes + garbage_bytes, self.above_floor_bytes)

    def could_hold(self, size_bytes: int) -> bool:
        """Tell whether ``size_bytes`` might fit if the repository were empty.

        Callers pass 1 for content of unknown size, so the answer for 1 is always True.
        """
        return size_bytes <= max(self.free_bytes + self.gain_bytes(self.size_bytes), 1)

    def gain_bytes(self, garbage_bytes: float) -> float:
        """Return the most free space that the removal of blocks of ``garbage_bytes`` can add."""
        if not self.slack_bytes:
            return garbage_bytes
        unused_limit_bytes = max(self.limit_bytes - self.size_bytes - self.above_floor_bytes, 0)
        return garbage_bytes + min(
            self.slack_bytes, _MAX_SLACK_FACTOR * garbage_bytes, unused_limit_bytes
        )
