"""When a server without a log may take entries, vote and campaign (mixed-cluster rule 14).

Such a server may be new. It may also be a voter that lost its folder, and with it entries that a leader
counted. So it needs to be *admitted*. Admission sets its *floor*: a position in the log that covers every
entry which it may have acknowledged before. A first configuration alone does not count as a log, because
a founder writes that again after a loss.

Invariants
----------
- The floor is durable before the server answers the request that admits it.
- The server votes only for a log that reaches its floor, and campaigns only with such a log.
- Without a floor, it takes part only in the first election of a cluster.
- A Python leader admits it only if other voters confirmed that leader after the server started. So a
  deposed leader cannot use a server that forgot the newer term.
- A server that knows of its loss takes part in nothing until it was removed from the voters.

There is one exception. A sole voter that has just added this server has every committed entry. So it gets
the vote of a server that knows of no loss, and gets it again until it admits that server. Otherwise adding
a second voter could stop a cluster for ever.

Old copies
----------
A folder that was put back from a copy has forgotten entries and votes, like an empty one. The evidence is
the index that the program has applied, and has stored elsewhere (``MemberFile.applied_from_log``).

- The core applies only durable entries and snapshots. So no crash or torn write leaves a log that ends
  before that index.
- The index counts only for the log from which it was applied. An empty folder, a restore, a recovery and
  a migration each give a new ``log_id``. A leader shortens the applied log only after a new ``fork_id`` is
  durable.
- A server whose log ends before that index does not start. So it cannot overwrite the evidence.
"""

from dataclasses import replace
from typing import TypeAlias

from raft_over_libp2p.cluster_id import origin_of
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    Greeting,
    InstallSnapshotRequest,
    RequestPreVoteRequest,
    RequestVoteRequest,
)
from raft_over_libp2p.core.ready import HardState, Role
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.errors import StateLost
from raft_over_libp2p.gate.identity import was_always_alone
from raft_over_libp2p.storage.cluster_store import FOUNDER, NO_FLOOR, ClusterRecord, ClusterStore
from raft_over_libp2p.storage.interface import Stores
from raft_over_libp2p.types import NO_TERM, Index, LogPosition, ServerID, Term
from raft_over_libp2p.wire.configuration import decode_configuration

VoteRequest: TypeAlias = RequestVoteRequest | RequestPreVoteRequest
LeaderRequest: TypeAlias = AppendEntriesRequest | InstallSnapshotRequest

FIRST_ENTRY = LogPosition(Term(1), Index(1))
"""The end of a log that has only the first configuration."""


def log_end(core: CoreStatus) -> LogPosition:
    return LogPosition(core.last_log_term, core.last_index)


def record_at_start(store: ClusterStore, core: CoreStatus, hard_state: HardState) -> ClusterRecord:
    """Return the record with which the server starts.

    Raises:
        StateLost: the folder does not contain this server's state in its cluster.
        LogForked: the folder has the mark of a fork.

    """
    store.check_no_fork()
    store.check_no_old_copy(core.last_index)
    record = store.record
    if record.claimed_by:
        raise second_cluster(store, record.claimed_by)
    if not core.last_index:
        # The floor does not cover entries that the server acknowledged after its admission.
        return record if record.floor == NO_FLOOR and not record.is_settled else ClusterRecord()
    if (
        record.is_settled
        and store.member_of
        and (origin_of(store.member_of) != origin_of(record.cluster_id))
    ):
        raise StateLost(
            f"{store.path} contains the cluster {record.cluster_id}, but {store.member_file.path} says "
            f"that this server is a member of {store.member_of}. If the path or a mount is wrong, "
            f"correct it. If the folder is lost, start with an empty one. {store.advice}"
        )
    if record.floor is not None:
        return record
    if log_end(core) > FIRST_ENTRY:  # The log comes from an earlier release, or from a Go peer.
        return replace(record, floor=hard_state.catch_up_to or NO_FLOOR)
    return FOUNDER if was_always_alone(core) else record


def second_cluster(store: ClusterStore, peer: str) -> StateLost:
    """Return the error of a founder that ``peer`` counts as a voter of another cluster."""
    return StateLost(
        f"{store.server_id} founded a cluster in {store.path}, but {peer} counts it as a voter of "
        "another cluster. It has lost the folder of that cluster, or was added to it by mistake. "
        "The writes since the founding "
        f"are only in the new cluster. Move {store.path} away. {store.advice} To keep the new cluster "
        "instead, recover it with its own members."
    )


def floor_of(request: LeaderRequest) -> LogPosition | None:
    """Return the floor that the request of a leader without greetings shows. A heartbeat shows none.

    A log with an entry of the leader's term has all commits of earlier terms. And a leader sends nothing from
    before the entries that it counts as acknowledged, until this server has reported a mismatch.
    """
    if isinstance(request, InstallSnapshotRequest):
        return LogPosition(request.term, request.last_log_index)
    if request.is_heartbeat:
        return None
    return LogPosition(request.term, max(request.prev_log_index, request.leader_commit_index))


def is_confirmed_without(core: CoreStatus, peer: ServerID, within_s: float) -> bool:
    """Return whether no other leader than ``core`` was elected until ``within_s`` ago.

    Every majority must contain a voter other than ``peer`` that has followed this leader since then.
    """
    recent = {
        each.peer
        for each in core.peers
        if each.last_contact_s is not None and each.last_contact_s <= within_s
    }
    silent = set(core.configuration.voters) - (recent - {peer}) - {core.server_id}
    return core.role is Role.LEADER and len(silent) < core.configuration.quorum()


def term_of_growth(folder: Stores) -> Term:
    """Return the term of the latest configuration, if this server was the only voter before it.

    The server must not run yet. ``NO_TERM`` means that there were other voters.
    """
    entries = folder.log.configuration_entries()[-2:]
    earlier = [decode_configuration(entry.data) for entry in entries[:-1]] or [
        info.meta.configuration for info in folder.snapshots.list()[:1]
    ]
    was_alone = [each.voters for each in earlier] == [(folder.server_id,)]
    return entries[-1].term if entries and was_alone else NO_TERM


def admitted_by(leader: Greeting) -> ClusterRecord:
    """Return the record of a server that the sender of ``leader`` admits."""
    return ClusterRecord(
        floor=leader.log_end, cluster_id=leader.cluster_id, is_settled=leader.is_settled
    )
