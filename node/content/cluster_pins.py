"""The pins of the whole cluster: adds, removes and moves them, and asks the members about them.

``ClusterPins`` does the same as the methods about pins of IPFS Cluster's ``Cluster`` object. The HTTP
APIs use it, and ``node.content.duties``.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from keys.peer_id import PeerID
from node import limits
from node.content.allocation import CannotAllocate, choose_allocations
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
from pinstate.pin import Pin, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import NoState, NotLeader

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.content.metric_store import MetricStore
    from node.directory import Directory
    from node.ipfs.daemon import IPFSDaemon


class NotPinned(Exception):
    """The CID is not in the pinset."""

    def __init__(self) -> None:
        super().__init__("pin is not part of the pinset")  # the text of IPFS Cluster


class PinConflict(Exception):
    """The CID is pinned in a way that the new pin cannot replace."""


class ClusterPins:
    """The pins of the cluster, as any member can change and read them.

    Operations that change the pinset raise the errors of ``Consensus.log_pin``, too.
    """

    def __init__(
        self,
        consensus: Consensus,
        directory: Directory,
        monitor: MetricStore,
        client: RpcClient,
        tracker: PinTracker,
        ipfs: IPFSDaemon,
        *,
        allocate_by: Sequence[str],
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """``allocate_by`` names the metrics that a peer needs to be allocated content."""
        self._consensus = consensus
        self._directory = directory
        self._monitor = monitor
        self._client = client
        self._tracker = tracker
        self._ipfs = ipfs
        self._allocate_by = allocate_by
        self._clock = clock

    # -- changing the pinset

    async def pin(self, pin: Pin, *, timeout_s: float) -> Pin:
        """Choose the peers that hold ``pin``, commit it, and return it as it was committed.

        Allocations of ``pin``, or else those of the earlier pin of its CID, are kept if these peers
        can hold content. With ``pin_update`` this does the same as :meth:`update`.

        Raises:
            CannotAllocate, PinConflict, NotPinned: nothing was committed.

        """
        if pin.pin_update and pin.pin_update != pin.cid:
            return await self.update(pin.pin_update, pin, timeout_s=timeout_s)
        stored = self.find(pin.cid)
        if stored and stored.mode == PinMode.RECURSIVE and pin.mode != PinMode.RECURSIVE:
            raise PinConflict(
                "cannot repin a CID which is already pinned in recursive mode (new pin is pinned as "
                "direct). Unpin it first."  # the text of IPFS Cluster
            )
        current = pin.allocations or (stored.allocations if stored else None) or ()
        return await self._commit(pin, self._choose(pin, current), timeout_s)

    async def update(self, old: bytes, pin: Pin, *, timeout_s: float) -> Pin:
        """Pin the CID of ``pin`` as a new version of the pinned CID ``old``, and return the new pin.

        The new pin has the allocations and options of the old one. Only the name, metadata, expiry
        and origins of ``pin`` replace those of the old one, if it has any. The old pin stays.

        Raises:
            NotPinned: ``old`` is not pinned.

        """
        deadline = trio.current_time() + timeout_s
        stored = await self._find_latest(old, timeout_s)
        updated = stored.replace(
            cid=pin.cid,
            pin_update=old,
            name=pin.name or stored.name,
            metadata=pin.metadata or stored.metadata,
            expire_at=pin.expire_at or stored.expire_at,
            origins=pin.origins or stored.origins,
        )
        return await self._commit(updated, stored.allocations or (), deadline - trio.current_time())

    async def unpin(self, cid: bytes, *, timeout_s: float) -> Pin:
        """Remove the pin of ``cid`` from the pinset, and return it.

        Raises:
            NotPinned: there is no such pin.

        """
        deadline = trio.current_time() + timeout_s
        pin = await self._find_latest(cid, timeout_s)
        await self._consensus.log_unpin(pin, timeout_s=deadline - trio.current_time())
        return pin

    async def reallocate(
        self, pin: Pin, *, excluded: Collection[bytes] = (), timeout_s: float
    ) -> bool:
        """Choose other peers for a stored ``pin`` that lost holders, and tell whether it changed.

        Removed members never stay allocated. ``excluded`` peers stay if enough others hold the pin.

        Raises:
            NotEnoughPeers: nothing was committed.

        """
        allocations = self._choose(pin, pin.allocations or (), excluded)
        if allocations == pin.allocations:
            return False
        await self._commit(pin, allocations, timeout_s)
        return True

    def _choose(
        self, pin: Pin, current: Sequence[bytes], excluded: Collection[bytes] = ()
    ) -> tuple[bytes, ...]:
        if pin.is_everywhere and not pin.user_allocations:
            return ()
        members = {peer.multihash for peer in self._consensus.peers()}
        if not members.issuperset(pin.user_allocations or ()):
            raise CannotAllocate("user-allocations names a peer that is not a member")
        metrics = {
            name: {peer.multihash: metric for peer, metric in self._monitor.latest(name).items()}
            for name in self._allocate_by
        }
        remaining = [peer for peer in current if peer in members]
        return choose_allocations(pin, remaining, metrics, excluded=excluded)

    async def _commit(self, pin: Pin, allocations: tuple[bytes, ...], timeout_s: float) -> Pin:
        pin = pin.replace(allocations=allocations, timestamp=self._clock())
        await self._consensus.log_pin(pin, timeout_s=timeout_s)
        return pin

    # -- reading the pinset

    def find(self, cid: bytes) -> Pin | None:
        """Return the pin of ``cid`` in this peer's own copy of the pinset."""
        return self._state().get(cid)

    def _state(self) -> PinState:
        try:
            return self._consensus.state()
        except NoState:
            return PinState()

    async def _find_latest(self, cid: bytes, timeout_s: float) -> Pin:
        """Return the pin of ``cid``, also if this peer has not applied it yet."""
        pin = self.find(cid)
        if pin is None:
            try:
                pin = (await self._consensus.linearizable_state(timeout_s=timeout_s)).get(cid)
            except (NotLeader, NoState):
                # Go leaders confirm no reads. Use this peer's own copy, as Go followers do.
                pin = self.find(cid)
        if pin is None:
            raise NotPinned
        return pin

    # -- asking the members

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
