"""Cluster names, unsupported transports and repeated peer IDs, wherever a user gives an address."""

from pathlib import Path

import pytest
from multiaddr import Multiaddr

from keys.identity import Identity
from keys.peer_id import PeerID
from node.config import Folder, load_config
from node.errors import ConfigError
from node.ipfs.daemon import _read_identity
from node.maintenance.folder_setup import NewPeer, create_folder
from node.rpc.methods import CLUSTER_ID
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.pin_status import _read_addresses
from node.swarm.addresses import SwarmAddresses
from node.swarm.cluster_names import with_peer_ids
from node.swarm.own_addresses import own_addresses
from node.swarm.peerstore import Peerstore
from raft_over_libp2p.host.host import open_swarm
from tests.support.node.fakes import A, B, FakeConsensus, api_client
from tests.support.raft.zone import Zone

HERE = "/ip4/127.0.0.1/tcp/9096/ws"
QUIC = "/ip4/127.0.0.1/udp/9096/quic-v1"
ENDINGS = [f"/p2p/{A}", f"/ipfs/{A}", f"/p2p/{A}/p2p/{A}", f"/ipfs/{A}/p2p/{A}"]


@pytest.mark.parametrize("ending", ENDINGS)
async def test_an_address_has_its_peer_id_once(tmp_path: Path, ending: str) -> None:
    consensus = FakeConsensus()
    async with api_client(consensus, tmp_path) as client:
        await client.post("/peers", json={"peer_multiaddress": HERE + ending})

    assert [("log_add_peer", f"{HERE}/p2p/{A}")] == consensus.changes
    assert (f"{HERE}/p2p/{A}",) == Peerstore.of([HERE + ending], source="").lines()
    assert (HERE,) == own_addresses([HERE + ending, HERE], [])


def test_a_received_description_has_its_id_once() -> None:
    twice = (f"{HERE}/p2p/{A}/p2p/{A}",)
    sent = PeerDescription(id=str(A), addresses=twice, cluster_peers_addresses=twice)

    received = CLUSTER_ID.reply.decode(encode_description(sent))

    assert (f"{HERE}/p2p/{A}",) == received.addresses == received.cluster_peers_addresses


def test_the_address_of_an_ipfs_daemon_has_its_id_once() -> None:
    twice, once = f"{QUIC}/p2p/{A}/p2p/{A}", (f"{QUIC}/p2p/{A}",)

    assert once == _read_identity({"ID": str(A), "Addresses": [twice]}).addresses
    assert once == _read_addresses((Multiaddr(twice).to_bytes(),))


async def test_peers_add_refuses_an_unsupported_address_by_name(tmp_path: Path) -> None:
    consensus = FakeConsensus()
    async with api_client(consensus, tmp_path) as client:
        answer = await client.post("/peers", json={"peer_multiaddress": f"{QUIC}/p2p/{A}"})

    assert (400, []) == (answer.status_code, consensus.changes)
    assert "QUIC is not supported" in answer.json()["message"]


@pytest.mark.parametrize(
    ("peer", "message"),
    [
        (NewPeer(join=(f"{QUIC}/p2p/{A}",)), "--join: .*QUIC is not supported"),
        (NewPeer(peers=(f"{HERE}/p2p/{B}/p2p-circuit/p2p/{A}",)), "--peers: .*a relay is not"),
        (NewPeer(peers=("/dnsaddr/a.test",)), "--peers: /dnsaddr/a.test needs /p2p/ID"),
        (NewPeer(listen_multiaddrs=(HERE, f"{QUIC}/webtransport")), "--listen: .*WebTransport"),
        (NewPeer(listen_multiaddrs=(f"{HERE}s",)), "--listen: .*WebSocket with TLS"),
    ],
)
def test_init_refuses_an_unsupported_address(tmp_path: Path, peer: NewPeer, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        create_folder(Folder(tmp_path / "peer"), peer)

    assert not (tmp_path / "peer").exists()


@pytest.mark.slow
async def test_a_cluster_name_stays_in_the_peerstore_and_is_dialled(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    create_folder(folder, NewPeer(join=("/dnsaddr/a.test",)))
    async with (
        open_swarm(Identity.generate()) as one,
        open_swarm(Identity.generate(), None, [Multiaddr("/ip4/127.0.0.1/tcp/0")]) as two,
    ):
        one.dialler.look_up_txt = Zone({"a.test": [str(two.host.get_addrs()[0])]})
        addresses = SwarmAddresses(one, Peerstore.read(folder.peerstore), folder.peerstore)
        addresses.remember(PeerID.parse(str(A)), Multiaddr(f"{HERE}/p2p/{A}").to_bytes())
        addresses.forget(PeerID.parse(str(A)))
        await addresses.reach(two.peer_id, None, timeout_s=20)

    assert "/dnsaddr/a.test\n" == folder.peerstore.read_text()
    assert ("/dnsaddr/a.test",) == load_config(folder, {}).join_multiaddrs


async def test_a_joining_peer_asks_each_other_peer_of_a_cluster_name() -> None:
    failures: list[str] = []
    async with open_swarm(Identity.generate()) as swarm:
        own, first, second = (f"{HERE}/p2p/{peer}" for peer in (swarm.peer_id, A, B))
        swarm.dialler.look_up_txt = Zone({"all": [own, first, second], "alone": [own]})
        given = ["/dnsaddr/broken", "/dnsaddr/alone", "/dnsaddr/all", first]

        found = await with_peer_ids(swarm, given, failures.append)

    assert [*sorted(f"/dnsaddr/all/p2p/{peer}" for peer in (A, B)), first] == found
    assert ["/dnsaddr/broken: SERVFAIL", "/dnsaddr/alone names only this peer"] == failures
