"""``GET /raft/status``: the cluster as this peer sees it. IPFS Cluster has no such path."""

from typing import TypedDict

from node.monitoring.task_status import TaskStatus
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.raft.status import PeerStatus, RaftStatus
from raft_over_libp2p.types import Server, Suffrage


class MemberStatus(TypedDict):
    """One member.

    - ``suffrage``: ``voter``, ``nonvoter``, or ``staging`` for a learner, which becomes a voter once it
      has caught up.
    - ``last_error``: the current problem; empty if there is none.
    - ``last_failure``: the latest failure, even if the peer has recovered.
    - ``match_index`` and the following fields: only the leader knows them.
    - ``lag_*``: unacknowledged entries, their size, and the age of the oldest.
    - ``snapshot_bytes_*``: the snapshot that is being sent to the member; 0 if there is none.
    - ``is_loading``: whether it still loads a snapshot. A follower knows that only of itself.
    """

    id: str
    suffrage: str
    is_self: bool
    is_leader: bool
    is_connected: bool
    last_error: str
    last_contact_s: float | None
    match_index: int | None
    lag_entries: int | None
    lag_bytes: int | None
    lag_s: float | None
    inflight_calls: int | None
    inflight_bytes: int | None
    mode: str | None
    snapshot_bytes_sent: int
    snapshot_bytes_total: int
    last_failure: str
    last_failure_s: float | None
    is_loading: bool | None


class RaftFields(TypedDict):
    """The fields of the response that describe the Raft server.

    ``standing`` is this peer's membership:

    - its suffrage, if it is a member;
    - ``removed``: it was removed from the cluster;
    - ``waiting``: it has no log yet, or none any more (``has_lost_state``);
    - ``catching-up``: it has a leader, but has not read its own addition in the log yet;
    - ``not-a-member``: it is not in the latest configuration that it knows, and has no leader.

    ``cluster_id`` is null until a Python peer has led the cluster.
    """

    id: str
    cluster_id: str | None
    peername: str
    role: str
    standing: str
    has_lost_state: bool
    term: int
    leader: str | None
    transfer_target: str | None
    last_leader_contact_s: float | None
    commit_index: int
    applied_index: int
    durable_index: int
    first_index: int
    last_index: int
    snapshot_index: int
    configuration_index: int
    configuration_committed: bool
    quorum: int
    voters_connected: int
    disk_full: bool
    members: list[MemberStatus]


class StatusBody(RaftFields):
    """The response.

    ``pins`` and ``digest`` are null if the state is inconsistent or still loads (see ``state_error``).
    ``ipfs_peers`` are the members that can store content; null until that is known.
    ``ipfs_error`` tells why this peer's IPFS daemon cannot be used, and ``queued_pins`` is the number of pins
    that wait to be stored there.
    ``failed_pins`` could not be stored or removed, the latest because of ``pin_error``.
    ``search_error`` tells why this peer refuses searches for now.
    """

    pins: int | None
    digest: str | None
    state_error: str
    ipfs_peers: list[str] | None
    ipfs_error: str
    queued_pins: int
    failed_pins: int
    pin_error: str
    search_error: str
    tasks: list[TaskStatus]


def raft_fields(status: RaftStatus, *, peername: str, is_removed: bool) -> RaftFields:
    """Return the fields that follow from the status of the Raft server."""
    core = status.core
    members = [_member(server, status) for server in core.configuration.servers]
    return RaftFields(
        id=core.server_id,
        cluster_id=status.cluster_id or None,
        peername=peername,
        role=core.role.value,
        standing=_standing(core, is_removed=is_removed),
        has_lost_state=status.has_lost_state,
        term=core.term,
        leader=core.leader,
        transfer_target=core.transfer_target,
        last_leader_contact_s=_rounded(core.last_leader_contact_s),
        commit_index=core.commit_index,
        applied_index=core.applied_index,
        durable_index=core.durable_index,
        first_index=core.first_index,
        last_index=core.last_index,
        snapshot_index=core.snapshot_index,
        configuration_index=core.configuration_index,
        configuration_committed=core.configuration_committed,
        quorum=core.configuration.quorum(),
        voters_connected=sum(m["is_connected"] and m["suffrage"] == "voter" for m in members),
        disk_full=status.is_disk_full,
        members=members,
    )


def _member(server: Server, status: RaftStatus) -> MemberStatus:
    core = status.core
    is_self = server.id == core.server_id
    peer = status.peers.get(server.id)
    contact = peer.last_contact_s if peer else None
    if core.role is not Role.LEADER and server.id == core.leader and not is_self:
        contact = core.last_leader_contact_s
    failure = peer.last_failure if peer else None
    return MemberStatus(
        id=server.id,
        suffrage=Suffrage(server.suffrage).name.lower(),
        is_self=is_self,
        is_leader=server.id == core.leader,
        is_connected=is_self or (peer is not None and peer.is_connected),
        last_error=peer.last_error if peer else "",
        last_contact_s=0.0 if is_self else _rounded(contact),
        match_index=_match_index(peer, status, is_self=is_self),
        lag_entries=peer.lag_entries if peer else None,
        lag_bytes=peer.lag_bytes if peer else None,
        lag_s=_rounded(peer.lag_s) if peer else None,
        inflight_calls=peer.inflight_calls if peer else None,
        inflight_bytes=peer.inflight_bytes if peer else None,
        mode=peer.mode.value if peer and peer.mode else None,
        snapshot_bytes_sent=peer.snapshot_bytes_sent if peer else 0,
        snapshot_bytes_total=peer.snapshot_bytes_total if peer else 0,
        last_failure=failure.reason if failure else "",
        last_failure_s=_rounded(failure.ago_s) if failure else None,
        is_loading=core.is_loading if is_self else peer.is_loading if peer else None,
    )


def _standing(core: CoreStatus, *, is_removed: bool) -> str:
    if (suffrage := core.configuration.suffrage(core.server_id)) is not None:
        return Suffrage(suffrage).name.lower()
    if is_removed:
        return "removed"
    if not core.configuration.servers:
        return "waiting"
    return "not-a-member" if core.leader is None else "catching-up"


def _match_index(peer: PeerStatus | None, status: RaftStatus, *, is_self: bool) -> int | None:
    if peer is not None and peer.match_index is not None:
        return peer.match_index
    if is_self and status.core.role is Role.LEADER:
        return status.core.durable_index
    return None


def _rounded(seconds: float | None) -> float | None:
    return None if seconds is None else round(seconds, 3)
