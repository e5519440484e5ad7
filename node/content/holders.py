"""Asks the members to which pins are allocated whether they really store the content."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

import trio

from keys.peer_id import PeerID
from node import limits
from node.content.member_trackers import has_no_tracker, is_without_ipfs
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


@dataclass(slots=True)
class Inquiry:
    """What the members have shown about themselves in a series of questions. They are multihashes."""

    failed: set[bytes] = field(default_factory=set)
    """They or their IPFS daemons did not answer. They are not asked again, because that is slow."""
    without_ipfs: set[bytes] = field(default_factory=set)
    ipfs_ids: dict[bytes, str] = field(default_factory=dict)

    def note(self, member: bytes, info: PinInfo) -> None:
        """Remember what the status of one of its pins shows about ``member``."""
        if info.ipfs_id:
            self.ipfs_ids[member] = info.ipfs_id
        if info.status == TrackerStatus.CLUSTER_ERROR:
            self.failed.add(member)
        elif is_without_ipfs(info):
            self.without_ipfs.add(member)

    def distinct(self, members: Iterable[bytes]) -> frozenset[bytes]:
        """Return the first of ``members`` on each IPFS daemon."""
        first: dict[str | bytes, bytes] = {}
        for member in members:
            first.setdefault(self.ipfs_ids.get(member, member), member)
        return frozenset(first.values())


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
        """Return the result of :meth:`reporting` with one member for each IPFS daemon.

        A pin gets no holders if one of them uses the IPFS daemon with the ID ``apart_from``.
        """
        inquiry = Inquiry()
        found = await self.reporting(pins, inquiry)
        sharing = [PeerID(peer) for peer, ipfs in inquiry.ipfs_ids.items() if ipfs == apart_from]

        def copies(pin: Pin) -> frozenset[bytes]:
            if any(is_holder(peer, pin) for peer in sharing):
                return frozenset()
            staying_first = (*(pin.allocations or ()), *sorted(found[pin.cid]))
            return inquiry.distinct(peer for peer in staying_first if peer in found[pin.cid])

        return {pin.cid: copies(pin) for pin in pins}

    async def reporting(
        self, pins: Sequence[Pin], inquiry: Inquiry
    ) -> dict[bytes, frozenset[bytes]]:
        """Return, by CID, the multihashes of the allocated members that report each pin as stored.

        A member counts only if it knows this version of the pin. A Go member that lags would otherwise
        confirm content that it unpins a moment later.
        """
        found: dict[bytes, set[bytes]] = {pin.cid: set() for pin in pins}

        async def ask(peer: PeerID, waiting: Iterator[Pin]) -> None:
            member = peer.multihash
            try:
                while member not in inquiry.failed and (pin := next(waiting, None)):
                    info = await self._status(peer, pin.cid)
                    inquiry.note(member, info)
                    if info.status == TrackerStatus.PINNED and self._is_recent(info.pin, pin):
                        found[pin.cid].add(member)
            except CALL_FAILED as error:
                (inquiry.without_ipfs if has_no_tracker(error) else inquiry.failed).add(member)

        members = self._consensus.peers()
        async with trio.open_nursery() as nursery:
            for peer in members:
                if self._own is not None or peer != self._consensus.peer_id:
                    allocated = [pin for pin in pins if is_holder(peer, pin)]
                    waiting = iter(allocated)
                    for _ in allocated[: limits.MAX_CONCURRENT_STATUSES]:
                        nursery.start_soon(ask, peer, waiting)
        return {cid: frozenset(peers) for cid, peers in found.items()}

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


def as_holder_of(pin: Pin, report: PinInfo) -> PinInfo:
    """Return the ``report`` of a holder of ``pin``, with PIN_QUEUED if it has not applied ``pin`` yet."""
    is_outdated = report.status is TrackerStatus.PINNED and not is_version_of(
        report.pin, pin.replace(allocations=())
    )
    is_unmoved = report.status is TrackerStatus.REMOTE and not is_without_ipfs(report)
    return replace(report, status=TrackerStatus.PIN_QUEUED) if is_outdated or is_unmoved else report
