"""Finding members again that moved, from what others say and from the local network."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import trio
from multiaddr import Multiaddr

from keys.identity import Identity
from keys.peer_id import PeerID
from node.peers.discovery import MemberFinder
from node.swarm.addresses import SwarmAddresses
from node.swarm.peerstore import Peerstore
from raft_over_libp2p.host.errors import DialFailed

OWN, OTHER, STRANGER = (Identity(bytes([n]) * 32).peer_id for n in (1, 2, 3))
OLD, NEW, WRONG = (f"/ip4/10.0.0.{n}/tcp/9096" for n in (1, 2, 3))


@dataclass
class Swarm:
    """A swarm with one other peer, which answers at ``where``, or is down if that is None."""

    where: str | None = NEW
    is_connected: bool = False
    peer_id: PeerID = OWN
    book: dict[PeerID, list[str]] = field(default_factory=dict)
    checked: list[str] = field(default_factory=list)
    is_relayed: bool = False

    @property
    def circuits(self):
        return self

    def relays(self) -> dict[str, str]:
        return {str(OTHER): "a relay"} if self.is_relayed else {}

    def set_addresses(self, peer: PeerID, addresses: Sequence[Multiaddr]) -> None:
        self.book[peer] = list(map(str, addresses))

    async def connect(self, peer: PeerID, *, timeout_s: float) -> None:
        await trio.lowlevel.checkpoint()
        if not self.is_connected and self.where not in self.book.get(peer, []):
            raise DialFailed("connection refused")
        self.is_connected = True

    async def check_address(self, peer: PeerID, address: Multiaddr, *, timeout_s: float) -> None:
        self.checked.append(str(address))
        await trio.lowlevel.checkpoint()
        if (peer, str(address)) != (OTHER, self.where):
            raise DialFailed("another peer answers there")
        self.is_connected, self.is_relayed = True, False


@dataclass
class Cluster:
    """A cluster of two, and what its other members answer when asked for an address."""

    swarm: Swarm
    addresses: SwarmAddresses
    answers: Sequence[str] = ()
    members: list[PeerID] = field(default_factory=lambda: [OWN, OTHER])
    asked: int = 0
    peer_id: PeerID = OWN

    def peers(self) -> list[PeerID]:
        return list(self.members)

    async def find(self, peer: PeerID) -> Sequence[str]:
        await trio.lowlevel.checkpoint()
        self.asked += 1
        return self.answers

    @property
    def known(self) -> str | None:
        known = self.addresses.known(OTHER)
        return None if known is None else str(Multiaddr(known)).partition("/p2p/")[0]


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    """The other member is known at ``OLD``, and has moved to ``NEW``."""
    swarm = Swarm()
    peerstore = Peerstore.of([f"{OLD}/p2p/{OTHER}"], source="test")
    return Cluster(swarm, SwarmAddresses(swarm, peerstore, tmp_path / "peerstore"))


@pytest.fixture
async def finder(cluster: Cluster, nursery: trio.Nursery) -> MemberFinder:
    """A finder that has searched once. Its tests need ``autojump_clock``, too."""
    finder = MemberFinder(cluster, cluster.addresses, cluster)
    nursery.start_soon(finder.run)
    await trio.sleep(1)
    return finder


async def test_moved_member_is_found_where_another_member_says(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    cluster.answers = [WRONG, NEW]
    await trio.sleep(30)

    assert cluster.swarm.is_connected
    assert NEW == cluster.known


async def test_moved_member_is_found_although_a_relay_reaches_it(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    cluster.swarm.is_connected = cluster.swarm.is_relayed = True
    cluster.answers = [NEW]
    await trio.sleep(30)

    assert NEW == cluster.known


@pytest.mark.slow
async def test_moved_member_is_found_where_it_announces_itself(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    await trio.sleep(3600)
    finder.announced(["/no/address", f"{WRONG}/p2p/{OTHER}", f"{NEW}/p2p/{OTHER}"])
    await trio.sleep(1)

    assert NEW == cluster.known


@pytest.mark.slow
async def test_member_that_announces_itself_before_it_listens_is_found_later(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    cluster.swarm.where = None
    finder.announced([f"{NEW}/p2p/{OTHER}"])
    await trio.sleep(60)
    cluster.swarm.where = NEW
    await trio.sleep(300)

    assert NEW == cluster.known


async def test_address_at_which_the_member_does_not_answer_is_not_stored(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    cluster.answers = [WRONG]
    finder.announced([f"{WRONG}/p2p/{OTHER}"])
    await trio.sleep(60)

    assert WRONG in cluster.swarm.checked
    assert OLD == cluster.known


async def test_announcement_of_a_stranger_is_ignored(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    finder.announced([f"{NEW}/p2p/{STRANGER}", f"{NEW}/p2p/{OWN}", NEW, ""])
    await trio.sleep(60)

    assert [] == cluster.swarm.checked


@pytest.mark.slow
async def test_dead_member_is_searched_less_and_less_often(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    cluster.swarm.where = None
    await trio.sleep(3600)

    assert 10 < cluster.asked < 20


@pytest.mark.slow
async def test_false_announcements_start_at_most_one_search_a_second(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    for _ in range(1000):
        finder.announced([f"{WRONG}/p2p/{OTHER}"])
        await trio.sleep(0.01)

    assert cluster.asked < 12


async def test_address_of_a_connected_member_is_learnt_if_none_is_known(
    cluster: Cluster, autojump_clock, nursery: trio.Nursery
) -> None:
    cluster.addresses.forget(OTHER)
    cluster.swarm.is_connected = True
    cluster.answers = [NEW]
    nursery.start_soon(MemberFinder(cluster, cluster.addresses, cluster).run)
    await trio.sleep(1)

    assert NEW == cluster.known


@pytest.mark.slow
async def test_removed_member_is_searched_no_more_until_it_returns(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    cluster.members.remove(OTHER)
    await trio.sleep(600)
    asked = cluster.asked
    await trio.sleep(3600)
    asked_later = cluster.asked
    cluster.members.append(OTHER)
    cluster.answers = [NEW]
    await trio.sleep(10)

    assert asked == asked_later
    assert NEW == cluster.known


@pytest.mark.slow
async def test_connected_member_with_a_known_address_costs_no_question(
    cluster: Cluster, finder: MemberFinder, autojump_clock
) -> None:
    asked = cluster.asked
    cluster.swarm.is_connected = True
    await trio.sleep(600)

    assert asked == cluster.asked


async def test_loopback_address_is_tried_after_one_that_other_machines_reach(
    cluster: Cluster, autojump_clock
) -> None:
    """A member on the same machine answers at both, and a leader may tell the address to all."""
    loopback = "/ip4/127.0.0.1/tcp/9096"

    found = await cluster.addresses.first_reachable(OTHER, [loopback, NEW])

    assert Multiaddr(f"{NEW}/p2p/{OTHER}").to_bytes() == found
    assert loopback not in cluster.swarm.checked
