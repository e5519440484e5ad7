"""The interface of pin trackers, which store the content that is allocated to this peer.

``node.tracker.tracker.IPFSTracker`` stores it on an IPFS daemon. A program that embeds this package can
store it in another way: it passes its own ``PinTracker`` to ``node.member.Member``, or only follows
``Consensus.changes``.
"""

from collections.abc import AsyncIterator, Sequence
from typing import Final, Protocol, runtime_checkable

from node.rpc.pin_status import CLOCK_CID as CLOCK_CID  # noqa: PLC0414 - re-exported
from node.rpc.pin_status import PinInfo as PinInfo  # noqa: PLC0414 - re-exported
from node.rpc.pin_status import TrackerStatus as TrackerStatus  # noqa: PLC0414 - re-exported

ANY_ERROR: Final = TrackerStatus.CLUSTER_ERROR | TrackerStatus.PIN_ERROR | TrackerStatus.UNPIN_ERROR
"""The filter ``error`` of IPFS Cluster's API."""
USUAL: Final = TrackerStatus.PINNED | TrackerStatus.REMOTE | TrackerStatus.SHARDED
"""The statuses that follow from a pin alone, if nothing is left to do for it."""
QUEUED: Final = TrackerStatus.PIN_QUEUED | TrackerStatus.UNPIN_QUEUED
"""The filter ``queued`` of IPFS Cluster's API."""


class PinTracker(Protocol):
    """Stores the pins that are allocated to this peer, and reports their status.

    The pinset is the source of truth. The tracker compares it with what is stored when it starts,
    stores what is missing, and removes what was removed from the pinset meanwhile. It never removes
    content that the cluster did not add.

    Take the pinset for that comparison from ``Consensus.changes``, or await ``Consensus.ready`` first.
    :meth:`run` starts before the log is replayed, when ``Consensus.state`` may lack most pins.
    """

    async def run(self) -> None:
        """Follow the pinset until cancelled. Content that cannot be stored does not end this."""
        ...

    async def status(self, cid: bytes) -> PinInfo:
        """Return the status of ``cid`` on this peer, also if it is not in the pinset."""
        ...

    def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        """Yield the status of all pins and unfinished operations, or of those with a ``wanted`` status."""
        ...

    async def recover(self, cid: bytes) -> PinInfo:
        """Retry a failed operation on ``cid`` now, and return its new status."""
        ...

    def recover_all(self) -> AsyncIterator[PinInfo]:
        """Retry all failed operations now, and yield the new status of each of them."""
        ...

    @property
    def failures(self) -> tuple[int, str]:
        """The number of pins that could not be stored or removed, and the reason of the latest failure."""
        ...

    @property
    def outage(self) -> str:
        """Why nothing can be stored at the moment; empty if it can."""
        ...

    @property
    def pinning(self) -> Sequence[PinInfo]:
        """The pins that are being stored now."""
        ...

    @property
    def queue_length(self) -> int:
        """The number of pins that wait to be stored."""
        ...


@runtime_checkable
class TellsStatuses(Protocol):
    """A tracker that finds the status of many CIDs at once."""

    async def statuses_at_once(self, cids: Sequence[bytes]) -> list[PinInfo]:
        """Return the status of each of ``cids``, or nothing if they must be asked for one by one."""
        ...

    def hurry(self, cids: Sequence[bytes]) -> bool:
        """Tell whether a pin of ``cids`` is queued or running. If so, stop waiting for batches to fill."""
        ...
