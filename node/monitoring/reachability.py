"""Tells which members this peer reaches, and describes them for the leader's report."""

from collections.abc import Mapping
from typing import Final

from node import limits
from node.monitoring.slow_disks import late_members
from node.rpc.peer_report import MemberReport, WhyNotReady
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.raft.status import PeerStatus, RaftStatus

NOT_READY: Final[Mapping[WhyNotReady | None, str]] = {
    "loading": "is not ready: it is still loading the pinset from a snapshot, and cannot lead",
    "no-contact": "is not ready: it has not heard from the leader since its start",
}
"""The problem of a member that is not ready."""
_MIB: Final = 1024 * 1024


def is_reachable(peer: PeerStatus) -> bool:
    """Tell whether ``peer`` is connected and, if this peer leads, responds."""
    # A member that has not responded since this peer leads only lags more and more.
    silent_s = peer.lag_s if peer.last_contact_s is None else peer.last_contact_s
    return peer.is_connected and (silent_s or 0) <= limits.SILENT_MEMBER_S


def silent_members(status: RaftStatus) -> list[str]:
    """Return the IDs of the members that this peer does not reach."""
    members = status.core.configuration
    return [
        peer for peer, each in status.peers.items() if members.has(peer) and not is_reachable(each)
    ]


def reachable_voters(status: RaftStatus) -> int:
    """Return the number of voters that this peer reaches, itself included."""
    peers = status.peers
    return sum(
        voter == status.core.server_id or (voter in peers and is_reachable(peers[voter]))
        for voter in status.core.configuration.voters
    )


def member_reports(status: RaftStatus) -> dict[str, MemberReport]:
    """Return the other members as this peer, the leader, sees them."""
    if status.core.role is not Role.LEADER:
        return {}
    servers, late = status.core.configuration.servers, late_members(status.core)
    return {
        server.id: _report_on(status.peers[server.id], late.get(server.id, ""))
        for server in servers
        if server.id in status.peers
    }


def longest_round_trip_s(status: RaftStatus) -> float:
    """Return the round trip to the farthest voter, or 0 if none was measured."""
    voters = status.core.configuration.voters
    return max(
        (link.round_trip_s or 0 for link in status.links.values() if link.peer in voters), default=0
    )


def _report_on(peer: PeerStatus, slow_disk: str) -> MemberReport:
    lag_entries = peer.lag_entries or 0
    problem = ""
    if not is_reachable(peer):
        contact_s = peer.last_contact_s
        since = "" if contact_s is None else f" for {_duration(contact_s)}"
        cause = f": {peer.last_error}" if peer.last_error else ""
        problem = f"does not respond{since}{cause}"
    elif peer.snapshot_bytes_total:
        sent, total = peer.snapshot_bytes_sent / _MIB, peer.snapshot_bytes_total / _MIB
        problem = f"receives a snapshot: {sent:.1f} of {total:.1f} MiB"
    elif slow_disk or peer.last_error:
        problem = slow_disk or peer.last_error
    elif peer.is_loading:
        problem = NOT_READY["loading"]
    elif lag_entries and (peer.lag_s or 0) > limits.SILENT_MEMBER_S:
        problem = f"catches up: {lag_entries} entries are missing"
    return MemberReport(
        is_reachable=is_reachable(peer),
        lag_entries=lag_entries,
        lag_s=round(peer.lag_s or 0.0, 3),
        problem=problem,
        last_failure=peer.last_failure.reason if peer.last_failure else "",
        last_failure_s=round(peer.last_failure.ago_s, 1) if peer.last_failure else None,
        is_loading=bool(peer.is_loading),
    )


def _duration(seconds: float) -> str:
    minutes = round(seconds / 60)
    return f"{minutes} min" if minutes > 1 else f"{seconds:.0f} s"
