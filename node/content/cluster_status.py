"""Asks the members what they do about pins."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from keys.peer_id import PeerID
from node import limits
from node.content.pin_survey import CALL_FAILED, GlobalPinInfo, PinSurvey, is_holder, reason_of
from node.forwarding import RemoteCall
from node.ipfs.repo_info import PeerGarbage, decode_garbage
from node.rpc.client import RpcClient
from node.rpc.limits import MAX_GARBAGE_REPLY_BYTES
from node.rpc.methods import (
    PIN_TRACKER_RECOVER,
    PIN_TRACKER_STATUS,
    PIN_TRACKER_STATUS_ALL,
    RECOVER_ALL_LOCAL,
    REPO_GC_LOCAL,
)
from node.rpc.wire import EMPTY_STRUCT, ServiceID, encode_bytes
from node.services.content import removed_blocks
from node.tracker.interface import PinInfo, PinTracker, TrackerStatus
from node.tracker.pin_info import decode_pin_info
from pinstate import go_msgpack
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NoState

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.directory import Directory
    from node.ipfs.daemon import IPFSDaemon


class ClusterStatus:
    """The status of the cluster's pins, as any member can read it."""

    def __init__(
        self,
        consensus: Consensus,
        directory: Directory,
        client: RpcClient,
        tracker: PinTracker,
        ipfs: IPFSDaemon,
        *,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        self._consensus = consensus
        self._directory = directory
        self._client = client
        self._tracker = tracker
        self._ipfs = ipfs
        self._clock = clock

    def find(self, cid: bytes) -> Pin | None:
        """Return the pin of ``cid`` in this peer's own copy of the pinset."""
        return self._state().get(cid)

    def _state(self) -> PinState:
        try:
            return self._consensus.state()
        except NoState:
            return PinState()

    async def status(self, cid: bytes, *, is_local: bool = False) -> GlobalPinInfo:
        """Return what the members that hold ``cid`` do about it, or only this peer.

        A member that does not answer gets the status CLUSTER_ERROR with the reason.
        """
        return await self._ask_holders(cid, PIN_TRACKER_STATUS, self._tracker.status, is_local)

    async def recover(self, cid: bytes, *, is_local: bool = False) -> GlobalPinInfo:
        """Have the members that hold ``cid`` retry failed operations, and return the new status."""
        return await self._ask_holders(cid, PIN_TRACKER_RECOVER, self._tracker.recover, is_local)

    def status_all(
        self, wanted: TrackerStatus | None = None, *, is_local: bool = False
    ) -> AsyncIterator[GlobalPinInfo]:
        """Iterate over the status of all pins, or of those with a ``wanted`` status on a member."""
        call = RemoteCall(PIN_TRACKER_STATUS_ALL, go_msgpack.pack_int(wanted or 0))
        return self._survey(call, self._tracker.status_all(wanted), wanted, is_local)

    def recover_all(self, *, is_local: bool = False) -> AsyncIterator[GlobalPinInfo]:
        """Have all members retry failed operations, and iterate over the new status of these pins."""
        call = RemoteCall(RECOVER_ALL_LOCAL, b"")
        own = self._tracker.recover_all()
        return self._survey(call, own, TrackerStatus.CLUSTER_ERROR, is_local)

    async def collect_garbage(self, *, is_local: bool = False) -> list[PeerGarbage]:
        """Have the IPFS daemons of all members remove the blocks that no pin needs."""
        own = self._consensus.peer_id
        found: dict[PeerID, PeerGarbage] = {}

        async def collect(peer: PeerID) -> None:
            peername = self._directory.latest(peer).peername
            try:
                if peer == own:
                    removed = await removed_blocks(self._ipfs)
                    found[peer] = PeerGarbage(peer=peer, peername=peername, removed=removed)
                else:
                    reply = await self._client.call(
                        peer,
                        REPO_GC_LOCAL,
                        EMPTY_STRUCT,
                        timeout_s=limits.GARBAGE_COLLECTION_S,
                        max_reply_bytes=MAX_GARBAGE_REPLY_BYTES,
                    )
                    found[peer] = replace(decode_garbage(reply), peer=peer)
            except CALL_FAILED as error:
                found[peer] = PeerGarbage(peer=peer, peername=peername, error=reason_of(error))

        async with trio.open_nursery() as nursery:
            for peer in [own] if is_local else self._consensus.peers():
                nursery.start_soon(collect, peer)
        return [found[peer] for peer in sorted(found)]

    async def _ask_holders(
        self,
        cid: bytes,
        method: ServiceID,
        ask_self: Callable[[bytes], Awaitable[PinInfo]],
        is_local: bool,  # noqa: FBT001 - passed on from public methods
    ) -> GlobalPinInfo:
        """Ask the holders of ``cid`` for its status. The other members need not be asked."""
        own = self._consensus.peer_id
        pin = self.find(cid)
        status = TrackerStatus.REMOTE if pin else TrackerStatus.UNPINNED
        members = [own] if is_local else self._consensus.peers()
        infos = {peer: self._info_of(peer, cid, status) for peer in members}

        async def ask(peer: PeerID) -> None:
            try:
                infos[peer] = await (
                    ask_self(cid) if peer == own else self._call_tracker(peer, method, cid)
                )
            except CALL_FAILED as error:
                failed = TrackerStatus.CLUSTER_ERROR
                infos[peer] = self._info_of(peer, cid, failed, reason_of(error))

        async with trio.open_nursery() as nursery:
            for peer in members:
                if is_local or (pin and is_holder(peer, pin)):
                    nursery.start_soon(ask, peer)
        return GlobalPinInfo(cid, pin or Pin(), infos)

    async def _call_tracker(self, peer: PeerID, method: ServiceID, cid: bytes) -> PinInfo:
        argument = encode_bytes(cid)
        reply = await self._client.call(peer, method, argument, timeout_s=limits.STATUS_S)
        return replace(decode_pin_info(reply), peer=peer)

    def _survey(
        self,
        call: RemoteCall,
        own: AsyncIterator[PinInfo],
        wanted: TrackerStatus | None,
        is_local: bool,  # noqa: FBT001 - passed on from public methods
    ) -> PinSurvey:
        peer_id = self._consensus.peer_id
        members = [peer_id] if is_local else self._consensus.peers()
        return PinSurvey(
            self._client,
            call,
            {peer_id: own},
            peers={peer: self._info_of(peer, b"", TrackerStatus.CLUSTER_ERROR) for peer in members},
            state=self._state,
            wanted=wanted,
        )

    def _info_of(self, peer: PeerID, cid: bytes, status: TrackerStatus, error: str = "") -> PinInfo:
        """Return a status that ``peer`` did not report itself."""
        known = self._directory.latest(peer)
        return PinInfo(
            cid=cid,
            status=status,
            since=self._clock(),
            peer=peer,
            peername=known.peername,
            ipfs_id=known.ipfs.id,
            ipfs_addresses=known.ipfs.remote_addresses,
            error=error,
        )
