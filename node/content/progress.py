"""What one round of a drain or a repair has found."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import trio

from node.tracker.interface import TrackerStatus
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from raft_over_libp2p.raft.single_error import single_error

if TYPE_CHECKING:
    from node.content.cluster_status import ClusterStatus

MAX_EXAMPLES: Final = 3
"""CIDs that are named for each reason."""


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
    reasons: dict[str, Unfinished] = field(default_factory=dict)
    """Why pins are waiting or stuck."""
    warning: str = ""
    is_complete: bool = False
    """The round has ended."""

    @property
    def is_done(self) -> bool:
        """Whether the round has ended, and no further one is needed."""
        return self.is_complete and not self.unfinished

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

    async def complete(self, cluster: ClusterStatus) -> None:
        """Ask the holders about the examples, and end the round."""

        async def explain(examples: dict[str, str], cid: str) -> None:
            found = await cluster.status(parse_cid(cid))
            examples[cid] = "; ".join(
                f"{info.peername or peer}: {info.error or str(info.status.name).lower()}"
                for peer, info in found.peers.items()
                if info.status not in {TrackerStatus.PINNED, TrackerStatus.REMOTE}
            )

        with single_error():
            async with trio.open_nursery() as nursery:
                for unfinished in self.reasons.values():
                    for cid in unfinished.examples:
                        nursery.start_soon(explain, unfinished.examples, cid)
        self.is_complete = True
