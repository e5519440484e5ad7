"""Asks all members for the status of their pins, and merges the replies by CID."""

from __future__ import annotations

from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterator,
    Mapping,
    Sequence,
)
from dataclasses import dataclass, replace
from typing import Final, Self, TypeAlias, TypeVar

import trio

from keys.peer_id import PeerID
from node import limits
from node.content.member_trackers import may_be_stored_directly, silence_s, with_failure_shown
from node.content.orphans import Orphans, status_in_shortage
from node.errors import IPFSError
from node.rpc.client import CallNotSent, CallOutcomeUnknown, RemoteCall, RemoteError, RpcClient
from node.rpc.iteration import closing
from node.rpc.methods import PIN_TRACKER_STATUS
from node.rpc.wire import ErrorType, encode_bytes
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.pin_info import decode_pin_info
from pinstate.pin import Pin, PinType
from pinstate.state import PinState
from raft_over_libp2p.errors import MalformedMessage, RaftError

_T = TypeVar("_T")

CALL_FAILED: Final = (
    CallNotSent,
    CallOutcomeUnknown,
    RemoteError,
    IPFSError,
    RaftError,
    trio.TooSlowError,
)
"""Why a member, or this peer, cannot tell the status of a pin."""
_REFUSALS: Final = {
    ErrorType.SERVER: "it runs an earlier version, which holds no content",
    ErrorType.AUTHORISATION: "it does not accept this peer as a member",
}

_Report: TypeAlias = tuple[int, int, str, int, bool]
"""Status, since, error, attempts and priority of a PinInfo. Python's garbage collector does not track
tuples of such values. With millions of tracked objects, a collection would stop this peer for seconds."""


@dataclass(frozen=True, slots=True)
class GlobalPinInfo:
    """The status of one CID on all members (``api.GlobalPinInfo`` in IPFS Cluster)."""

    cid: bytes
    pin: Pin
    """The pin in the cluster's pinset; ``Pin()`` if the CID is not in it."""
    peers: Mapping[PeerID, PinInfo]


