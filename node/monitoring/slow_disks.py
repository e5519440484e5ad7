"""Names the members whose disks delay writes.

Each Python peer measures its own disk. The leader also sees which members store entries late. That is the
only sign of a slow disk under a Go member.
"""

from typing import Final

import trio

from node.monitoring.events import Events
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.types import ServerID

SLOW_S: Final = 0.5
"""A disk counts as slow if a write to the log takes this long."""
_LOG_AFTER_S: Final = 1.0
_RECOVERED_S: Final = 30.0


def describe_slow(write_s: float) -> str:
    """Return the problem of a member that has measured ``write_s`` itself, or an empty text."""
    if write_s < SLOW_S:
        return ""
    return f"the disk is slow: a write to the Raft log takes {write_s:.1f} s or more"


def late_members(core: CoreStatus) -> dict[ServerID, str]:
    """Return the problem of each member that answers this leader's heartbeats, but stores entries late."""
    return {
        each.peer: f"the disk seems slow: storing entries takes {each.disk_write_s:.1f} s or more"
        for each in core.peers
        if each.disk_write_s >= SLOW_S
    }


class SlowDiskLog:
    """Reports once that a disk is slow, and once that its delays have ended."""

    def __init__(self, events: Events) -> None:
        self._events = events
        self._slow_since: dict[ServerID, float] = {}
        self._reported: dict[ServerID, float] = {}
        """When each reported disk was last slow."""

    def check(self, core: CoreStatus) -> None:
        now, slow = trio.current_time(), late_members(core)
        if problem := describe_slow(core.disk_write_s):
            slow[core.server_id] = problem
        self._slow_since = {peer: self._slow_since.get(peer, now) for peer in slow}
        for peer, since in self._slow_since.items():
            if now - since >= _LOG_AFTER_S:
                if peer not in self._reported:
                    self._events.add("warning", "disk", f"{peer}: {slow[peer]}")
                self._reported[peer] = now
        for peer, slow_at in list(self._reported.items()):
            if now - slow_at >= _RECOVERED_S:
                del self._reported[peer]
                text = f"{peer}: no slow write was seen for {_RECOVERED_S:g} s"
                self._events.add("info", "disk", text)
