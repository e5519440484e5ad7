"""Python voters take the lead from Go, on real Raft servers of which some speak only Go's protocol."""

import math
import random
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import combinations, pairwise

import pytest
import trio

from keys.peer_id import PeerID
from node.consensus.go_turns import GoTurns
from node.consensus.services import consensus_methods, transfer_method
from node.monitoring.reachability import silent_members
from node.peers.leader_placement import LeaderPlacement
from node.peers.takeover import Takeover
from node.peers.transfer import LeadershipTransfer
from node.rpc.asking import ask_description
from node.rpc.client import RpcClient
from node.rpc.methods import CLUSTER_ID, CLUSTER_PEERS, LOG_IF_UNCHANGED, NON_VOTERS
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import ProposalRefused, RaftError
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.types import LogType
from tests.support.long_cases import first_in_ci
from tests.support.node.world import FIVE_PEERS, World, a_world, pin

MEMBERS = sorted(FIVE_PEERS, key=str)
GO, ONE, TWO, *_ = MEMBERS
# Few heartbeats make a simulated minute cheap.
SLOW = RaftConfig(heartbeat_timeout_s=3, election_timeout_s=3, leader_lease_timeout_s=3)


class Cluster:
    def __init__(self, world: World, nursery: trio.Nursery, go: set[PeerID]) -> None:
        self.world, self._nursery, self.go = world, nursery, go
        self.takeovers: dict[PeerID, Takeover] = {}
        self.campaigns: list[tuple[PeerID, int, float]] = []
        """Who has deposed a leader, the term that it began, and the time."""
        self._scopes: dict[PeerID, trio.CancelScope] = {}

    def serve(self, peer: PeerID, own_methods: dict) -> None:
        consensus, host = self.world.peers[peer], self.world.swarm.host(peer)

        async def describe(_caller, _argument):
            return encode_description(PeerDescription(id=str(peer)))

        async def peers(_caller, _arguments):
            for member in consensus.peers():
                yield encode_description(await ask_description(RpcClient(host), member))

        methods = consensus_methods(consensus) | {str(CLUSTER_ID): describe} | own_methods
        if peer in self.go:
            del methods[str(LOG_IF_UNCHANGED)], methods[str(NON_VOTERS)]
        host.serve(PROTOCOL_ID, RpcServer(methods, None, {str(CLUSTER_PEERS): peers}).handle)

    def start(self, *peers: PeerID, is_enabled: bool = True) -> None:
        """Start the tasks of each of ``peers`` anew, with an empty memory."""
        for peer in peers:
            consensus, client = self.world.peers[peer], RpcClient(self.world.swarm.host(peer))
            consensus.set_go_turns(turns := GoTurns())
            report = partial(self._note, peer)
            takeover = self.takeovers[peer] = Takeover(
                consensus, client, turns, name_of=name_of, report=report, is_enabled=is_enabled
            )
            placement = LeaderPlacement(
                consensus,
                client,
                silent_members=lambda its=consensus: silent_members(its.status()),
                name_of=name_of,
                report=report,
            )
            self.serve(peer, takeover.methods() | transfer_method(consensus))
            self._scopes.get(peer, trio.CancelScope()).cancel()
            self._scopes[peer] = scope = trio.CancelScope()
            self._nursery.start_soon(_run, scope, takeover.tasks[0].run, placement.run)

    def _note(self, peer: PeerID, text: str) -> None:
        if text.startswith("taking the lead"):
            self.campaigns.append((peer, self.raft(peer).current_term, trio.current_time()))

    async def transfer(self, asked: PeerID, target: PeerID | None) -> PeerID:
        client = RpcClient(self.world.swarm.host(asked))
        transfer = LeadershipTransfer(self.world.peers[asked], client, self.takeovers[asked])
        return await transfer.transfer(target, timeout_s=20)

    def set_cuts(self, *pairs: tuple[PeerID, PeerID]) -> None:
        self.world.network.heal()
        self.world.swarm.cut = set(map(frozenset, pairs))
        for one, other in pairs:
            self.world.network.cut(str(one), str(other))
            self.world.network.cut(str(other), str(one))

    def raft(self, peer: PeerID) -> Raft:
        return self.world.peers[peer].raft

    @property
    def leader(self) -> PeerID:
        return self.world.leader.peer_id


def name_of(peer: PeerID) -> str:
    return f"peer{MEMBERS.index(peer)}"


async def _run(scope: trio.CancelScope, *tasks) -> None:
    with scope:
        async with trio.open_nursery() as nursery:
            for task in tasks:
                nursery.start_soon(task)


