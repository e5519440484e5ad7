"""Decides at a peer's start whether it asks to be added, and at its stop whether it leaves.

==============================  =========================================================
The peer has                    At its start, it
==============================  =========================================================
no log, and a list of founders  founds a cluster with them, or asks them to add it
no log, and addresses to join   asks those members to add it
no log, and no such addresses   founds a cluster, or waits to be added
a log and the absence note      asks all members that it knows of, or sets its log aside
a log that it has set aside     asks all members that it knows of
a log without the note          asks for nothing
==============================  =========================================================

A peer that has founded a cluster of one does not start if it names other peers.
``node.peers.leaving`` and ``node.peers.returning`` have the invariants.
"""

from functools import partial

import trio

from node.config import NodeConfig
from node.config.peer_multiaddr import split_peer_addresses
from node.consensus import Consensus
from node.embedding.stored_peer import StoredPeer
from node.errors import ConfigError, FolderError
from node.monitoring.events import Events
from node.peers.absence_note import Absence, AbsenceNote
from node.peers.configured_peers import connected_peers
from node.peers.founders import Founders
from node.peers.join import JOIN_PAUSES, Joiner
from node.peers.leaving import Outcome, is_confirmed_member, leave
from node.peers.returning import Return
from node.rpc.client import RpcClient
from node.rpc.ipfs_network import IPFSNetwork
from node.swarm.addresses import SwarmAddresses, own_addresses
from raft_over_libp2p.errors import DiskFull
from raft_over_libp2p.host import PeerSwarm
from raft_over_libp2p.host.endpoint import dnsaddr_name
from raft_over_libp2p.raft.named_founders import has_founded_alone


def check_not_alone(config: NodeConfig, consensus: Consensus) -> None:
    """Raise ``FolderError`` if a peer that has founded a cluster of one is told to be in another cluster.

    The peer would acknowledge writes that the named peers never get.
    """
    own = str(consensus.peer_id)
    named = {
        "--bootstrap, join= or join_multiaddresses": [
            line for line in config.join_multiaddrs if not line.endswith(f"/{own}")
        ],
        "--founders or founders": config.founders,
        "--peers or init_peerset": [peer for peer in config.init_peerset if peer != own],
    }
    for source, others in named.items():
        if others and has_founded_alone(consensus.raft._driver):  # noqa: SLF001
            command = config.folder.command
            raise FolderError(
                f"the peer in {config.folder.path} has founded a cluster and is its only member, so it "
                f"would take writes that {', '.join(others)} never get.\n"
                f"To keep its cluster, start it without {source}, and let the others join it.\n"
                f"To give up its cluster, run `{command('state cleanup')}`, and start it again. Its "
                f"content stays, and `{command('state export -f pins.json')}` saves its pins before that."
            )


class OwnMembership:
    """Joins and leaves for one run of a peer."""

    def __init__(
        self,
        stored: StoredPeer,
        swarm: PeerSwarm,
        addresses: SwarmAddresses,
        consensus: Consensus,
        client: RpcClient,
        events: Events,
        note: AbsenceNote,
        founders: Founders | None = None,
        *,
        network: IPFSNetwork,
        join_patience_s: float = 0.0,
    ) -> None:
        self._network = network
        self._join_patience_s = join_patience_s
        self._stored = stored
        self._config = stored.config
        self._swarm = swarm
        self._addresses = addresses
        self._consensus = consensus
        self._client = client
        self._events = events
        self._asking = trio.CancelScope()
        self.note = note
        self.founders = founders

    async def run(self) -> None:
        """Join or rejoin the cluster if necessary. Return when nothing is left to do.

        Raises:
            NodeError: no member added this new peer, or its Kubo does not match the members'.
            HistoryUnproven: this peer left its cluster, and must replace its Raft log to rejoin.
            StorageError: the absence note cannot be used.

        """
        with self._asking:
            if self.founders:
                await self.founders.has_started.wait()
            if not self._consensus.peers() and not self.note.is_emptied():
                await self._join()
            elif self.note.exists:
                await self._return()

    async def stop(self) -> None:
        """Cancel this peer's requests to join the cluster. With ``leave_on_shutdown``, also leave it."""
        self._asking.cancel()
        if self._config.cluster.leave_on_shutdown:
            departure = await leave(self._consensus, self._client, self.note)
            is_done = departure.outcome is Outcome.DONE
            self._events.add("info" if is_done else "warning", "member", str(departure))
        elif is_confirmed_member(self._consensus):
            # :meth:`run` may not have noticed yet that this peer is a member.
            self.note.delete()

    async def _join(self) -> None:
        config = self._config
        own = {*self._addresses.own, *own_addresses((), map(str, self._swarm.listen_addrs))}
        for peer, address in split_peer_addresses(config.join_multiaddrs):
            if address in own and not dnsaddr_name(address):  # All members may share a /dnsaddr.
                raise ConfigError(
                    config.folder.service_json,
                    "consensus.raft_node.join_multiaddresses",
                    f"{address}/p2p/{peer} is this peer itself, not a member of the cluster. Use the "
                    "address that a member's daemon prints: "
                    + config.folder.command("init --force --join ADDRESS"),
                )
        # A peer that has lost its state asks all members, because the one that first added it may be gone.
        has_lost_state = self._consensus.status().has_lost_state
        is_non_voter = config.is_non_voter or bool(self.founders and self.founders.is_non_voter)
        joiner = self._joiner(
            asks_all=has_lost_state, is_non_voter=is_non_voter, network=self._network
        )
        if config.join_multiaddrs or self.founders:
            await self._write_note(Absence(is_non_voter=is_non_voter), joiner)
            await joiner.join()
            self.note.delete()
        else:
            self.note.delete()
            await joiner.wait_for_removal()

    async def _write_note(self, absence: Absence, joiner: Joiner) -> None:
        """Write the note. The peer is serving by now, so it waits for free space like any running peer."""
        for pause_s in JOIN_PAUSES:
            try:
                self.note.write(absence)
            except DiskFull as error:
                joiner.report(f"this peer cannot join yet: {error}")
                await trio.sleep(pause_s)
            else:
                return

    async def _return(self) -> None:
        joiner = self._joiner(asks_all=True, is_non_voter=self.note.read().is_non_voter)
        if not self._consensus.peers():
            await joiner.join()  # This may return early, on an old entry that lists this peer.
        connected = partial(connected_peers, self._swarm)
        await Return(self._consensus, self._client, self.note, joiner, connected).run()

    def _joiner(
        self, *, asks_all: bool, is_non_voter: bool, network: IPFSNetwork | None = None
    ) -> Joiner:
        members = list(self._config.join_multiaddrs)
        if asks_all:
            members += self._stored.peerstore.without(str(self._consensus.peer_id)).lines()
        return Joiner(
            self._swarm,
            self._client,
            list(dict.fromkeys(members)),
            self._addresses.own,
            self._consensus.status,
            partial(self._events.add, "info", "member"),
            self._consensus.raft.confirm_removal,
            is_non_voter=is_non_voter,
            listed=self.founders.members if self.founders else None,
            config=self._config.consensus,
            network=network,
            patience_s=self._join_patience_s,
        )
