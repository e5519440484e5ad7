"""The pins of the whole cluster: adds, removes and moves them, and asks the members about them.

``ClusterPins`` does the same as the methods about pins of IPFS Cluster's ``Cluster`` object. The HTTP
APIs use it, and ``node.content.duties``.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING

import trio

from node.content.allocation import CannotAllocate, choose_allocations
from node.content.cluster_status import ClusterStatus
from node.rpc.client import RpcClient
from node.tracker.interface import PinTracker
from pinstate.pin import Pin, PinMode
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


class ClusterPins(ClusterStatus):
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
        super().__init__(consensus, directory, client, tracker, ipfs, clock=clock)
        self._monitor = monitor
        self._allocate_by = allocate_by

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
