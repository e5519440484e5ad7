"""Assign calls to streams. There is one stream to a peer for each lane."""

from enum import Enum
from typing import Final

from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    ForwardRequest,
    Greeting,
    InstallSnapshotRequest,
    OldForwardRequest,
    ReadIndexRequest,
    Request,
)


class Lane(Enum):
    """A stream to a peer. The calls and the responses of a lane keep their order.

    Heartbeats have a stream of their own. On a shared stream, a Go peer would respond to a
    heartbeat only after it has processed earlier entries (mixed-cluster rule 17).
    """

    HEARTBEATS = "heartbeats"
    APPENDS = "appends"
    CALLS = "calls"
    READS = "reads"
    """Read-index requests, which have their own protocol."""
    FORWARDS = "forwards"
    """Operations for the leader, which have their own protocol."""
    OLD_FORWARDS = "old forwards"
    """The same for a leader of a release before 0.6."""
    GREETINGS = "greetings"
    """The comparison of clusters, which has its own protocol."""
    SNAPSHOTS = "snapshots"
    """Each snapshot has a new stream."""


_LANES: Final = {
    InstallSnapshotRequest: Lane.SNAPSHOTS,
    ReadIndexRequest: Lane.READS,
    ForwardRequest: Lane.FORWARDS,
    OldForwardRequest: Lane.OLD_FORWARDS,
    Greeting: Lane.GREETINGS,
}


def lane_of(request: Request) -> Lane:
    """Return the lane of ``request``."""
    if isinstance(request, AppendEntriesRequest):
        return Lane.HEARTBEATS if request.is_heartbeat else Lane.APPENDS
    return _LANES.get(type(request), Lane.CALLS)
