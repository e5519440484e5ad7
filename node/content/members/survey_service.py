"""Answers the question which statuses of this peer are unusual (``node.rpc.unusual``)."""

from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final, Protocol, runtime_checkable

from node.consensus import Consensus
from node.consensus.lineage import catch_up, lineage_of
from node.content.placement.copy_rules import FAILED, FETCHING, with_failure_shown
from node.rpc.iteration import closing
from node.rpc.methods import PIN_TRACKER_UNUSUAL
from node.rpc.streaming import StreamingMethod
from node.rpc.unusual import Answer, Batch, Closing, Opening, Question, Report
from node.rpc.wire import shortened
from node.tracker.interface import USUAL, PinInfo, PinTracker, TrackerStatus
from pinstate.pin import Pin, PinType

_BATCH_REPORTS: Final = 64
"""The RPC server buffers ``MAX_REPLIES_TOGETHER`` batches for each caller."""
_MAX_INT64: Final = 2**63 - 1
_EVERYWHERE: Final = Pin(type=PinType.DATA, replication_factor_min=-1, max_depth=-1)


@runtime_checkable
class ListsUnusual(Protocol):
    """A tracker that can leave out its usual statuses. ``IPFSTracker`` describes the methods."""

    @property
    def outage(self) -> str: ...
    def usual(self, pin: Pin) -> PinInfo: ...
    def unusual(
        self, wanted: TrackerStatus | None = None, *, is_fresh: bool
    ) -> AsyncIterator[list[PinInfo]]: ...


def unusual_stream(consensus: Consensus, tracker: PinTracker) -> dict[str, StreamingMethod]:
    """Return the RPC method, or nothing if a program's own tracker cannot serve it."""
    if not isinstance(tracker, ListsUnusual):
        return {}
    return PIN_TRACKER_UNUSUAL.stream_handler(lambda asked: list_unusual(asked, consensus, tracker))


async def list_unusual(
    question: Question, consensus: Consensus, tracker: ListsUnusual
) -> AsyncGenerator[Answer]:
    """Yield the replies to ``question``."""
    await catch_up(consensus, question.index, question.wait_s)
    usual, outage = tracker.usual(_EVERYWHERE), shortened(tracker.outage)
    yield Opening(
        applied_index=consensus.raft.applied_index,
        lineage=lineage_of(consensus),
        has_ipfs=usual.status is TrackerStatus.PINNED,
        outage=outage,
        peername=usual.peername,
        ipfs_id=usual.ipfs_id,
        ipfs_addresses=usual.ipfs_addresses,
    )
    wanted = TrackerStatus(question.wanted) or ~USUAL
    # A queued pin is an error while the IPFS daemon is down. At other times the queue need not be read.
    stuck = FETCHING if outage and FAILED in wanted else 0
    if outage:  # The opening has told this for all pins without an operation.
        wanted &= ~TrackerStatus.CLUSTER_ERROR
    async with closing(tracker.unusual(wanted | stuck, is_fresh=question.is_fresh)) as batches:
        async for infos in batches:
            reports = [
                report_of(with_failure_shown(info))
                for info in infos
                if not stuck or info.error or info.status & wanted
            ]
            for start in range(0, len(reports) or 1, _BATCH_REPORTS):
                yield Batch(reports[start : start + _BATCH_REPORTS])
    yield Closing(consensus.raft.applied_index)


def report_of(info: PinInfo) -> Report:
    """Return the fields of ``info`` that differ from pin to pin, in the ranges that SQLite has."""
    since = max(-_MAX_INT64, min(info.since, _MAX_INT64))
    error = info.error and shortened(info.error)
    return info.cid, int(info.status), since, error, info.attempts, info.is_priority
