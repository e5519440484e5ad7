"""What only one peer knows and the others ask it for: its disk and, on the leader, all members.

Python peers answer ``PEER_REPORT`` with a JSON object. Go peers have no such method.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from typing import Annotated

import msgspec

from node import limits
from node.rpc.wire import decode_bytes, encode_bytes
from raft_over_libp2p.errors import MalformedMessage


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
class DiskReport:
    """The disks of a peer's folders."""

    is_full: bool
    """Raft may still store entries for a while."""
    is_low: bool = False
    """Whether space will run out soon, or has run out."""
    free_bytes: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PinsetReport:
    """The latest comparison of the peer's pinset with that of one member."""

    is_equal: bool
    age_s: Annotated[float, msgspec.Meta(ge=0, le=1e9)]


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerReport:
    """The answer of one peer. ``leader`` is None unless the peer leads."""

    has_ipfs: bool
    is_disk_full: bool
    """Whether Raft refuses entries for lack of space."""
    leader: LeaderReport | None
    content: ContentReport | None = None
    """None from a peer of an earlier release."""
    links: Mapping[str, bool] | None = None
    """Whether the peer is connected to each member, keyed by ID. None if the peer runs an earlier release."""
    version: str = ""
    """Empty from 0.3 and older releases."""
    disk: DiskReport | None = None
    pinsets: Mapping[str, PinsetReport] = field(default_factory=dict)
    """By the IDs of the members that it has compared."""


def encode_report(report: PeerReport) -> bytes:
    """Encode the reply of ``PEER_REPORT``."""
    return encode_bytes(json.dumps(asdict(report)).encode())


def decode_report(data: bytes) -> PeerReport:
    """Decode the reply of ``PEER_REPORT``. Unknown fields are ignored, and all numbers are finite.

    Raises:
        MalformedMessage: ``data`` is something else.

    """
    try:
        report = msgspec.json.decode(decode_bytes(data), type=PeerReport)
        if report.leader is None:
            return report
        datetime.fromisoformat(report.leader.since)
    except (ValueError, RecursionError) as error:
        raise MalformedMessage(f"malformed report of a peer: {error}") from error
    round_trip_s = min(report.leader.round_trip_s, limits.MAX_OPERATION_TIMEOUT_S)
    return replace(report, leader=replace(report.leader, round_trip_s=round_trip_s))
