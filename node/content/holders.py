"""Asks the members to which pins are allocated whether they really store the content."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from keys.peer_id import PeerID
from node import limits
from node.content.pin_survey import CALL_FAILED, is_holder
from node.rpc.client import RpcClient
from node.rpc.methods import PIN_TRACKER_STATUS
from node.rpc.wire import encode_bytes
from node.tracker.interface import PinInfo, PinTracker, TrackerStatus
from node.tracker.pin_info import decode_pin_info
from pinstate.pin import NANOSECONDS_PER_S, Pin
from raft_over_libp2p.errors import RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus


class Holders:
    """The members that store content."""

    def __init__(
        self, consensus: Consensus, client: RpcClient, own: PinTracker | None = None
    ) -> None:
        """Without its ``own`` tracker, this peer never counts."""
        self._consensus = consensus
        self._client = client
        self._own = own

    async def confirmed(
        self, pins: Sequence[Pin], *, apart_from: str = ""
    ) -> dict[bytes, frozenset[bytes]]:
        """Return, by CID, the multihashes of the allocated members that report each pin as stored.

        A member counts only if it knows this version of the pin. A Go member that lags would otherwise
        confirm content that it unpins a moment later. A pin gets no holders if one of them uses the
        IPFS daemon with the ID ``apart_from``.
        """
        found: dict[bytes, set[bytes]] = {pin.cid: set() for pin in pins}
        shared: set[bytes] = set()

        async def ask(peer: PeerID, waiting: Iterator[Pin]) -> None:
            with suppress(*CALL_FAILED):  # A member that fails is not asked about the other pins.
                for pin in waiting:
                    info = await self._status(peer, pin.cid)
                    if apart_from and info.ipfs_id == apart_from:
                        shared.add(pin.cid)
                    if info.status == TrackerStatus.PINNED and self._is_recent(info.pin, pin):
                        found[pin.cid].add(peer.multihash)

        members = self._consensus.peers()
        async with trio.open_nursery() as nursery:
            for peer in members:
                if self._own is not None or peer != self._consensus.peer_id:
                    allocated = [pin for pin in pins if is_holder(peer, pin)]
                    waiting = iter(allocated)
                    for _ in allocated[: limits.MAX_CONCURRENT_STATUSES]:
                        nursery.start_soon(ask, peer, waiting)
        return {cid: frozenset(() if cid in shared else peers) for cid, peers in found.items()}

    async def _status(self, peer: PeerID, cid: bytes) -> PinInfo:
        if self._own is not None and peer == self._consensus.peer_id:
            with trio.fail_after(limits.CONFIRM_S):
                return await self._own.status(cid)
        return await ask_status(self._client, peer, cid)

    def _is_recent(self, reported: Pin, pin: Pin) -> bool:
        if is_version_of(reported, pin):
            return True
        with suppress(RaftError):
            return is_version_of(reported, self._consensus.state().get(pin.cid) or pin)
        return False


async def ask_status(client: RpcClient, peer: PeerID, cid: bytes) -> PinInfo:
    """Return the status of ``cid`` on another member. Raises one of ``CALL_FAILED``."""
    reply = await client.call(
        peer, PIN_TRACKER_STATUS, encode_bytes(cid), timeout_s=limits.CONFIRM_S
    )
    return decode_pin_info(reply)


def is_version_of(reported: Pin, pin: Pin) -> bool:
    """Compare the time, and the allocations if ``pin`` has any: Go may fill in those of another pin."""
    if (
        not reported.timestamp and not reported.allocations
    ):  # A program's own tracker need not tell.
        return True
    seconds = {(version.timestamp or 0) // NANOSECONDS_PER_S for version in (reported, pin)}
    return len(seconds) == 1 and (not pin.allocations or reported.allocations == pin.allocations)
