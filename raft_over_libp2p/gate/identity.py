"""How the members agree on the ID of their cluster, and recognise another cluster.

The ID cannot be in the log: Go's snapshots would drop it. So two leaders of one cluster may each create
one, if the first failed before it told the second. These rules make that harmless:

1. A leader without an ID creates one, unless it removes itself. A new member takes the ID of the leader
   that admits it.
2. Two servers that list each other as members take the settled ID of the two, or else the smaller one.
3. The leader settles its ID when every other member has it, or is known not to support IDs.

Invariants
----------
- A cluster has at most one settled ID, and a settled ID changes only by ``recover_cluster``.
- A missing ID is never a mismatch.
- A founder has the settled ID of its cluster, because rule 3 waited for it, unless it was removed
  before. So for a founder with an ID, every other settled ID is that of another cluster.
"""

from collections.abc import Mapping
from dataclasses import replace

from raft_over_libp2p.cluster_id import is_created_with, origin_of
from raft_over_libp2p.core.messages import Greeting
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.storage.cluster_store import ClusterRecord
from raft_over_libp2p.types import ServerID


def is_foreign(own: ClusterRecord, other: Greeting, *, is_member: bool) -> bool:
    """Return whether the sender of ``other`` has the log of another cluster.

    ``is_member`` says whether this server lists the sender as a member.
    """
    if not own.cluster_id or not other.cluster_id or own.cluster_id == other.cluster_id:
        return False
    return (
        not (is_member and other.lists_you)
        or (own.is_settled and (other.is_settled or other.is_founder))
        or (other.is_settled and own.is_founder)
    )


def merged(own: ClusterRecord, other: Greeting) -> ClusterRecord:
    """Return ``own`` after the greeting of a member (rule 2)."""
    if own.is_settled or not other.cluster_id or not other.lists_you:
        return own
    if other.is_settled:
        takes = own.cluster_id in {"", other.cluster_id} or not own.is_founder
    else:
        takes = not own.cluster_id or other.cluster_id < own.cluster_id
    return replace(own, cluster_id=other.cluster_id, is_settled=other.is_settled) if takes else own


def is_unanimous(
    cluster_id: str,
    core: CoreStatus,
    greetings: Mapping[ServerID, Greeting],
    unsupported_for_s: Mapping[ServerID, float],
) -> bool:
    """Return whether the leader ``core`` may settle ``cluster_id`` (rule 3).

    A stopped Python server rejects greetings like a Go peer. But it answers no later heartbeat.
    """
    return all(
        greetings[each.peer].cluster_id == cluster_id
        if each.peer in greetings
        else each.last_contact_s is not None
        and each.last_contact_s < unsupported_for_s.get(each.peer, 0)
        for each in core.peers
    )


def was_always_alone(core: CoreStatus) -> bool:
    """Return whether this server is a cluster of one, and has added no member since it began."""
    return core.configuration_index == 1 and core.configuration.ids == (core.server_id,)


def is_older_cluster(own: ClusterRecord, other: Greeting, key: bytes, *, is_member: bool) -> bool:
    """Return whether ``other`` proves that this founder was a voter of another cluster before.

    A member proves it with a settled ID while ours is not settled. A stranger needs an ID that ``key``
    created, or anybody could stop this server.
    """
    if not (own.cluster_id and other.counts_your_vote and other.is_settled):
        return False
    if origin_of(other.cluster_id) == origin_of(own.cluster_id):
        return False
    return not own.is_settled if is_member else is_created_with(other.cluster_id, key)