@asynccontextmanager
async def led_by_go(size: int = 3, *, go: tuple[PeerID, ...] = ()) -> AsyncIterator[Cluster]:
    """``GO`` leads, and ``go`` are further Go peers. The others are bare members until they are started."""
    members = MEMBERS[:size]
    async with a_world(members) as world, AsyncExitStack() as stack:
        for peer in members:
            await stack.enter_async_context(world.peer(peer, members, raft=SLOW))
        for consensus in world.peers.values():
            await consensus.ready(timeout_s=60)
        if world.leader.peer_id == GO:  # Its followers know it as a Python leader in this term.
            await world.leader.transfer_leadership(ONE)
            await trio.sleep(1)
        async with trio.open_nursery() as nursery:
            cluster = Cluster(world, nursery, {GO, *go})
            for peer in cluster.go:
                world.network.speak_only_go(str(peer))
                cluster.serve(peer, {})
            await world.leader.transfer_leadership(GO)
            await trio.sleep(3)
            yield cluster
            nursery.cancel_scope.cancel()


async def test_one_of_two_python_voters_takes_the_lead_in_one_election(autojump_clock) -> None:
    async with led_by_go() as cluster:
        term = cluster.raft(GO).current_term
        cluster.start(TWO, ONE)
        await trio.sleep(15)

        assert [(cluster.leader, term + 1)] == [each[:2] for each in cluster.campaigns]
        assert term + 1 == cluster.raft(GO).current_term


async def test_peer_waits_for_its_writes_and_meanwhile_gives_way_to_a_lower_id(
    autojump_clock,
) -> None:
    async with led_by_go() as cluster:
        cluster.start(TWO)
        async with AsyncExitStack() as writing_at_one:
            async with cluster.takeovers[TWO]._turns.turn("holders", math.inf):
                await trio.sleep(3)
                cluster.start(ONE)
                turn = cluster.takeovers[ONE]._turns.turn("holders", math.inf)
                await writing_at_one.enter_async_context(turn)
                await trio.sleep(3)
            await trio.sleep(5)
            assert GO == cluster.leader
        await trio.sleep(5)

        assert ONE == cluster.leader


@pytest.mark.parametrize("why", ["setting", "no vote", "full disk", "loading", "no majority"])
async def test_unfit_peer_leaves_the_lead_to_go(autojump_clock, monkeypatch, why) -> None:
    async with led_by_go(5) as cluster:
        raft, term = cluster.raft(ONE), cluster.raft(GO).current_term
        if why == "no vote":
            await cluster.raft(GO).demote_voter(str(ONE))
        elif why == "full disk":
            monkeypatch.setattr(Raft, "is_disk_full", property(lambda its: its is raft))
        elif why == "loading":
            monkeypatch.setattr(Raft, "has_partial_state", property(lambda its: its is raft))
        elif why == "no majority":
            cluster.set_cuts(*((ONE, other) for other in MEMBERS[2:]))
            cluster.world.swarm.cut |= {frozenset((GO, other)) for other in MEMBERS[2:]}
        cluster.start(ONE, is_enabled=why != "setting")
        await trio.sleep(8)

        assert (GO, term) == (cluster.leader, raft.current_term)


async def test_member_that_is_down_does_not_keep_go_in_the_lead(autojump_clock) -> None:
    async with led_by_go() as cluster:
        cluster.world.cut_off(TWO)
        cluster.start(ONE)
        await trio.sleep(15)

        assert ONE == cluster.leader


@pytest.mark.slow
async def test_go_leads_only_while_it_alone_reaches_all_members(autojump_clock) -> None:
    async with led_by_go() as cluster:
        cluster.start(ONE, TWO)
        await trio.sleep(5)
        cluster.set_cuts((ONE, TWO))
        await trio.sleep(200)

        [task] = cluster.takeovers[ONE].tasks
        assert (GO, 1, True) == (cluster.leader, len(cluster.campaigns), task.is_failing)
        assert task.last_error.endswith("stays leader, because this peer cannot reach peer2")

        cluster.set_cuts()
        await trio.sleep(65)

        assert cluster.leader in {ONE, TWO}
        assert (2, False) == (len(cluster.campaigns), task.is_failing)


@pytest.mark.slow
async def test_operators_choice_of_go_lasts_for_its_term_on_all_members(autojump_clock) -> None:
    async with led_by_go() as cluster:
        cluster.start(ONE, TWO)
        await trio.sleep(5)
        [asked] = {ONE, TWO} - {former := cluster.leader}

        assert GO == await cluster.transfer(asked, GO)
        for restarted in (asked, former):
            await trio.sleep(15)
            cluster.start(restarted)
        await trio.sleep(15)
        assert (GO, 1) == (cluster.leader, len(cluster.campaigns))

        await cluster.world.leader.transfer_leadership(ONE)
        await trio.sleep(2)
        await cluster.world.leader.transfer_leadership(GO)
        await trio.sleep(5)
        assert TWO == cluster.leader


