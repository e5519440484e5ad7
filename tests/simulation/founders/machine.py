"""Machines with one address each, and the peers that run on them as ``run_peer`` runs them."""

import traceback
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from random import Random
from types import SimpleNamespace

import trio
from multiaddr import Multiaddr

from keys.identity import Identity
from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.policy import policy_of
from node.consensus.services import description_of, member_methods
from node.consensus_config import ConsensusConfig
from node.embedding.own_membership import OwnMembership
from node.errors import NodeError
from node.peers.absence_note import AbsenceNote
from node.peers.founder_calls import FounderCalls
from node.peers.founders import Founders
from node.peers.places import Places
from node.rpc.client import RpcClient
from node.rpc.ipfs_network import IPFSNetwork
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.swarm.addresses import Peerstore, SwarmAddresses
from pinstate import PinState
from pinstate.log_op import OpCodec
from raft_over_libp2p import Configuration, DataFolder, RaftConfig, ServerID, recover_cluster
from raft_over_libp2p.errors import StateLost
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.oplog import OpFSM
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.storage.cluster_store import MemberFile
from tests.simulation.content.network import Host, Network
from tests.simulation.server.journal import Journal
from tests.support.raft.fake_filesystem import FakeFileSystem

_RAFT = PurePosixPath("/peer/raft")
_CONFIG = ConsensusConfig(
    raft=RaftConfig(
        heartbeat_timeout_s=2, election_timeout_s=2, leader_lease_timeout_s=2, commit_timeout_s=1
    )
)


def dns_name(number: int) -> str:
    return f"/dns4/n{number}.cluster/tcp/9096"


def ip_address(number: int) -> str:
    return f"/ip4/10.0.0.{number}/tcp/9096"


@dataclass
class World:
    """The network, and the machines in it. ``entries`` is the list that a new machine gets."""

    nursery: trio.Nursery
    rng: Random
    journal: Journal
    network: Network
    entries: tuple[str, ...]

    def __post_init__(self) -> None:
        self.machines: list[Machine] = []
        self.apart: set[Machine] = set()
        """The machines on the other side of a partition."""

    def add(self, address: str, **fields: object) -> Machine:
        machine = Machine(self, address, **{"entries": self.entries} | fields)
        self.machines.append(machine)
        return machine

    def partition(self, apart: set[Machine]) -> None:
        self.apart = apart
        self.network.heal()
        self.network.partition(
            *([str(m.peer) for m in self.machines if (m in apart) == side] for side in (0, 1))
        )

    def running(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.consensus]


@dataclass(eq=False)
class Machine:
    world: World
    address: str
    entries: tuple[str, ...]
    announced: str = ""
    """By default its ``address``."""
    is_non_voter: bool = False
    unknown_until: float = 0.0
    """Until then, DNS does not find its ``address``."""
    crashes_after: int | None = None
    """The number of changes of its files after which the power fails. Those of a start do not count."""
    was_wiped: bool = False
    has_old_copy: bool = False
    """Whether its data folder was put back from a copy, so that it may refuse to start."""
    process: Process | None = None

    def __post_init__(self) -> None:
        self._name = f"n{len(self.world.machines) + 1}"
        self.applied: dict[str, int] = {}
        """The highest index that this server had applied from each log when it last crashed."""
        self._renew(keeps_key=False)

    def __repr__(self) -> str:
        return self._name

    @property
    def consensus(self) -> Consensus | None:
        return self.process and self.process.consensus

    def start(self) -> None:
        if self.process is None and not self.world.network.running(str(self.peer)):
            self.world.journal.note(self, "starts", self.peer)
            self.process = Process(self)
            self.world.partition(self.world.apart)  # Its key may be new.
            self.world.nursery.start_soon(self.process.run)

    def crash(self) -> None:
        if self.process is not None:
            self.world.journal.note(self, "crashes")
            self.process.kill()
            self.process, self.files = None, self.files.crash(self.world.rng)

    def wipe(self, *, keeps_key: bool = False) -> None:
        self.crash()
        self.world.journal.note(self, "loses its folder" if keeps_key else "loses its key")
        self._renew(keeps_key=keeps_key)
        self.was_wiped = True

    def lose_raft_folder(self) -> None:
        """Lose only the data folder, and keep the key and the member file."""
        self.wipe(keeps_key=True)
        self.files.open_file("/peer/raft.member", create=True).close()

    def recover(self, survivors: Iterable[Machine]) -> None:
        """Run ``recover_cluster`` on the folder of this stopped machine."""
        voters = Configuration.of_voters(*(ServerID(str(each.peer)) for each in survivors))
        with DataFolder.open(_RAFT, ServerID(str(self.peer)), fs=self.files) as folder:
            recover_cluster(folder, OpFSM(PinState(), OpCodec()), voters)
        self.world.journal.note(self, "is recovered")

    def _renew(self, *, keeps_key: bool) -> None:
        if not keeps_key:
            self.peer = Identity(self.world.rng.randbytes(32)).peer_id
        self.files = FakeFileSystem()
        self.files.mkdir("/peer")
        self.files.sync_directory("/")
        self.has_log = False


