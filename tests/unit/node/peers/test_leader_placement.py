"""Leadership in seeded networks in which some pairs of members cannot connect."""

import random
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import combinations, pairwise

import pytest
import trio

from keys.identity import Identity
from node.monitoring.reachability import silent_members
from node.peers.leader_placement import LeaderPlacement
from node.rpc.asking import ask_description
from node.rpc.client import RpcClient
from node.rpc.methods import CLUSTER_ID, CLUSTER_PEERS, NON_VOTERS, PEER_REPORT
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.peer_report import PeerReport, RelayReport, encode_report
from node.rpc.server import RpcServer
from node.rpc.wire import EMPTY_STRUCT, PROTOCOL_ID
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused
from tests.support.long_cases import first_in_ci
from tests.support.node.circuits import relay_report_of
from tests.support.node.world import Addresses, a_world, pin

MEMBERS = [Identity(bytes([n]) * 32).peer_id for n in range(1, 6)]
# Few heartbeats make a simulated minute cheap.
SLOW = RaftConfig(heartbeat_timeout_s=10, election_timeout_s=10, leader_lease_timeout_s=10)


class Cluster:
    def __init__(self, world):
        self.world = world
        self.reports = []
        self.circuits = {}
        """The relay of each relayed pair."""

    def relay_report(self, peer):
        return relay_report_of(peer, self.circuits)

    def serve(self, peer, *, is_go):
        consensus, host = self.world.peers[peer], self.world.swarm.host(peer)
        client = RpcClient(host)

        async def describe(_caller, _argument):
            return encode_description(PeerDescription(id=str(peer)))

        async def peers(_caller, _arguments):
            for member in consensus.peers():
                yield encode_description(await ask_description(client, member))

        async def non_voters(_caller, _argument):
            return EMPTY_STRUCT

        async def report(_caller, _argument):
            relay = self.relay_report(peer)
            return encode_report(
                PeerReport(has_ipfs=False, is_disk_full=False, leader=None, relay=relay)
            )

        python = {str(NON_VOTERS): non_voters, str(PEER_REPORT): report}
        methods = {str(CLUSTER_ID): describe} | ({} if is_go else python)
        host.serve(PROTOCOL_ID, RpcServer(methods, None, {str(CLUSTER_PEERS): peers}).handle)
        return LeaderPlacement(
            consensus,
            client,
            silent_members=lambda: silent_members(consensus.status()),
            name_of=lambda member: f"peer{MEMBERS.index(member)}",
            report=self.reports.append,
            relay=RelayReport if is_go else lambda: self.relay_report(peer),
        )

    def set_cuts(self, pairs):
        self.world.network.heal()
        self.world.swarm.cut = set(map(frozenset, pairs))
        for one, other in pairs:
            self.world.network.cut(str(one), str(other))
            self.world.network.cut(str(other), str(one))

    def reached_by(self, peer):
        return {each for each in self.world.peers if {each, peer} not in self.world.swarm.cut}

    @property
    def leader(self):
        return self.world.leader.peer_id


@asynccontextmanager
async def a_cluster(size, *, go=()):
    """The first of ``MEMBERS`` leads at the start."""
    members = MEMBERS[:size]
    async with a_world() as world, AsyncExitStack() as stack:
        cluster = Cluster(world)
        for peer in members:
            world.wipe(peer)
            world.addresses[peer] = Addresses(world)
            await stack.enter_async_context(world.peer(peer, members, raft=SLOW))
        for consensus in world.peers.values():
            await consensus.ready(timeout_s=120)
        if cluster.leader != members[0]:
            await world.leader.transfer_leadership(members[0])
        await world.peers[members[0]].log_pin(pin("first"))
        async with trio.open_nursery() as nursery:
            for peer in members:
                nursery.start_soon(cluster.serve(peer, is_go=peer in go).run)
            yield cluster
            nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_stranded_member_can_write_after_the_transfer(autojump_clock):
    one, two, hub = MEMBERS[:3]
    async with a_cluster(3) as cluster:
        cluster.set_cuts([(one, two)])

        await trio.sleep(30)

        assert cluster.leader == hub
        await cluster.world.peers[two].log_pin(pin("from behind NAT"))
        assert cluster.reports == [
            "this peer cannot reach peer1, but peer2 can; asking peer2 to lead"
        ]


@pytest.mark.slow
@pytest.mark.parametrize("python", [2, 3])
async def test_a_python_voter_is_preferred_to_a_go_voter(autojump_clock, python):
    async with a_cluster(4, go=[MEMBERS[5 - python]]) as cluster:
        cluster.set_cuts([MEMBERS[:2]])
        await trio.sleep(30)

        assert cluster.leader == MEMBERS[python]


@pytest.mark.slow
async def test_a_voter_is_not_asked_to_lead_while_it_loads(autojump_clock, monkeypatch):
    one, two, hub = MEMBERS[:3]
    async with a_cluster(3) as cluster:
        state = cluster.world.peers[hub].raft._driver.core._state
        monkeypatch.setattr(state, "is_restoring", True)
        cluster.set_cuts([(one, two)])
        await trio.sleep(30)

        assert (cluster.leader, cluster.reports) == (one, [])

        monkeypatch.undo()
        await trio.sleep(120)

        assert cluster.leader == hub


