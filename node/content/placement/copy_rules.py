"""The rules about copies: which report is a copy, how many copies exist, and how many each decision needs.

The functions are pure. ``node.content.members.member_trackers`` gets the reports.
"""

from collections.abc import Callable, Collection, Hashable, Iterable
from dataclasses import replace
from typing import Final

from node import limits
from node.errors import Cause
from node.tracker.interface import ANY_ERROR, PinInfo, TrackerStatus
from node.tracker.verification import Finding, Verification
from pinstate.pin import NANOSECONDS_PER_S, Pin

FAILED: Final = ANY_ERROR | TrackerStatus.UNEXPECTEDLY_UNPINNED
"""The statuses that are errors."""
FETCHING: Final = TrackerStatus.PIN_QUEUED | TrackerStatus.PINNING
UNPINNING: Final = TrackerStatus.UNPIN_QUEUED | TrackerStatus.UNPINNING | TrackerStatus.UNPIN_ERROR

# -- one report


def is_version_of(reported: Pin, pin: Pin) -> bool:
    """Compare the time, and the allocations if ``pin`` has any: Go may fill in those of another pin."""
    if not reported.timestamp and not reported.allocations:
        return True  # A program's own tracker need not describe the pin.
    seconds = {(version.timestamp or 0) // NANOSECONDS_PER_S for version in (reported, pin)}
    return len(seconds) == 1 and (not pin.allocations or reported.allocations == pin.allocations)


def is_copy(report: PinInfo, *versions: Pin) -> bool:
    """Tell whether ``report`` shows a copy of one of these ``versions`` of a pin.

    A Go member that lags may report an earlier version, which it unpins a moment later.
    """
    return report.status == TrackerStatus.PINNED and any(
        is_version_of(report.pin, pin) for pin in versions
    )


def is_verified(verification: Verification) -> bool:
    """Tell whether a holder's copy may be relied on. A holder that cannot verify counts by its status."""
    return verification.finding.is_whole or verification.finding is Finding.UNSUPPORTED


def has_applied(report: PinInfo, pin: Pin) -> bool:
    """Tell whether the member that sent ``report`` has this version of ``pin``, stored or not."""
    if report.status & (TrackerStatus.UNPINNED | UNPINNING):
        # A member that gives up a moved pin has one of these statuses, too.
        return bool(pin.allocations) and report.pin.allocations == pin.allocations
    if report.status is TrackerStatus.REMOTE and pin.is_everywhere and not pin.allocations:
        # A pin can keep its timestamp when it becomes one for all members.
        return not report.pin.allocations and is_version_of(report.pin, pin)
    # A Go member describes an operation by the version that started it.
    is_operation = bool(report.status & (FETCHING | TrackerStatus.PIN_ERROR))
    return is_operation or is_version_of(report.pin, pin)


def is_without_ipfs(report: PinInfo) -> bool:
    """Tell whether a member calls a pin remote that its own pinset does not allocate elsewhere."""
    allocations = report.pin.allocations
    return report.status is TrackerStatus.REMOTE and (
        not allocations or report.peer.multihash in allocations
    )


def is_outage(report: PinInfo) -> bool:
    """Tell whether the member's IPFS daemon fails for all pins, and not only for a CID on its denylist."""
    return report.status is TrackerStatus.CLUSTER_ERROR and not report.has_cause(Cause.DENIED)


def is_other_version(report: PinInfo, pin: Pin) -> bool:
    """Tell whether ``report`` shows a copy of an earlier or a later version of ``pin``."""
    is_pinned = report.status is TrackerStatus.PINNED
    return is_pinned and not is_version_of(report.pin, pin.replace(allocations=()))


def as_holder_of(pin: Pin, report: PinInfo) -> PinInfo:
    """Return the ``report`` of a holder of ``pin``, with PIN_QUEUED if it has not applied ``pin`` yet."""
    if report.status is TrackerStatus.CLUSTER_ERROR and report.has_cause(Cause.NOT_LOADED):
        return replace(report, status=TrackerStatus.PIN_QUEUED, error="")
    is_outdated = is_other_version(report, pin)
    is_unmoved = report.status is TrackerStatus.REMOTE and not is_without_ipfs(report)
    return replace(report, status=TrackerStatus.PIN_QUEUED) if is_outdated or is_unmoved else report


def with_failure_shown(report: PinInfo) -> PinInfo:
    """Return ``report`` with PIN_ERROR if the pin waits because of an error, such as a dead IPFS daemon."""
    is_stuck = report.error and report.status & FETCHING
    return replace(report, status=TrackerStatus.PIN_ERROR) if is_stuck else report


# -- the number of copies


def distinct[MemberT: Hashable](
    members: Iterable[MemberT], ipfs_id_of: Callable[[MemberT], str | None]
) -> frozenset[MemberT]:
    """Return the first of ``members`` on each IPFS daemon. Members that share a daemon are one copy."""
    first: dict[Hashable, MemberT] = {}
    for member in members:
        first.setdefault(ipfs_id_of(member) or member, member)
    return frozenset(first.values())


# -- the copies that a decision needs


def needed_copies(pin: Pin) -> int:
    """Return the copies that other members need before a member gives up its copy of ``pin``."""
    return max(1, pin.replication_factor_min)


def needed_everywhere(storing_count: int) -> int:
    """Return the copies that make a pin for all members safe, if ``storing_count`` can store it."""
    return max(1, min(limits.EVERYWHERE_COPIES, storing_count))


def needed_to_be_safe(pin: Pin, storing_count: int) -> int:
    """Return the copies that end an upload or a drain, or that let ``pin`` replace another pin.

    ``storing_count`` matters for a pin for all members. It is the number of members that can store the
    pin, or the number of copies of the replaced pin.
    """
    return needed_everywhere(storing_count) if pin.is_everywhere else needed_copies(pin)


def needed_to_drop(
    pin: Pin, staying: Collection[bytes], copies: Iterable[bytes], dropped: Iterable[bytes]
) -> int:
    """Return the copies that the ``staying`` holders need before the ``dropped`` ones leave ``pin``.

    No copy is given up while a staying holder has none. A dropped member counts as a copy even if it is
    not in ``copies``, because its IPFS daemon may be restarting.
    """
    return max(needed_copies(pin), min(len(staying), len({*copies, *dropped})))
