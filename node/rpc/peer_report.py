"""What only one peer knows and the others ask it for: its disk and, on the leader, all members.

Python peers answer ``PEER_REPORT`` with a JSON object. Go peers have no such method.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from node import limits
from node.rpc.wire import decode_bytes, encode_bytes
from pinstate.cid import cid_text, parse_cid
from raft_over_libp2p.core.status import CoreStatus

MAX_NAMED_PINS: Final = 5
"""The most pins in each list of a ``ChecksReport``."""
MAX_BYTES: Final = 2**63 - 1
MAX_CIRCUITS: Final = 4096
"""The most entries in each list of a ``RelayReport``."""

_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=2**62)]
_Bytes: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=MAX_BYTES)]
_ID: TypeAlias = Annotated[str, msgspec.Meta(max_length=128)]
_Seconds: TypeAlias = Annotated[float, msgspec.Meta(ge=0, le=1e15)]
WhyNotReady: TypeAlias = Literal["loading", "no-contact"]
"""The peer loads a snapshot, or has not heard from a leader since its start."""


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
    is_loading: bool = False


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
class ChecksReport:
    """What a peer knows about the blocks of its copies."""

    damaged: _Count = 0
    healed: _Count = 0
    """Since its start."""
    damage_age_s: _Seconds = 0.0
    """No copy has become damaged for this time."""
    without_source: tuple[str, ...] = ()
    """The CIDs of some pins with a block that no member has."""
    scrub_interval_s: _Seconds = 0.0
    """0 if its scrub is off."""
    oldest_check_age_s: _Seconds | None = None
    """None if its scrub is off, or has not checked every pin yet."""
    unchecked: _Count = 0
    """Pins whose latest check failed for another reason than damage."""
    stopped: tuple[str, ...] = ()
    """The CIDs of some pins that are not checked, because the IPFS daemon has died under their checks."""
    is_rechecking: bool = False
    """Whether any copy may have lost a block, so that all copies are verified again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SpaceReport:
    """The space for content on a member's IPFS daemon or store. None means unknown."""

    used_bytes: _Bytes | None = None
    free_bytes: _Bytes | None = None
    limit_bytes: _Bytes | None = None
    """Kubo's ``StorageMax``. Releases up to 0.4 send neither this field nor the following ones."""
    pinned_bytes: _Bytes | None = None
    """The sum of the known sizes of its pins. A block that pins share counts for each of them."""
    unsized_pins: _Count | None = None
    """The number of its pins whose size it does not know."""
    largest_bytes: _Bytes | None = None
    """The size of its largest pin."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KuboReport:
    """The Kubo that a peer runs itself."""

    key_fingerprint: _ID
    """Equal for the Kubos of one private network, and empty in the public network."""
    restart_cause: Annotated[str, msgspec.Meta(max_length=1024)] = ""
    """Empty unless Kubo runs again after a recent failure."""
    sync_error: Annotated[str, msgspec.Meta(max_length=1024)] = ""
    """Why a sync of its blocks has failed. Kubo takes no pins until it is restarted."""
    past_sync_error: Annotated[str, msgspec.Meta(max_length=1024)] = ""
    """That error after the restart. Kubo then syncs by itself, until its peer restarts."""
    withholds: bool = False
    """Whether members with other Kubos get none of its blocks."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ContentReport:
    why_full: str
    """Why its IPFS daemon is full; empty if it is not."""
    leftovers: int | None
    is_draining: bool
    checks: ChecksReport | None = None
    """None if the peer cannot verify its copies."""
    repair_after_s: _Seconds | None = None
    """0 if its automatic repair is off. None if it has none, or is in follower mode."""
    space: SpaceReport | None = None
    """None from 0.3 and older releases."""
    ipfs_error: str = ""
    """Why the latest check of the member's IPFS daemon failed. Releases up to 0.3 leave this empty."""
    gc_obstacle: str = ""
    """What holds its automatic garbage collection back. Releases up to 0.4 leave this empty."""
    kubo: KuboReport | None = None
    """None unless its Kubo is managed."""
    why_waiting: str = ""
    """Advice if its pins wait for room although it is not full. Releases up to 0.5 leave this empty."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskReport:
    """The disks of a peer's folders."""

    is_full: bool
    """Raft may still store entries for a while."""
    is_low: bool = False
    """Whether space will run out soon, or has run out."""
    free_bytes: _Bytes | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PinsetReport:
    """The latest comparison of the peer's pinset with that of one member."""

    is_equal: bool
    age_s: Annotated[float, msgspec.Meta(ge=0, le=1e9)]


@dataclass(frozen=True, slots=True, kw_only=True)
class RelayReport:
    """The circuits that a peer uses and carries."""

    is_enabled: bool = False
    """Whether the peer relays for other members."""
    relayed: Annotated[Mapping[_ID, _ID], msgspec.Meta(max_length=MAX_CIRCUITS)] = field(
        default_factory=dict
    )
    """The relay of each peer to which it has no direct connection."""
    carried: Annotated[tuple[tuple[_ID, _ID], ...], msgspec.Meta(max_length=MAX_CIRCUITS)] = ()
    """The pairs of peers for which it relays now."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FailingTasks:
    """How many background tasks of a peer keep failing, and the name and the last error of one."""

    count: _Count
    name: Annotated[str, msgspec.Meta(max_length=128)]
    error: Annotated[str, msgspec.Meta(max_length=1024)]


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
    names: Mapping[str, str] = field(default_factory=dict)
    """The names of the members that it knows, by their IDs. Empty from 0.3 and older releases."""
    relay: RelayReport | None = None
    """None from 0.3 and older releases, which use no circuits."""
    not_ready: WhyNotReady | None = None
    """Why its pinset may be behind the entries that it has acknowledged. None from 0.4 and older releases."""
    failing_tasks: FailingTasks | None = None
    """The message lacks this field unless a task keeps failing."""
    slow_write_s: _Seconds | None = None
    """How long a write to its log takes. The message lacks this field unless the disk is slow."""
    expired_lease_s: _Seconds | None = None
    """Its lease. The message lacks this field unless a brief silence ended its leadership recently."""


def why_not_ready(core: CoreStatus) -> WhyNotReady | None:
    """Return ``PeerReport.not_ready`` of the server with this status."""
    if core.is_loading:
        return "loading"
    return None if core.has_heard_leader else "no-contact"


def encode_report(report: PeerReport) -> bytes:
    """Encode the reply of ``PEER_REPORT``."""
    fields = asdict(report)
    for name in ("failing_tasks", "slow_write_s", "expired_lease_s"):
        if fields[name] is None:
            del fields[name]
    return encode_bytes(json.dumps(fields).encode())


def _valid_cids(texts: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(cid_text(parse_cid(text)) for text in texts[:MAX_NAMED_PINS])


def parse_report(data: bytes) -> PeerReport:
    """Decode the reply of ``PEER_REPORT``. Unknown fields are ignored, and all numbers are finite."""
    report = msgspec.json.decode(decode_bytes(data), type=PeerReport)
    if report.content and (checks := report.content.checks):
        lost, stopped = _valid_cids(checks.without_source), _valid_cids(checks.stopped)
        checks = replace(checks, without_source=lost, stopped=stopped)
        report = replace(report, content=replace(report.content, checks=checks))
    if report.leader is None:
        return report
    datetime.fromisoformat(report.leader.since)
    round_trip_s = min(report.leader.round_trip_s, limits.MAX_OPERATION_TIMEOUT_S)
    return replace(report, leader=replace(report.leader, round_trip_s=round_trip_s))
