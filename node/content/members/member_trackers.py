"""Asks the pin tracker of any member, this peer's included. No other module calls these methods."""

from __future__ import annotations

import math
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Final, TypeVar

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.content.members.new_pin_status import Settled, decode_settled, settled, settled_at_once
from node.content.members.status_service import decode_infos
from node.content.members.verify_service import verify
from node.rpc.client import RemoteError, RpcClient
from node.rpc.errors import CALL_FAILED
from node.rpc.iteration import closing
from node.rpc.methods import (
    PIN_TRACKER_RECOVER,
    PIN_TRACKER_SETTLED,
    PIN_TRACKER_STATUS,
    PIN_TRACKER_STATUS_ALL,
    PIN_TRACKER_STATUSES,
    PIN_TRACKER_VERIFY,
    RECOVER_ALL_LOCAL,
)
from node.rpc.statuses import MAX_STATUS_PINS, StatusesRequest, encode_statuses
from node.rpc.verify import (
    MAX_AGE_S,
    MAX_VERIFY_PINS,
    VerifyRequest,
    decode_verify_reply,
    encode_verify,
)
from node.rpc.wire import ErrorType, ServiceID, encode_bytes
from node.tracker.interface import PinInfo, PinTracker, TrackerStatus
from node.tracker.pin_info import decode_pin_info
from node.tracker.verification import Finding, Verification
from pinstate import go_msgpack
from pinstate.pin import PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import MalformedMessage

_T = TypeVar("_T")

VERIFY_WAIT_S: Final = 1.0
"""For a member to verify a batch. Longer verifications go on, and are asked about again."""
SILENCE_PER_PIN_S: Final = 0.0005
"""A member sends nothing while it checks pins that a filter leaves out. It may take this long for each."""
_WITHOUT_METHOD_S: Final = 60.0
"""How long a member without ``PinTracker.Statuses`` gets only single calls. Go logs each unknown method."""
_FINDINGS: Final = {finding.value: finding for finding in Finding}
_CANNOT_VERIFY: Final = Verification(
    Finding.UNSUPPORTED, "a Go peer, or one of release 0.3 or earlier, cannot verify"
)


def silence_s(state: PinState) -> float:
    """Return the time for a member to send its next status of the pins in ``state``."""
    return limits.SURVEY_PAUSE_S + len(state) * SILENCE_PER_PIN_S


def has_no_tracker(error: Exception) -> bool:
    """Tell whether the ``error`` of a status call comes from release 0.1, which holds no content."""
    return lacks_method(error)


def lacks_method(error: Exception) -> bool:
    """Tell whether ``error`` says that the member does not have the called method."""
    return (
        isinstance(error, RemoteError)
        and error.error_type is ErrorType.SERVER
        and "can't find" in str(error)
    )


def may_be_stored_directly(info: PinInfo, state: PinState) -> bool:
    """Tell whether a listed status needs a second question: Go lists all direct pins as lost."""
    pin = state.get(info.cid) if info.status is TrackerStatus.UNEXPECTEDLY_UNPINNED else None
    return pin is not None and (pin.mode == PinMode.DIRECT or pin.max_depth == 0)


