"""What only one peer knows and the others ask it for: its disk and, on the leader, all members.

Python peers answer ``PEER_REPORT`` with a JSON object. Go peers have no such method.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Final

from node import limits
from node.monitoring.reachability import is_reachable
from node.rpc.wire import decode_bytes, encode_bytes
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.errors import MalformedMessage
from raft_over_libp2p.raft.status import PeerStatus, RaftStatus

_MIB: Final = 1024 * 1024
_MALFORMED: Final = "a field is missing or has another type"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberReport:
    """One member as the leader sees it."""

    is_reachable: bool
    lag_entries: int
    lag_s: float
    problem: str
    """Why it is unreachable or lags; empty if it does neither."""
    last_failure: str
    """The latest failure, even if the member works again; empty if there was none."""
    last_failure_s: float | None
    """How long ago that was."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderReport:
    since: str
    """The time of its election in ISO 8601, with the time zone."""
    reason: str
    commit_p99_s: float | None
    members: Mapping[str, MemberReport]
    """The other members by their IDs."""
    round_trip_s: float
    """To the farthest voter; 0 until it was measured."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ContentReport:
    why_full: str
    """Why its IPFS daemon is full; empty if it is not."""
    leftovers: int | None
    is_draining: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerReport:
    """The answer of one peer. ``leader`` is None unless the peer leads."""

    has_ipfs: bool
    is_disk_full: bool
    leader: LeaderReport | None
    content: ContentReport | None = None
    """None from a peer of an earlier release."""


def encode_report(report: PeerReport) -> bytes:
    """Encode the reply of ``PEER_REPORT``."""
    return encode_bytes(json.dumps(asdict(report)).encode())


def decode_report(data: bytes) -> PeerReport:
    """Decode the reply of ``PEER_REPORT``.

    Raises:
        MalformedMessage: ``data`` is something else.

    """
    try:
        return _report(json.loads(decode_bytes(data)))
    except (ValueError, OverflowError, RecursionError) as error:
        raise MalformedMessage(f"malformed report of a peer: {error}") from error


def _report(value: object) -> PeerReport:
    match value:
        case {"has_ipfs": bool(has_ipfs), "is_disk_full": bool(is_full), "leader": leader, **rest}:
            return PeerReport(
                has_ipfs=has_ipfs,
                is_disk_full=is_full,
                leader=None if leader is None else _leader(leader),
                content=_content(rest.get("content")),
            )
        case _:
            raise ValueError(_MALFORMED)


def _content(value: object) -> ContentReport | None:
    match value:
        case None:
            return None
        case {
            "why_full": str(why_full),
            "leftovers": None | int() as leftovers,
            "is_draining": bool(is_draining),
        }:
            return ContentReport(why_full=why_full, leftovers=leftovers, is_draining=is_draining)
        case _:
            raise ValueError(_MALFORMED)


def _leader(value: object) -> LeaderReport:
    match value:
        case {
            "since": str(since),
            "reason": str(reason),
            "commit_p99_s": None | float() | int() as commit_p99_s,
            "members": dict(members),
            "round_trip_s": float() | int() as round_trip_s,
        }:
            datetime.fromisoformat(since)
            return LeaderReport(
                since=since,
                reason=reason,
                commit_p99_s=None if commit_p99_s is None else _finite(commit_p99_s),
                members={peer: _member(member) for peer, member in members.items()},
                round_trip_s=min(_finite(round_trip_s), limits.MAX_OPERATION_TIMEOUT_S),
            )
        case _:
            raise ValueError(_MALFORMED)


def _member(value: object) -> MemberReport:
    match value:
        case {
            "is_reachable": bool(is_reachable),
            "lag_entries": int(lag_entries),
            "lag_s": float() | int() as lag_s,
            "problem": str(problem),
            "last_failure": str(last_failure),
            "last_failure_s": None | float() | int() as last_failure_s,
        }:
            return MemberReport(
                is_reachable=is_reachable,
                lag_entries=lag_entries,
                lag_s=_finite(lag_s),
                problem=problem,
                last_failure=last_failure,
                last_failure_s=None if last_failure_s is None else _finite(last_failure_s),
            )
        case _:
            raise ValueError(_MALFORMED)


def _finite(value: float) -> float:
    if not math.isfinite(value):
        raise ValueError(_MALFORMED)
    return value


def member_reports(status: RaftStatus) -> dict[str, MemberReport]:
    """Return the other members as this peer, the leader, sees them."""
    if status.core.role is not Role.LEADER:
        return {}
    servers = status.core.configuration.servers
    return {
        server.id: _report_on(status.peers[server.id])
        for server in servers
        if server.id in status.peers
    }


def longest_round_trip_s(status: RaftStatus) -> float:
    """Return the round trip to the farthest voter, or 0 if none was measured."""
    voters = status.core.configuration.voters
    return max(
        (link.round_trip_s or 0 for link in status.links.values() if link.peer in voters), default=0
    )


def _report_on(peer: PeerStatus) -> MemberReport:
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
    elif peer.last_error:
        problem = peer.last_error
    elif lag_entries and (peer.lag_s or 0) > limits.SILENT_MEMBER_S:
        problem = f"catches up: {lag_entries} entries are missing"
    return MemberReport(
        is_reachable=is_reachable(peer),
        lag_entries=lag_entries,
        lag_s=round(peer.lag_s or 0.0, 3),
        problem=problem,
        last_failure=peer.last_failure.reason if peer.last_failure else "",
        last_failure_s=round(peer.last_failure.ago_s, 1) if peer.last_failure else None,
    )


def _duration(seconds: float) -> str:
    minutes = round(seconds / 60)
    return f"{minutes} min" if minutes > 1 else f"{seconds:.0f} s"
