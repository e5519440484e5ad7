"""Snapshots that a user restores on a Go leader (hashicorp/raft's ``Restore``).

The leader uses such a snapshot at once, and a follower as soon as it has installed the snapshot. If
the leader crashes before a majority has it, the cluster may never commit it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    InstallSnapshotRequest,
    Request,
)
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.types import Index, Term
from tests.simulation.core.snapshot_store import Snapshot

if TYPE_CHECKING:
    from tests.simulation.core.go_raft import GoRaft
    from tests.simulation.core.go_server import GoServer
    from tests.simulation.core.server import Server


def restore(raft: GoRaft, index: int, term: Term) -> None:
    """Restore the current state of the leader of ``term`` as a snapshot at ``index``."""
    server, commitment = raft.server, raft.world.commitment
    commitment.entries.restore(raft.last_index, index, term)
    meta = SnapshotMeta(
        index=Index(index),
        term=term,
        configuration=raft.latest.configuration,
        configuration_index=raft.latest.index,
    )
    raft.world.tell(f"a user restores {meta} at {server.id}")
    raft.take_over(Snapshot(meta, commitment.digest_at(index, term)))
    raft.last_log = (index, term)


def is_removed(server: GoServer, leader: Server, request: Request) -> bool:
    """Remove a restored snapshot that a later leader does not have; return whether this was done.

    This simulates an operator. hashicorp/raft would keep the snapshot and treat it as its last entry,
    so a server without all committed entries could be elected. The removal restarts the peer, which
    loses ``request``.
    """
    index, term = server.began_with
    if (index, term) not in server.world.commitment.entries.restored:
        return False
    if not isinstance(request, AppendEntriesRequest | InstallSnapshotRequest):
        return False
    is_later = request.term >= server.hard_state.term and request.term > term
    if not is_later or leader.log.holds(index, term):
        return False
    server.world.marks["Go: an operator removes a restored snapshot"] += 1
    server.crash()
    server.go_disk.begin_again(server.world.commitment, after=term)
    server.world.restart(server)
    return True
