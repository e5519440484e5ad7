"""Runs the check of ``node.peers.clones`` with this machine's disk and network."""

from keys.identity import Identity
from keys.peer_id import PeerID
from node.embedding.stored_peer import StoredPeer
from node.maintenance.raft_folder import locked
from node.peers.clones import CloneCheck
from node.swarm.addresses import own_addresses
from node.swarm.mdns import Found, discover
from pinstate.multiaddr_check import parse_multiaddr
from raft_over_libp2p.host import open_swarm
from raft_over_libp2p.storage.filesystem import RealFileSystem


async def refuse_clone(peer: StoredPeer) -> CloneCheck:
    """Raise ``FolderError`` if ``peer`` is a clone. Otherwise the caller must record its addresses."""
    config, cluster, own = peer.config, peer.config.cluster, peer.identity.peer_id
    listening = [one for each in cluster.listen_multiaddrs for one in own_addresses((), [each])]
    announced = own_addresses(cluster.announce_multiaddrs, ())
    check = CloneCheck(RealFileSystem(), config.folder, own, (*listening, *announced))

    async def identify(address: str) -> PeerID:
        timeout_s = config.consensus.dial_timeout_s
        return await swarm.identify(parse_multiaddr(address), timeout_s=timeout_s)

    async def browse(found: Found) -> None:
        if cluster.mdns_interval_s:
            await discover((), listening, found)

    if check.is_search_due() and config.folder.has_run():
        with locked(config):  # A second process on this same folder must not count as the original.
            async with open_swarm(
                Identity.generate(), peer.secret, previous_secret=peer.previous_secret
            ) as swarm:
                await check.search(identify, browse, peer.peerstore.addresses.get(str(own), ()))
    return check