class MemberTrackers:
    """The pin trackers of all members. The methods raise ``pin_survey.CALL_FAILED``."""

    def __init__(self, consensus: Consensus, tracker: PinTracker, client: RpcClient) -> None:
        self._consensus = consensus
        self._own = consensus.peer_id
        self.own_tracker = tracker
        self._client = client
        self._single_until: dict[PeerID, float] = {}

    async def status(
        self, peer: PeerID, cid: bytes, *, timeout_s: float = limits.STATUS_S
    ) -> PinInfo:
        """Return the status of ``cid`` on ``peer``. ``timeout_s`` applies to other members."""
        if peer == self._own:
            return await self.own_tracker.status(cid)
        return await self._call(peer, PIN_TRACKER_STATUS, cid, timeout_s)

    async def status_pages(
        self, peer: PeerID, cids: Sequence[bytes], *, timeout_s: float
    ) -> AsyncGenerator[list[PinInfo]]:
        """Yield the status of ``cids`` on ``peer`` in their order. Each page may take ``timeout_s``.

        A status may have only the timestamp and the allocations of its pin.
        """
        for start in range(0, len(cids), MAX_STATUS_PINS):
            page = cids[start : start + MAX_STATUS_PINS]
            if found := await self._at_once(
                peer,
                StatusesRequest(cids=list(page), index=self._consensus.raft.applied_index),
                timeout_s,
            ):
                yield [each.info for each in found]
                continue
            for first in range(0, len(page), limits.MAX_CONCURRENT_STATUSES):
                few = page[first : first + limits.MAX_CONCURRENT_STATUSES]
                yield await self._one_by_one(peer, few, timeout_s)

    async def _at_once(
        self, peer: PeerID, request: StatusesRequest, timeout_s: float
    ) -> list[Settled]:
        """Return the requested statuses, or an empty list if ``peer`` needs one request for each CID."""
        if peer == self._own:
            return await settled_at_once(self.own_tracker, request.cids, waits=request.settles)
        if trio.current_time() < self._single_until.get(peer, -math.inf):
            return []
        argument = encode_statuses(request)
        try:
            reply = await self._client.call(
                peer, PIN_TRACKER_STATUSES, argument, timeout_s=timeout_s
            )
        except RemoteError as error:
            if not lacks_method(error):
                raise
            self._single_until[peer] = trio.current_time() + _WITHOUT_METHOD_S
            return []
        return decode_infos(reply, peer, request.cids)

    async def _one_by_one(
        self, peer: PeerID, cids: Sequence[bytes], timeout_s: float
    ) -> list[PinInfo]:
        found: dict[bytes, PinInfo] = {}
        errors: list[Exception] = []

        async def ask(cid: bytes) -> None:
            try:
                with trio.fail_after(timeout_s):
                    found[cid] = replace(await self.status(peer, cid), cid=cid)
            except CALL_FAILED as error:
                errors.append(error)

        async with trio.open_nursery() as nursery:
            for cid in cids:
                nursery.start_soon(ask, cid)
        if errors:
            raise errors[0]
        return [found[cid] for cid in cids]

    async def recover(self, peer: PeerID, cid: bytes) -> PinInfo:
        """Have ``peer`` retry a failed operation on ``cid``, and return the new status."""
        if peer == self._own:
            return await self.own_tracker.recover(cid)
        return await self._call(peer, PIN_TRACKER_RECOVER, cid, limits.STATUS_S)

    async def settled(self, peer: PeerID, cid: bytes) -> Settled:
        """Return the status of a new pin after a short wait for its end. A Go member refuses this."""
        if peer == self._own:
            return await settled(self.own_tracker, cid)
        argument, timeout_s = encode_bytes(cid), limits.STATUS_S
        return decode_settled(
            await self._client.call(peer, PIN_TRACKER_SETTLED, argument, timeout_s=timeout_s)
        )

    async def settled_together(
        self, peer: PeerID, cids: Sequence[bytes]
    ) -> Sequence[Settled | None]:
        """Return :meth:`settled` for each CID, or None for a CID that needs a request of its own."""
        request = StatusesRequest(
            cids=list(cids), index=self._consensus.raft.applied_index, settles=True
        )
        found = await self._at_once(peer, request, limits.STATUS_S)
        return found or [None] * len(cids)

    async def verify(
        self, peer: PeerID, began: Mapping[bytes, float], *, heals: bool = True
    ) -> dict[bytes, Verification]:
        """Have ``peer`` verify the CIDs in ``began``, and return the results after a short wait.

        A verification counts if it began at or after the given time on trio's clock. So a call with the
        same times continues the PENDING ones. A member without the method finds UNSUPPORTED.
        """
        cids, found = list(began), dict[bytes, Verification]()
        for start in range(0, len(cids), MAX_VERIFY_PINS):
            page, now = cids[start : start + MAX_VERIFY_PINS], trio.current_time()
            ages = [(cid, min(max(0.0, now - began[cid]), MAX_AGE_S)) for cid in page]
            request = VerifyRequest(pins=ages, wait_s=VERIFY_WAIT_S, heals=heals)
            found.update(zip(page, await self._verify(peer, request), strict=True))
        return found

    async def _verify(self, peer: PeerID, request: VerifyRequest) -> list[Verification]:
        timeout_s = request.wait_s + limits.CONFIRM_S
        try:
            if peer == self._own:
                with trio.fail_after(timeout_s):
                    reply = await verify(self.own_tracker, request)
            else:
                argument = encode_verify(request)
                reply = decode_verify_reply(
                    await self._client.call(peer, PIN_TRACKER_VERIFY, argument, timeout_s=timeout_s)
                )
        except RemoteError as error:
            if not lacks_method(error):
                raise
            return [_CANNOT_VERIFY] * len(request.pins)
        if len(reply.results) != len(request.pins):
            raise MalformedMessage(f"{len(reply.results)} results for {len(request.pins)} pins")
        return [
            Verification(_FINDINGS.get(finding, Finding.NOT_CHECKED), reason)
            for finding, reason in reply.results
        ]

    async def _call(self, peer: PeerID, method: ServiceID, cid: bytes, timeout_s: float) -> PinInfo:
        reply = await self._client.call(peer, method, encode_bytes(cid), timeout_s=timeout_s)
        return replace(decode_pin_info(reply), peer=peer)

    @asynccontextmanager
    async def statuses(
        self, peer: PeerID, wanted: TrackerStatus, *, timeout_s: float
    ) -> AsyncIterator[AsyncIterator[PinInfo]]:
        """Yield an iterator over the ``wanted`` statuses of ``peer``. Each may take ``timeout_s``."""
        if peer == self._own:
            infos = self.own_tracker.status_all(wanted or None)
            async with closing(infos):
                yield infos
            return
        argument = go_msgpack.pack_int(wanted)
        async with self.stream(
            peer, PIN_TRACKER_STATUS_ALL, argument, decode_pin_info, timeout_s
        ) as infos:
            yield infos

    @asynccontextmanager
    async def recovered(
        self, peer: PeerID, *, timeout_s: float
    ) -> AsyncIterator[AsyncIterator[PinInfo]]:
        """Have ``peer`` retry its failed operations, and yield an iterator over their new statuses."""
        if peer == self._own:
            infos = self.own_tracker.recover_all()
            async with closing(infos):
                yield infos
            return
        async with self.stream(peer, RECOVER_ALL_LOCAL, b"", decode_pin_info, timeout_s) as infos:
            yield infos

    @asynccontextmanager
    async def stream(
        self,
        peer: PeerID,
        method: ServiceID,
        argument: bytes,
        decode: Callable[[bytes], _T],
        timeout_s: float,
    ) -> AsyncIterator[AsyncIterator[_T]]:
        """Call a streaming method of another member, and yield an iterator over its decoded replies."""
        async with self._client.stream(peer, method, [argument], timeout_s=timeout_s) as replies:
            decoded = (decode(reply) async for reply in replies)
            async with closing(replies), closing(decoded):
                yield decoded
