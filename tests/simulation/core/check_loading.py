"""Checks that a leader does not rely on a peer that has acknowledged a snapshot and still decodes it.

The checks compare the leader's match indexes with the state of the peers, not with what the peers report.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.types import Configuration, ServerID
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.server import Server

_RULE = "no leader relies on a loading peer"


def _undecoded_index(server: Server, peer: ServerID) -> int | None:
    """Return the index of the snapshot that ``peer`` got from the leader ``server``, and still decodes."""
    other = server.world.servers.get(peer)
    if other is None or other.machine is None or not other.keeping.is_restoring:
        return None
    term, index = other.keeping.first_acknowledged
    return index if term == server.leading_term and not server.is_go else None


def _loading(server: Server, status: CoreStatus) -> set[ServerID]:
    """Return the peers whose acknowledgement of an undecoded snapshot has reached ``server``."""
    return {
        peer.peer
        for peer in status.peers
        if (index := _undecoded_index(server, peer.peer)) and peer.match_index >= index
    }


def check_progress(server: Server, status: CoreStatus) -> None:
    """Check that a leader's status names the loading peers."""
    if hidden := _loading(server, status) - {peer.peer for peer in status.peers if peer.is_loading}:
        violated(_RULE, f"{server.id} shows {sorted(hidden)} as up to date")


def check_successor(server: Server, target: ServerID) -> None:
    """Check the target of TimeoutNow, which has acknowledged the whole log."""
    if _undecoded_index(server, target):
        violated(_RULE, f"{server.id} asks {target} to campaign")


def check_voters(server: Server, configuration: Configuration) -> None:
    """Check a configuration that ``server`` appends."""
    before, voters = set(server.log.latest.configuration.voters), set(configuration.voters)
    loading = _loading(server, server.status()) & voters
    if loading - before or (voters != before and len(voters - loading) < configuration.quorum()):
        violated(_RULE, f"{server.id} makes {sorted(voters)} the voters, with {sorted(loading)}")
