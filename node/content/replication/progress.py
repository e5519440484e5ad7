"""What one round of a drain, a repair or a rebalance has found."""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final

import trio

from node.api.upkeep_results import MemberShare
from node.content.placement.planner import Plan
from node.content.replication.budget import Budget
from node.content.status.cluster_status import ClusterStatus
from node.rpc.asking import call_each
from node.tracker.interface import TrackerStatus
from node.work.batches import batched
from pinstate.cid import parse_cid
from pinstate.pin import Pin, PinType

BATCH_PINS: Final = 128
"""Pins that are checked and committed together."""
MAX_EXAMPLES: Final = 3
"""CIDs that are named for each reason."""
ROUND_GAP_S: Final = 300.0
"""After this time without progress, the next round begins a new drain or repair."""

TOO_FEW: Final = (
    "too few members take pins (see `status`); add one, or lower the replication factor"
)
NO_ROOM: Final = "no member has room; add one, or run `ipfs gc` if `usage` shows much as OTHER"
MEMBER_FULL: Final = "the pin is for all members, but one has no room for it; see `status`"
ALLOCATOR_FAILED: Final = "the program's allocator failed; the program's log has its first error"
SHARED: Final = "holders share an IPFS daemon, which is one copy; give each member its own"
NOT_STORED: Final = "a holder does not store the content yet"
NO_COPY: Final = "no holder stores the content yet; an IPFS daemon that has it must be reachable"
NOT_VERIFIED: Final = "a holder has not verified its copy yet; if that lasts, run `pin verify CID`"


@dataclass(slots=True)
class Unfinished:
    """The pins that are unfinished for the same reason."""

    count: int = 0
    examples: dict[str, str] = field(default_factory=dict)
    """Some of their CIDs, each with the status on the holders that lack the content."""


@dataclass(slots=True)
class Progress:
    """Numbers of pins in one round over the pinset."""

    total: int
    checked: int = 0
    changed: int = 0
    """Got other allocations, or would get them in a dry run."""
    unfinished: int = 0
    """Are waiting, stuck, or both."""
    waiting: int = 0
    """Are allocated to members that do not store them yet."""
    stuck: int = 0
    """Cannot finish without the operator."""
    without_copy: int = 0
    """No holder confirms them. A member that is drained does not count."""
    allocated_elsewhere: int = 0
    """In the count before a removal: those of ``without_copy`` that are not allocated to the member."""
    changed_bytes: int = 0
    """In a rebalance: the size of the copies that ``changed`` moves."""
    missing_bytes: int = 0
    """The size of the copies for which no member has room."""
    unsized: int = 0
    """In a rebalance: the pins of unknown size, which stay where they are."""
    shares: list[MemberShare] = field(default_factory=list)
    """At the end of a rebalance: the members that take part."""
    reasons: dict[str, Unfinished] = field(default_factory=dict)
    """Why pins are waiting or stuck."""
    warning: str = ""
    is_complete: bool = False
    """The round has ended."""

    @property
    def is_done(self) -> bool:
        """Whether the round has ended, and no further one is needed."""
        # A moved copy takes less room than planned if its new holder already had some of its blocks.
        may_move_more = self.changed_bytes and self.missing_bytes
        return self.is_complete and not (self.unfinished or may_move_more)

    def batches(self, pins: Iterator[Pin]) -> Iterator[list[Pin]]:
        """Yield ``pins`` in batches and count them. The root of a sharded file has no content of its own."""
        for batch in batched(pins, BATCH_PINS):
            self.checked += len(batch)
            yield [pin for pin in batch if pin.type != PinType.META]

    def add(
        self, pin: Pin, reason: str, *, is_stuck: bool = False, is_waiting: bool = True
    ) -> None:
        """Count ``pin`` as unfinished. ``reason`` is one of a few fixed texts."""
        self.stuck += is_stuck
        self.waiting += is_waiting
        self.unfinished += 1
        unfinished = self.reasons.setdefault(reason, Unfinished())
        unfinished.count += 1
        if unfinished.count <= MAX_EXAMPLES:
            unfinished.examples[pin.cid_text] = ""

    def warn(self, text: str) -> None:
        """Add a sentence to ``warning``."""
        self.warning = f"{self.warning}. {text}" if self.warning else text

    def add_unplaced(self, plan: Plan, budget: Budget, *, is_waiting: bool) -> None:
        """Count a pin that has too few holders, or whose allocator has failed."""
        reason = NO_ROOM if plan.copies_without_room else TOO_FEW
        reason = ALLOCATOR_FAILED if plan.allocator_error else reason
        self.missing_bytes += plan.missing_bytes
        is_waiting |= bool(plan.copies_without_room) and budget.has_placed
        self.add(plan.new, reason, is_stuck=True, is_waiting=is_waiting)

    async def complete(self, cluster: ClusterStatus) -> None:
        """Ask the holders about the examples, and end the round."""

        async def explain(cid: str) -> str:
            found = await cluster.status(parse_cid(cid))
            return "; ".join(
                f"{info.peername or peer}: {info.error or str(info.status.name).lower()}"
                for peer, info in found.peers.items()
                if info.status not in {TrackerStatus.PINNED, TrackerStatus.REMOTE}
            )

        cids = [cid for unfinished in self.reasons.values() for cid in unfinished.examples]
        texts = dict(zip(cids, await call_each(explain, cids), strict=True))
        for unfinished in self.reasons.values():
            unfinished.examples = {cid: texts[cid] for cid in unfinished.examples}
        self.is_complete = True


class Rounds:
    """Remembers when a series of rounds began, so that its verifications are not repeated in each round."""

    def __init__(self) -> None:
        self._began = 0.0
        self._ends_at = -math.inf
        self._is_verifying = False
        self._budget: Budget | None = None

    def begin(self, *, is_first: bool) -> float:
        """Return the start of the series. A first round joins an earlier series only while that verifies."""
        now = trio.current_time()
        if now > self._ends_at or (is_first and not self._is_verifying):
            self._began = now
        if is_first or self._began == now:
            self._budget = None
        return self._began

    def budget(self, create: Callable[[], Budget]) -> Budget:
        """Return the budget of the command. Call this once in each round, after :meth:`begin`."""
        if self._budget and (self._budget.is_awaited or not self._budget.has_placed):
            self._budget.counts_arrivals = self._budget.is_awaited = False
        else:
            self._budget = create()
        return self._budget

    def note(self, progress: Progress) -> None:
        """Take the latest ``progress``. A complete round without waiting pins ends the series."""
        is_over = progress.is_complete and not progress.waiting
        self._ends_at = -math.inf if is_over else trio.current_time() + ROUND_GAP_S
        self._is_verifying = NOT_VERIFIED in progress.reasons or not progress.is_complete
