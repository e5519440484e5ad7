"""Runs a drain or a repair at one member without a network."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import trio

from keys.peer_id import PeerID
from node.content.replication.drain import Drain
from node.content.replication.progress import (
    Progress,
)
from node.rpc.errors import CallNotSent
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.cluster_fakes import THIRD, Member

CID = raw_sha256_cid(b"content")


def pin_on(*holders: PeerID, least: int = 0, most: int = 0, cid: bytes = CID) -> Pin:
    least = least or len(holders) or -1
    return Pin.of(
        cid,
        allocations=[peer.multihash for peer in holders],
        replication_factor_min=least,
        replication_factor_max=most or least,
    )


def member_with(*pins: Pin, lacking: tuple[PeerID, ...] = ()) -> Member:
    member = Member(lacking={(peer, pin.cid) for peer in lacking for pin in pins}).answer_statuses()
    member.consensus.pins = PinState(pins)
    return member


@dataclass
class Cordon:
    member: Member
    is_go: bool = False
    is_late: bool = False
    """The member's metrics do not expire."""
    counts_until: dict[PeerID, float] = field(default_factory=dict)
    """When other members stop counting these metrics."""
    mute: tuple[PeerID, ...] = ()
    """Members that do not say whether they count them."""
    lifetime_s: float = 30

    async def allocates(self, member: PeerID, peer: PeerID) -> bool | None:
        is_late = trio.current_time() < self.counts_until.get(member, 0)
        return None if member in self.mute else is_late or peer in self.member.monitor.space

    async def forget_drain(self, peer: PeerID, members: object) -> None:
        pass

    async def set_draining(self, peer: PeerID, *, is_draining: bool) -> bool:
        if peer in self.member.monitor.silent:
            raise CallNotSent("connection refused")
        if not is_draining:
            self.member.monitor.space[peer] = 1
        elif not (self.is_go or self.is_late):
            self.member.monitor.space.pop(peer, None)
        return not self.is_go


def drain_of(member: Member, **cordon: object) -> Drain:
    return member.content(cordon=Cordon(member, **cordon)).drain


async def last_of(steps: AsyncIterator[Progress]) -> Progress:
    return [progress async for progress in steps][-1]


async def drain(member: Member, **cordon: object) -> Progress:
    return await last_of(drain_of(member, **cordon).run_round(THIRD, timeout_s=5))


async def repair(member: Member, **options: bool) -> Progress:
    return await last_of(member.content().repair.run_round(timeout_s=5, **options))
