"""What the rest of a member may use of its tracker, beyond the interface ``PinTracker``."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from node.errors import Cause
from node.pinset.pin_clock import PinClock
from node.tracker.copy_sizes import CopySizes
from node.tracker.integrity.crash_guard import CrashGuard
from node.tracker.integrity.scrub import Scrub
from node.tracker.interface import PinInfo, PinTracker
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.ownership.upload_pins import UploadPins
from node.tracker.pinning.absences import Absences
from node.tracker.pinning.unpin_evidence import MoveEvidence, TakesBack, Witnesses
from node.tracker.tracker import IPFSTracker
from node.work.task import BackgroundTask


async def _retry_nothing(_cause: Cause) -> None:
    await trio.lowlevel.checkpoint()


@dataclass(frozen=True, slots=True, kw_only=True)
class TrackerParts:
    """A tracker, and its parts. A program's own tracker has no such parts, so it gets the defaults."""

    tracker: PinTracker
    retry_failed: Callable[[], AsyncIterator[PinInfo]]
    retry_refused: Callable[[Cause], Awaitable[None]] = _retry_nothing
    """Queues the operations that have failed with a cause, such as a full disk."""
    kills_daemon: Callable[[bytes], bool] = lambda _cid: False
    """Tells whether the IPFS daemon has died too often while it read this pin."""
    tasks: Sequence[BackgroundTask] = ()
    evidence: Callable[[Witnesses, TakesBack | None], Sequence[MoveEvidence]] = lambda *_: ()
    """Builds the tasks that ask the new holders of moved pins. They are the arguments of ``tracker.run``."""
    owned_pins: OwnedPins | None = None
    upload_pins: UploadPins | None = None
    absences: Absences | None = None
    sizes: CopySizes | None = None
    guard: CrashGuard | None = None
    scrub: Scrub | None = None
    pin_clock: PinClock | None = None


def parts_of(tracker: PinTracker) -> TrackerParts:
    """Return the parts of ``tracker``. No other code asks whether a tracker is our own."""
    if not isinstance(tracker, IPFSTracker):
        return TrackerParts(tracker=tracker, retry_failed=tracker.recover_all)
    evidence = partial(MoveEvidence, tracker.moved_pins, tracker.owned_pins, tracker.daemon)
    return TrackerParts(
        tracker=tracker,
        retry_failed=tracker.retry_failed,
        retry_refused=tracker.retry_refused,
        kills_daemon=tracker.damage.deaths.is_stopped,
        tasks=tracker.tasks,
        evidence=lambda holders, take_back: [evidence(holders, take_back)],
        owned_pins=tracker.owned_pins,
        upload_pins=tracker.upload_pins,
        absences=tracker.absences,
        sizes=tracker.sizes,
        guard=tracker.guard,
        scrub=tracker.scrub,
        pin_clock=tracker.pin_clock,
    )