@pytest.mark.slow
async def test_a_short_interruption_moves_nothing(autojump_clock):
    async with a_cluster(3) as cluster:
        for _ in range(12):
            cluster.set_cuts([MEMBERS[:2]])
            await trio.sleep(3.5)
            cluster.set_cuts([])
            await trio.sleep(7.1)

        assert cluster.reports == []


@pytest.mark.slow
async def test_a_frozen_member_that_keeps_its_connections_moves_nothing(autojump_clock):
    async def hang(_stream, _caller):
        await trio.sleep(20)

    async with a_cluster(3) as cluster:
        cluster.set_cuts([MEMBERS[:2]])  # Only the leader has given up its connection.
        cluster.world.swarm.handlers[MEMBERS[1], PROTOCOL_ID] = hang
        await trio.sleep(90)

        assert cluster.reports == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "report"),
    [
        (ProposalRefused, "the transfer of leadership to peer2 failed: why"),
        (OutcomeUnknown, "it is unknown whether peer2 leads now: why"),
    ],
)
async def test_an_unfinished_transfer_is_reported_and_tried_again(
    autojump_clock, monkeypatch, error, report
):
    async def refuse(_target):
        monkeypatch.undo()
        raise error("why")

    async with a_cluster(3) as cluster:
        monkeypatch.setattr(cluster.world.leader, "transfer_leadership", refuse)
        cluster.set_cuts([MEMBERS[:2]])
        await trio.sleep(40)

        assert cluster.reports[1] == report
        assert cluster.leader == MEMBERS[2]


@pytest.mark.long
@pytest.mark.slow
async def test_transfers_slow_down_if_each_new_leader_loses_a_member(autojump_clock):
    async with a_cluster(3) as cluster:
        for _ in range(200):
            leader = cluster.leader
            cuts = [(leader, MEMBERS[2] if leader != MEMBERS[2] else MEMBERS[0])]
            if set(map(frozenset, cuts)) != cluster.world.swarm.cut:
                cluster.set_cuts(cuts)
            await trio.sleep(2)

        # With a fixed confirmation there would be about 35.
        assert 4 <= len(cluster.reports) <= 12


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(1, range(12)))
async def test_transfers_end_at_a_leader_that_no_voter_surpasses(autojump_clock, seed):
    rng = random.Random(seed)
    async with a_cluster(5) as cluster:
        pairs = list(combinations(MEMBERS, 2))
        # The first leader keeps a majority, so every later change of the leader is a transfer.
        cuts = rng.sample(pairs[:4], rng.randint(1, 2)) + rng.sample(pairs[4:], rng.randint(0, 3))
        if seed % 3 == 0:  # One member is down.
            cuts += [(cuts[0][1], other) for other in MEMBERS if other != cuts[0][1]]
        cluster.set_cuts(cuts)
        reached = [cluster.reached_by(cluster.leader)]

        for _ in range(12):
            await trio.sleep(10)
            reached.append(cluster.reached_by(cluster.leader))

        assert all(before <= after for before, after in pairwise(reached))
        assert len(cluster.reports) <= len(reached[-1]) - len(reached[0])
        assert not [peer for peer in MEMBERS if cluster.reached_by(peer) > reached[-1]]


@pytest.mark.slow
@pytest.mark.parametrize("hub_is_go", [False, True])
async def test_leadership_moves_once_to_the_voter_that_needs_no_relay(autojump_clock, hub_is_go):
    one, two, go, relay, hub = MEMBERS
    async with a_cluster(5, go=[two, go, *[hub] * hub_is_go]) as cluster:
        cluster.circuits = dict.fromkeys([(one, two), (one, go), (two, go)], relay)
        await trio.sleep(120)

        assert cluster.leader in ({relay} if hub_is_go else {relay, hub})
        (report,) = cluster.reports
        assert report.startswith("this peer reaches peer1, peer2 only through a relay")


@pytest.mark.slow
async def test_go_voters_that_need_a_relay_as_often_get_no_leadership(autojump_clock):
    one, two, go, other_go, relay = MEMBERS
    async with a_cluster(5, go=[go, other_go]) as cluster:
        await cluster.world.leader.raft.demote_voter(str(relay))
        cluster.circuits = dict.fromkeys([(one, two), (go, other_go)], relay)
        await trio.sleep(120)

        assert cluster.reports == []


@pytest.mark.slow
async def test_a_go_voter_gets_no_leadership_only_because_it_needs_no_relay(autojump_clock):
    one, two, relay, go = MEMBERS[:4]
    async with a_cluster(4, go=[go]) as cluster:
        await cluster.world.leader.raft.demote_voter(str(relay))
        cluster.circuits = {(one, two): relay}
        await trio.sleep(120)

        assert cluster.reports == []


@pytest.mark.slow
async def test_a_circuit_that_is_soon_replaced_moves_nothing(autojump_clock):
    async with a_cluster(3) as cluster:
        for _ in range(5):
            cluster.circuits = {tuple(MEMBERS[:2]): MEMBERS[2]}
            await trio.sleep(15)
            cluster.circuits = {}
            await trio.sleep(6)

        assert cluster.reports == []
