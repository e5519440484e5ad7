"""Asks the members to which pins are allocated whether they really store the content.

A member that is about to give up a copy needs :meth:`Holders.verified`, which keeps these invariants:

1. A holder counts only if it reports the pin, then a verification since the move began, and then the pin
   again. The first report shows that the holder verifies this version. The last one is fresh.
2. Only a holder that cannot verify counts without a verification. A timeout or an error is no evidence.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.content.members.member_trackers import MemberTrackers
from node.content.placement.copy_rules import (
    distinct,
    is_copy,
    is_outage,
    is_verified,
    is_without_ipfs,
    needed_copies,
)
from node.pinset.holders import is_holder
from node.rpc.asking import ask_all
from node.rpc.errors import MethodMissing
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import Finding
from pinstate.pin import Pin
from raft_over_libp2p.errors import RaftError


@dataclass(slots=True)
class Inquiry:
    """What the members have shown about themselves in a series of questions. They are multihashes."""

    failed: set[bytes] = field(default_factory=set)
    """They or their IPFS daemons did not answer. They are not asked again, because that is slow."""
    without_ipfs: set[bytes] = field(default_factory=set)
    ipfs_ids: dict[bytes, str] = field(default_factory=dict)
    lacks: dict[bytes, dict[bytes, PinInfo]] = field(default_factory=dict)
    """The reports that show no copy in the latest call of ``Holders.reporting``, by CID and member."""

    def note(self, member: bytes, info: PinInfo) -> None:
        """Remember what the status of one of its pins shows about ``member``."""
        if info.status is not TrackerStatus.PINNED:
            self.lacks.setdefault(info.cid, {})[member] = info
        if info.ipfs_id:
            self.ipfs_ids[member] = info.ipfs_id
        if is_outage(info):
            self.failed.add(member)
        elif is_without_ipfs(info):
            self.without_ipfs.add(member)

    def distinct(self, members: Iterable[bytes]) -> frozenset[bytes]:
        """Return the first of ``members`` on each IPFS daemon."""
        return distinct(members, self.ipfs_ids.get)


class Holders:
    """The members that store content."""

    def __init__(self, consensus: Consensus, trackers: MemberTrackers) -> None:
        self._consensus = consensus
        self._trackers = trackers

    async def confirmed(self, pins: Sequence[Pin]) -> dict[bytes, frozenset[bytes]]:
        """Return the result of :meth:`reporting` with one member for each IPFS daemon."""
        inquiry = Inquiry()
        return _distinct(pins, await self.reporting(pins, inquiry), inquiry)

    async def verified(
        self,
        pins: Sequence[Pin],
        began: Mapping[bytes, float],
        *,
        staying: Mapping[bytes, Collection[bytes]] | None = None,
        apart_from: str = "",
        needed: Callable[[Pin], int] = needed_copies,
    ) -> dict[bytes, frozenset[bytes]]:
        """Return the result of :meth:`confirmed`, but only the holders that have verified their copies.

        A pin gets no holders while fewer than ``needed`` report it, because nobody could rely on these.

        Args:
            pins: the pins that are moved.
            began: by CID, a time on trio's clock at or after the start of the move. Pass the same time
                again, so that a long verification goes on.
            staying: by CID, the only members that are to verify and to count.
            apart_from: a pin gets no holders if one of them uses the IPFS daemon with this ID.
            needed: returns the number of copies that the caller needs, by default the pin's minimum.

        """
        inquiry = Inquiry()
        reported = await self.reporting(pins, inquiry, staying)
        whole: dict[bytes, set[bytes]] = {pin.cid: set() for pin in pins}
        ready = [pin.cid for pin in pins if len(reported[pin.cid]) >= needed(pin)]

        async def verify(peer: PeerID) -> None:
            asked = {cid: began[cid] for cid in ready if peer.multihash in reported[cid]}
            results = await self._trackers.verify(peer, asked)
            is_unchecked = any(each.finding is Finding.UNSUPPORTED for each in results.values())
            if is_unchecked and await self._trackers.is_lagging(peer):
                return  # The entries that it lacks may make it unpin the content.
            for cid, verification in results.items():
                if is_verified(verification):
                    whole[cid].add(peer.multihash)

        await ask_all(self._consensus.peers(), verify)
        found = await self.reporting(pins, inquiry, whole)
        sharing = [PeerID(peer) for peer, ipfs in inquiry.ipfs_ids.items() if ipfs == apart_from]
        shared = [pin.cid for pin in pins if any(is_holder(peer, pin) for peer in sharing)]
        return _distinct(pins, found, inquiry) | dict.fromkeys(shared, frozenset())

    async def reporting(
        self,
        pins: Sequence[Pin],
        inquiry: Inquiry,
        among: Mapping[bytes, Collection[bytes]] | None = None,
    ) -> dict[bytes, frozenset[bytes]]:
        """Return, by CID, the multihashes of the allocated members that report each pin as stored.

        A member counts only if it knows this version of the pin, or the current one. ``among`` names
        the only members to ask, by CID.
        """
        inquiry.lacks.clear()
        found: dict[bytes, set[bytes]] = {pin.cid: set() for pin in pins}

        async def ask(peer: PeerID) -> None:
            member = peer.multihash
            held = (pin for pin in pins if is_holder(peer, pin))
            allocated = {pin.cid: pin for pin in held if among is None or member in among[pin.cid]}
            asking = self._trackers.status_pages(peer, list(allocated), timeout_s=limits.CONFIRM_S)
            async with aclosing(asking) as pages:
                while member not in inquiry.failed and (page := await anext(pages, None)):
                    for info in page:
                        inquiry.note(member, info)
                        if self._is_copy(info, allocated[info.cid]):
                            found[info.cid].add(member)

        for peer, error in (await ask_all(self._consensus.peers(), ask)).items():
            if isinstance(error, MethodMissing):
                inquiry.without_ipfs.add(peer.multihash)
            elif error is not None:
                inquiry.failed.add(peer.multihash)
        return {cid: frozenset(peers) for cid, peers in found.items()}

    def _is_copy(self, info: PinInfo, pin: Pin) -> bool:
        """Tell whether ``info`` shows a copy of ``pin``, or else of its current version in the pinset."""
        is_pinned = info.status is TrackerStatus.PINNED
        return is_pinned and (is_copy(info, pin) or is_copy(info, self._current(pin)))

    def _current(self, pin: Pin) -> Pin:
        with suppress(RaftError):
            return self._consensus.state().get(pin.cid) or pin
        return pin


def _distinct(
    pins: Sequence[Pin], found: Mapping[bytes, frozenset[bytes]], inquiry: Inquiry
) -> dict[bytes, frozenset[bytes]]:
    """Keep one member for each IPFS daemon. The staying holders come first in the allocations."""

    def copies(pin: Pin) -> frozenset[bytes]:
        ordered = (*(pin.allocations or ()), *sorted(found[pin.cid]))
        return inquiry.distinct(peer for peer in ordered if peer in found[pin.cid])

    return {pin.cid: copies(pin) for pin in pins}