class PinSurvey:
    """An async iterator over the status of all pins on all members, in no fixed order.

    The members are asked at the same time when the iteration begins. It may be left early.
    """

    def __init__(
        self,
        client: RpcClient,
        call: RemoteCall,
        own: Mapping[PeerID, AsyncIterator[PinInfo]],
        *,
        peers: Mapping[PeerID, PinInfo],
        state: Callable[[], PinState],
        wanted: TrackerStatus | None,
        more_calls: Sequence[RemoteCall] = (),
        ignored: int = 0,
        orphans: Callable[[Collection[PeerID]], Awaitable[Orphans]] | None = None,
    ) -> None:
        """Ask the members by ``call``, and this peer by the iterator in ``own``.

        Args:
            client: makes the calls.
            call: a streaming method that returns statuses, and its argument.
            own: this peer, and its statuses.
            peers: the members to ask, each with its name and IPFS daemon.
            state: returns the current pinset.
            wanted: the statuses to report for members that do not answer; None for all.
            more_calls: are made after ``call``.
            ignored: statuses that the calls return although nobody wants them.
            orphans: takes the members that answered. Its result adds the errors that no member reports.

        """
        self._client = client
        self._calls = (call, *more_calls)
        self._ignored = ignored
        self._find_orphans = orphans
        self._orphans: Orphans | None = None
        self._own = own
        self._peers = dict(peers)
        self._read_state = state
        self._state = state()
        self._wanted = wanted
        self._since = max((info.since for info in peers.values()), default=0)
        self._found: Iterator[GlobalPinInfo | None] | None = None
        self._steps = 0
        self._failures: dict[PeerID, str] = {}
        """Why members did not tell all their statuses."""
        self._reports: dict[PeerID, dict[bytes, _Report]] = {peer: {} for peer in peers}
        self._direct: dict[PeerID, list[bytes]] = {peer: [] for peer in peers if peer not in own}
        """The direct pins that each member listed as lost. It is asked about them again."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> GlobalPinInfo:
        if self._found is None:
            async with trio.open_nursery() as nursery:
                for peer in self._peers:
                    nursery.start_soon(self._ask, peer)
            self._state = self._read_state()
            if self._find_orphans:
                self._orphans = await self._find_orphans(self._peers.keys() - self._failures.keys())
            self._found = self._merged()
        for info in self._found:
            self._steps += 1
            if self._steps % limits.MAX_STREAM_CHUNK_PINS == 0:
                await trio.lowlevel.checkpoint()
            if info:
                return info
        raise StopAsyncIteration

    def _merged(self) -> Iterator[GlobalPinInfo | None]:
        """Yield the statuses, and None for each pin that was checked without a result."""
        if self._orphans or self._failures:
            for pin in self._state.unordered():
                reports = self._unanswered(pin) | self._take(pin.cid)
                if self._orphans:
                    for peer, reason in self._orphans.errors_of(pin).items():
                        reports[peer] = self._report(TrackerStatus.CLUSTER_ERROR, reason)
                    for peer, reason in self._orphans.shortage_of(pin).items():
                        status, _, error, _, _ = reports.get(
                            peer, self._report(TrackerStatus.REMOTE)
                        )
                        if not error:
                            reports[peer] = self._report(status_in_shortage(status), reason)
                yield self._global_info(pin.cid, reports) if reports else None
        for peer, left in self._reports.items():
            while left:
                cid, report = left.popitem()
                yield self._global_info(cid, {peer: report} | self._take(cid))

    def _take(self, cid: bytes) -> dict[PeerID, _Report]:
        return {peer: reports.pop(cid) for peer, reports in self._reports.items() if cid in reports}

    def _unanswered(self, pin: Pin) -> dict[PeerID, _Report]:
        """Return the status of ``pin`` on the members that did not answer."""
        reports = {}
        for peer, reason in self._failures.items():
            idle = status_without_asking(peer, pin)
            report = (
                self._report(idle) if idle else self._report(TrackerStatus.CLUSTER_ERROR, reason)
            )
            if self._wanted is None or self._wanted & report[0]:
                reports[peer] = report
        return reports

    def _report(self, status: TrackerStatus, reason: str = "") -> _Report:
        return int(status), self._since, reason, 0, False

    async def _ask(self, peer: PeerID) -> None:
        try:
            with trio.fail_after(limits.SURVEY_S):
                if peer in self._own:
                    await self._add(peer, self._own[peer], lambda info: info)
                    return
                for call in self._calls:
                    async with self._client.stream(
                        peer, call.service_id, [call.argument], timeout_s=silence_s(self._state)
                    ) as replies:
                        await self._add(peer, replies, decode_pin_info)
                for cid in self._direct.pop(peer):
                    reply = await self._client.call(
                        peer, PIN_TRACKER_STATUS, encode_bytes(cid), timeout_s=limits.STATUS_S
                    )
                    info = with_failure_shown(decode_pin_info(reply))
                    if self._wanted is None or info.status & self._wanted:
                        self._record(peer, replace(info, cid=cid))
        except CALL_FAILED as error:
            self._failures[peer] = reason_of(error)

    async def _add(
        self, peer: PeerID, replies: AsyncIterator[_T], decode: Callable[[_T], PinInfo]
    ) -> None:
        count = 0
        most = len(self._state) + limits.MAX_UNPINNED_REPORTS
        async with closing(replies):
            async for reply in replies:
                if count == most:
                    raise MalformedMessage(f"it reported more than {most} pins")
                if count % limits.MAX_STREAM_CHUNK_PINS == 0:
                    await trio.lowlevel.checkpoint()
                count += 1
                info = with_failure_shown(decode(reply))
                if peer in self._direct and may_be_stored_directly(info, self._state):
                    self._direct[peer].append(info.cid)
                elif not info.status & self._ignored:
                    self._record(peer, info)

    def _record(self, peer: PeerID, info: PinInfo) -> None:
        report = int(info.status), info.since, info.error, info.attempts, info.is_priority
        self._reports[peer][info.cid] = report
        self._peers[peer] = info

    def _global_info(self, cid: bytes, reports: Mapping[PeerID, _Report]) -> GlobalPinInfo:
        infos = {}
        for peer, (status, since, error, attempts, is_priority) in reports.items():
            infos[peer] = replace(
                self._peers.get(peer)
                or PinInfo(cid=cid, status=TrackerStatus(0), since=0, peer=peer),
                cid=cid,
                status=TrackerStatus(status),
                since=since,
                peer=peer,
                error=error,
                attempts=attempts,
                is_priority=is_priority,
                pin=Pin(),
            )
        return GlobalPinInfo(cid, self._state.get(cid) or Pin(), infos)


def is_holder(peer: PeerID, pin: Pin) -> bool:
    """Tell whether ``peer`` is to hold the content of ``pin``."""
    return pin.is_everywhere or peer.multihash in (pin.allocations or ())


def status_without_asking(peer: PeerID, pin: Pin) -> TrackerStatus | None:
    """Return the status of ``pin`` on a ``peer`` that has nothing to store; None on a holder."""
    if pin.type == PinType.META:
        return TrackerStatus.SHARDED
    return None if is_holder(peer, pin) else TrackerStatus.REMOTE


def reason_of(error: Exception) -> str:
    """Return why a member did not answer, for an operator."""
    if isinstance(error, RemoteError) and error.error_type in _REFUSALS:
        return _REFUSALS[error.error_type]
    if isinstance(error, trio.TooSlowError):
        return f"it did not answer within {limits.SURVEY_S:g} s"
    return str(error)
