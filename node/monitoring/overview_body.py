"""The JSON object of ``GET /raft/overview`` and of ``raft-node status --json`` (docs/reference/status.md)."""

from typing import Literal, NotRequired, TypeAlias, TypedDict

from node.errors import Cause
from node.rpc.causes import causes_in

Verdict: TypeAlias = Literal["safe", "pending", "unknown", "degraded", "missing"]


class LeaderView(TypedDict):
    """The leader. ``since`` and ``reason`` are null if the leader did not tell them."""

    id: str
    name: str
    term: int
    since: str | None
    reason: str | None


class PinsetView(TypedDict):
    """How the pinset of a member compares with the others.

    ``verdict`` is ``differs`` unless the member is in the majority. ``differs_from`` has the IDs of the
    members with another pinset. ``age_s`` is the time since the latest comparison.
    """

    verdict: Literal["equal", "differs"]
    differs_from: list[str]
    age_s: float


class PinView(TypedDict):
    cid: str
    name: str


class ChecksView(TypedDict):
    """What a member knows about the blocks of its copies (``ChecksReport``)."""

    damaged: int
    healed: int
    without_source: list[PinView]
    scrub_interval_s: float
    oldest_check_age_s: float | None
    unchecked: int
    stopped: NotRequired[list[PinView]]
    is_rechecking: NotRequired[bool]


class MemberView(TypedDict):
    """One member.

    - ``name``: with the end of the ID if the name is not known or not unique.
    - ``is_reachable``: whether it responds to the leader, or to this peer if the leader did not answer.
    - ``lag_entries`` and ``lag_s``: entries that it has not acknowledged, and the age of the oldest.
    - ``not_ready``: ``loading`` while it loads a snapshot, and ``no-contact`` until it has heard from a
      leader after its start. Its lag is null then.
    - ``disk``: ``full`` if it stores no new entries, or will stop soon.
    - ``is_disk_low``: whether its disk is full or nearly full.
    - ``is_disk_slow``: whether its disk is known to delay writes.
    - ``version``: ``0.3 or older`` for the releases that do not tell theirs.
    - ``pinset``: null if it is not compared.
    - ``last_failure``: the latest failure that the leader noticed, even if the member works again.
    - ``ipfs``: ``none`` if it has no IPFS daemon, ``down`` if it cannot use the daemon; up to 15 s old.
    - ``leftovers``: pins of an earlier history that are still on its IPFS daemon.
    - ``clock_offset_s``: how far its clock is ahead; null unless the clock is known to be off.
    - ``checks``: null if it cannot verify its copies.
    - ``repair_after_s``: 0 if its automatic repair is off; null if it has none, or is in follower mode.
    - ``used_bytes`` and ``free_bytes``: the space for content, on its IPFS daemon or in its store.
    - ``limit_bytes``: Kubo's ``StorageMax``; null for a store.
    - ``pinned_bytes`` and ``largest_pin_bytes``: the sum and the maximum of the known sizes of its pins.
    - ``unsized_pins``: the number of its pins whose size it does not know.
    """

    id: str
    name: str
    role: Literal["leader", "voter", "learner", "nonvoter"]
    is_self: bool
    is_reachable: bool
    lag_entries: int | None
    lag_s: float | None
    disk: Literal["ok", "full"] | None
    ipfs: Literal["ok", "none", "down", "full"] | None
    problem: str
    last_failure: str
    last_failure_s: float | None
    ipfs_id: NotRequired[str | None]
    leftovers: NotRequired[int | None]
    is_draining: NotRequired[bool | None]
    clock_offset_s: NotRequired[float | None]
    is_disk_low: NotRequired[bool | None]
    is_disk_slow: NotRequired[bool]
    disk_free_bytes: NotRequired[int | None]
    implementation: NotRequired[Literal["python", "go"] | None]
    version: NotRequired[str | None]
    pinset: NotRequired[PinsetView | None]
    checks: NotRequired[ChecksView | None]
    repair_after_s: NotRequired[float | None]
    used_bytes: NotRequired[int | None]
    free_bytes: NotRequired[int | None]
    limit_bytes: NotRequired[int | None]
    pinned_bytes: NotRequired[int | None]
    unsized_pins: NotRequired[int | None]
    largest_pin_bytes: NotRequired[int | None]
    not_ready: NotRequired[Literal["loading", "no-contact"] | None]


class SurvivalView(TypedDict, total=False):
    """The losses after which every pin still has a copy. Null means that it is not known.

    ``survival`` says that in words. The other numbers are those of ``GroupCounts``.
    """

    survives_members: int | None
    survives_group: bool | None
    survival: str
    groups: int | None
    in_one_group: int | None
    spreadable: int | None


class CopiesView(SurvivalView):
    """The pins by their copies (``CopyCounts``). The numbers are null before the first count.

    Each pin that is not new has at least ``certain_copies`` now. It is null without current counts.
    """

    verdict: Verdict
    reason: str
    complete: int | None
    too_few: int | None
    none: int | None
    unknown: int | None
    new: int | None
    age_s: float | None
    is_stale: bool
    certain_copies: NotRequired[int | None]


class PinningView(TypedDict):
    cid: str
    name: str
    blocks: int


class PinsView(TypedDict):
    """The pins of the answering peer. ``total`` is null if its state is inconsistent, or still loads."""

    total: int | None
    queued: int
    failed: int
    error: str
    pinning: list[PinningView]


class WritesView(TypedDict):
    """``committed`` counts operations since the start of the answering peer.

    The latencies are 99th percentiles of the last minute, null without writes. Only the leader measures
    commits.
    """

    committed: int
    commit_p99_s: float | None
    fsync_p99_s: float | None


class EventView(TypedDict):
    time: str
    level: str
    component: str
    text: str


class RelayedView(TypedDict):
    """Two members that reach each other only through ``relay``. ``members`` has their sorted IDs."""

    members: list[str]
    relay: str


class OverviewBody(TypedDict):
    """The response. Daemons of earlier releases do not send the fields that are not required.

    ``may_fail`` is the number of members that may still fail before writes stop, whether they are voters
    or relays. It is 0 if none may, and -1 if there is no quorum now. ``problems`` begins with the most
    likely cause. ``unconnected`` has the IDs of each pair of running members that cannot connect to each
    other. ``notes`` names the protections that are switched off, the pins that can be spread, and the
    relayed pairs. None of these is a problem by itself.
    """

    id: str
    peername: str
    time: str
    leader: LeaderView | None
    voters: int
    quorum: int
    may_fail: int
    members: list[MemberView]
    unconnected: NotRequired[list[list[str]]]
    relayed: NotRequired[list[RelayedView]]
    pins: PinsView
    copies: NotRequired[CopiesView]
    writes: WritesView
    problems: list[str]
    notes: NotRequired[list[str]]
    events: list[EventView]


def problem_causes(member: MemberView) -> Cause:
    """Return the causes of the problem that is shown for ``member``. A report has only its text."""
    return causes_in(member["problem"])