class Process:
    """One run of a peer, and its swarm. After a crash it runs to its end, but has no effect any more."""

    listen_addrs = ()
    host = SimpleNamespace(is_private=False)

    def __init__(self, machine: Machine) -> None:
        self.machine, self.world, self.peer_id = machine, machine.world, machine.peer
        self.consensus: Consensus | None = None
        self.said: list[str] = []
        self._files = machine.files
        self._files.after_change = self._count_change
        self._host = Host(self.world.network, machine.peer)
        self._serving = trio.CancelScope()

    def _count_change(self) -> None:
        machine = self.machine
        if machine.process is self and self.consensus and machine.crashes_after is not None:
            machine.crashes_after -= 1
            if machine.crashes_after < 0:
                machine.crashes_after = None
                self.world.journal.note(machine, "loses power while it writes")
                machine.crash()

    def kill(self) -> None:
        self.machine.has_log |= bool(self.consensus and self.consensus.peers())
        if self.consensus:
            history = self.consensus.history()
            self.machine.applied[history.log_id + history.fork_id] = self._raft.applied_index
        self._host.unplug()
        self._host.stop_serving()
        self._serving.cancel()

    async def run(self) -> None:
        addresses = SwarmAddresses(self, Peerstore({}), Path("peerstore"))
        addresses.own = (self.machine.announced or self.machine.address,)
        member_file = MemberFile(
            "/peer/raft.member",
            is_joining=True,
            waits_for_founders=True,
            applied_from_log=lambda name: self.machine.applied.get(name, 0),
        )
        try:
            async with Consensus.open_on(
                self._host, None, self.peer_id, _RAFT, config=_CONFIG, addresses=addresses,
                fs=self._files, sync_inline=True, member_file=member_file,
            ) as consensus:  # fmt: skip
                with self._serving, single_error():
                    await trio.lowlevel.checkpoint()
                    await self._serve(consensus, addresses)
        except Exception as error:  # noqa: BLE001 - every other error is a violation
            if self.machine.process is self:
                has_given_up = isinstance(error, NodeError) and "no member added" in str(error)
                text = "".join(traceback.format_exception(error))
                is_refused = self.machine.has_old_copy and isinstance(error, StateLost)
                self.world.journal.check(has_given_up or is_refused, "no peer fails", text)
                self.consensus = None
                self.machine.crash()

    async def _serve(self, consensus: Consensus, addresses: SwarmAddresses) -> None:
        async def describe(_peer: PeerID):
            return description_of(consensus, addresses, "")

        client = RpcClient(self._host)
        consensus.set_client(client)
        places = Places(self._files, _RAFT, tuple(sorted(self.machine.entries)))
        founders = Founders(consensus, places, FounderCalls(self, client), addresses, self._say)
        config = SimpleNamespace(
            join_multiaddrs=(), is_non_voter=self.machine.is_non_voter, consensus=_CONFIG
        )
        membership = OwnMembership(
            SimpleNamespace(config=config, peerstore=Peerstore({})),
            self, addresses, consensus, client, SimpleNamespace(add=self._say),
            AbsenceNote(self._files, _RAFT), founders, network=IPFSNetwork("none"),
        )  # fmt: skip
        methods = member_methods(consensus, self, addresses, describe, _CONFIG) | founders.methods()
        self._host.serve(PROTOCOL_ID, RpcServer(methods, policy_of(consensus)).handle)
        async with trio.open_nursery() as nursery:
            self._host.start_serving(nursery)
            self.consensus, self.founders, self._raft = consensus, founders, consensus.raft
            nursery.start_soon(founders.run)
            nursery.start_soon(membership.run)

    def _say(self, *parts: str) -> None:
        self.said.append(parts[-1])
        self.world.journal.note(self.machine, "says", parts[-1])

    # -- PeerSwarm

    async def identify(self, address: Multiaddr, *, timeout_s: float) -> PeerID:
        await trio.sleep(self.world.network.one_way_s)
        for other in self.world.running():
            if other.address == str(address) and trio.current_time() >= other.unknown_until:
                await self.connect(peer := other.peer, timeout_s=timeout_s)
                return peer
        raise DialFailed("connection refused")

    async def connect(self, peer: PeerID, _addresses=(), *, timeout_s: float, **_: bool) -> None:
        is_cut = self.world.network.is_cut(str(self.peer_id), str(peer))
        await trio.sleep(timeout_s if is_cut else self.world.network.one_way_s)
        await self._host.reach(peer, None)

    check_address = connect

    def remember(self, peer: PeerID, addresses: object) -> None:
        pass

    set_addresses = remember
