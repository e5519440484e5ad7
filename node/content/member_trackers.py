"""Asks the pin tracker of any member, this peer's included."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.rpc.client import RemoteError, RpcClient
from node.rpc.iteration import closing
from node.rpc.methods import PIN_TRACKER_STATUS, PIN_TRACKER_STATUS_ALL
from node.rpc.wire import ErrorType, encode_bytes
from node.tracker.interface import ANY_ERROR, PinInfo, PinTracker, TrackerStatus
from node.tracker.pin_info import decode_pin_info
from pinstate import go_msgpack
from pinstate.pin import PinMode, PinType
from pinstate.state import PinState

FAILED: Final = ANY_ERROR | TrackerStatus.UNEXPECTEDLY_UNPINNED
"""The statuses that are errors."""
FETCHING: Final = TrackerStatus.PIN_QUEUED | TrackerStatus.PINNING
SILENCE_PER_PIN_S: Final = 0.0005
"""A member sends nothing while it checks pins that a filter leaves out. It may take this long for each."""


def silence_s(state: PinState) -> float:
    """Return the time for a member to send its next status of the pins in ``state``."""
    return limits.SURVEY_PAUSE_S + len(state) * SILENCE_PER_PIN_S


def has_no_tracker(error: Exception) -> bool:
    """Tell whether ``error`` comes from a member of the first release, which holds no content."""
    return (
        isinstance(error, RemoteError)
        and error.error_type is ErrorType.SERVER
        and "can't find" in str(error)
    )


def is_without_ipfs(info: PinInfo) -> bool:
    """Tell whether a member calls a pin remote that its own pinset does not allocate elsewhere."""
    allocations = info.pin.allocations
    return info.status is TrackerStatus.REMOTE and (
        not allocations or info.peer.multihash in allocations
    )


def may_be_stored_directly(info: PinInfo, state: PinState) -> bool:
    """Tell whether a listed status needs a second question: Go lists all direct pins as lost."""
    pin = state.get(info.cid) if info.status is TrackerStatus.UNEXPECTEDLY_UNPINNED else None
    return pin is not None and (pin.mode == PinMode.DIRECT or pin.max_depth == 0)


def with_failure_shown(info: PinInfo) -> PinInfo:
    """Return ``info`` with PIN_ERROR if the pin waits because of an error, such as a dead IPFS daemon."""
    is_stuck = info.error and info.status & FETCHING
    return replace(info, status=TrackerStatus.PIN_ERROR) if is_stuck else info


class MemberTrackers:
    """The pin trackers of all members. The methods raise ``pin_survey.CALL_FAILED``."""

    def __init__(self, own: PeerID, tracker: PinTracker, client: RpcClient) -> None:
        self._own = own
        self._tracker = tracker
        self._client = client

    async def status(self, peer: PeerID, cid: bytes) -> PinInfo:
        """Return the status of ``cid`` on ``peer``."""
        if peer == self._own:
            return await self._tracker.status(cid)
        reply = await self._client.call(
            peer, PIN_TRACKER_STATUS, encode_bytes(cid), timeout_s=limits.STATUS_S
        )
        return replace(decode_pin_info(reply), peer=peer)

    @asynccontextmanager
    async def statuses(
        self, peer: PeerID, wanted: TrackerStatus, *, timeout_s: float
    ) -> AsyncIterator[AsyncIterator[PinInfo]]:
        """Yield an iterator over the ``wanted`` statuses of ``peer``. Each may take ``timeout_s``."""
        if peer == self._own:
            infos = self._tracker.status_all(wanted)
            async with closing(infos):
                yield infos
            return
        async with self._client.stream(
            peer, PIN_TRACKER_STATUS_ALL, [go_msgpack.pack_int(wanted)], timeout_s=timeout_s
        ) as replies:
            infos = (decode_pin_info(reply) async for reply in replies)
            async with closing(replies), closing(infos):
                yield infos


async def first_pin_of(peer: PeerID, state: Callable[[], PinState]) -> bytes | None:
    """Return a CID that ``peer`` is to hold. Its status tells whether ``peer`` has an IPFS daemon."""
    for count, (cid, _, holders) in enumerate(state().outlines(), 1):
        if count % limits.TRACKER_CHUNK_PINS == 0:
            await trio.lowlevel.checkpoint()
        pin = state().get(cid) if not holders or peer.multihash in holders else None
        if pin and pin.type != PinType.META and (holders or pin.is_everywhere):
            return cid
    return None