async def test_operator_keeps_a_go_leader_and_later_replaces_it(autojump_clock) -> None:
    async with led_by_go() as cluster:
        cluster.start(ONE, TWO)
        assert GO == await cluster.transfer(TWO, GO)
        await trio.sleep(5)
        assert GO == cluster.leader

        with pytest.raises(ProposalRefused, match="Send the request to the Python voter"):
            await cluster.transfer(TWO, ONE)
        assert ONE == await cluster.transfer(ONE, ONE) == cluster.leader


async def test_refused_transfer_is_no_choice(autojump_clock) -> None:
    async with led_by_go() as cluster:
        cluster.start(ONE)
        await trio.sleep(5)
        cluster.set_cuts((ONE, GO))
        await trio.sleep(4)
        with pytest.raises(ProposalRefused, match="no response"):
            await cluster.transfer(ONE, GO)
        cluster.set_cuts()
        await trio.sleep(3)

        await cluster.world.leader.transfer_leadership(GO)
        await trio.sleep(15)

        assert ONE == cluster.leader


@pytest.mark.slow
async def test_leader_that_hands_over_again_and_again_waits_ever_longer(autojump_clock) -> None:
    async with led_by_go(2) as cluster:
        cluster.start(ONE)
        for _ in range(50):
            await trio.sleep(2)
            if cluster.leader == ONE:
                await cluster.world.leader.transfer_leadership(GO)

        times = [time for *_, time in cluster.campaigns]
        assert pytest.approx([12, 22, 42], abs=2.5) == [b - a for a, b in pairwise(times)]


@pytest.mark.slow
async def test_lost_elections_slow_down_and_show_as_a_failing_task(
    autojump_clock, monkeypatch
) -> None:
    def depose_and_lose(raft: Raft) -> bool:
        cluster.raft(GO)._driver.core.propose([b""], trio.current_time(), type=LogType.NOOP)
        cluster.world.network.cut(str(GO), str(ONE))
        nursery.start_soon(heal_after_the_election)
        return depose(raft)

    async def heal_after_the_election() -> None:
        await trio.sleep(0.1)
        cluster.set_cuts()

    depose = Raft.depose_leader
    monkeypatch.setattr(Raft, "depose_leader", depose_and_lose)
    async with led_by_go(2) as cluster, trio.open_nursery() as nursery:
        cluster.start(ONE)
        await trio.sleep(190)

        [task] = cluster.takeovers[ONE].tasks
        assert (GO, 5, True) == (cluster.leader, len(cluster.campaigns), task.is_failing)
        assert "this peer has not won the election against peer0" == task.last_error


async def test_own_writes_neither_fail_nor_cost_the_election(autojump_clock) -> None:
    async def write(client: int) -> None:
        for number in range(20):
            new = pin(f"{client} {number}").replace(allocations=(MEMBERS[client % 2].multihash,))
            await cluster.world.peers[ONE].log_pin(new)

    async with led_by_go(go=(TWO,)) as cluster:
        term = cluster.raft(GO).current_term
        cluster.start(ONE)
        async with trio.open_nursery() as nursery:
            for client in range(4):
                nursery.start_soon(write, client)

        assert (ONE, term + 1) == (cluster.leader, cluster.raft(ONE).current_term)
        assert 80 == len(cluster.world.leader.state())


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(2, range(30)))
async def test_random_faults_end_in_a_lasting_python_leader_without_duels(
    autojump_clock, seed
) -> None:
    rng, acknowledged = random.Random(seed), []
    go = tuple(rng.sample(MEMBERS[1:], rng.randint(0, 2)))
    async with led_by_go(5, go=go) as cluster:
        python = [peer for peer in MEMBERS if peer not in cluster.go]
        cluster.start(*python)
        # Python peers always reach each other here, because only then can they avoid a duel.
        links = [pair for pair in combinations(MEMBERS, 2) if cluster.go.intersection(pair)]
        for step in range(25):
            await trio.sleep(rng.uniform(0, 3))
            try:
                match rng.choice(["cut", "restart", "hand over", "hand over", "write"]):
                    case "cut":
                        cluster.set_cuts(*rng.sample(links, rng.randint(0, 2)))
                    case "restart":
                        cluster.start(*rng.sample(python, rng.randint(1, len(python))))
                    case "hand over":
                        await cluster.world.peers[rng.choice(python)].transfer_leadership(GO)
                    case "write":
                        await cluster.world.peers[rng.choice(python)].log_pin(pin(str(step)))
                        acknowledged.append(pin(str(step)).cid)
            except RaftError:
                continue
        cluster.set_cuts()
        await trio.sleep(90)
        settled = cluster.leader, cluster.raft(GO).current_term
        await trio.sleep(20)

        assert settled == (cluster.leader, cluster.raft(GO).current_term)
        assert cluster.leader in python
        terms = [term for _, term, _ in cluster.campaigns]
        assert len(set(terms)) == len(terms)
        assert all(cid in cluster.world.leader.state() for cid in acknowledged)
