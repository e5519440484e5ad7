"""A change of voters is refused unless the future voters can go on, whoever leads and whoever is asked."""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from itertools import combinations
from random import Random

import pytest
import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.majority_rule import CheckedChange, change_voters
from node.consensus.services import consensus_methods
from node.monitoring.connections import link_report
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError
from node.rpc.methods import CHECK_REMOVAL, CLUSTER_PEER_REMOVE, CLUSTER_PEERS, LOG_RM_PEER, RM_PEER
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.peer_report import PeerReport, RelayReport, encode_report
from node.rpc.server import RpcServer
from node.rpc.wire import EMPTY_STRUCT, PROTOCOL_ID, ServiceID, decode_bytes, encode_bytes
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.errors import ChangeConflict, RaftError
from tests.support.long_cases import first_in_ci
from tests.support.node.circuits import relay_report_of
from tests.support.node.world import FIVE_PEERS, World, a_world, pin

FULL = range(2**62)


def serve(
    world: World, member: Consensus, kind: str = "new", relay: RelayReport | None = None
) -> None:
    """Have ``member`` answer as a peer of this release, of release 0.3, or of Go."""

    def describe(peer: Consensus) -> bytes:
        members = tuple(map(str, peer.peers()))
        return encode_description(PeerDescription(id=str(peer.peer_id), cluster_peers=members))

    async def cluster_id(_caller: PeerID, _argument: bytes) -> bytes:
        return describe(member)

    async def cluster_peers(_caller: PeerID, _arguments: object) -> AsyncIterator[bytes]:
        for peer, link in member.status().links.items():
            if link.is_connected:
                yield describe(world.peers[PeerID.parse(peer)])

    async def report(_caller: PeerID, _argument: bytes) -> bytes:
        is_full, links = member.raft.is_disk_full, link_report(member.status())
        return encode_report(
            PeerReport(has_ipfs=False, is_disk_full=is_full, leader=None, links=links, relay=relay)
        )

    async def remove_unchecked(_caller: PeerID, argument: bytes) -> bytes:
        await member.raft.remove_server(str(PeerID.from_bytes(decode_bytes(argument))))
        return EMPTY_STRUCT

    member.set_relay_report(lambda: relay or RelayReport())
    methods = consensus_methods(member) | {"Cluster.ID": cluster_id, "Cluster.Report": report}
    if kind != "new":
        del methods[str(CHECK_REMOVAL)]
        methods[str(RM_PEER)] = methods[str(LOG_RM_PEER)] = remove_unchecked
    if kind == "go":
        del methods[str(LOG_RM_PEER)], methods["Cluster.Report"]
    server = RpcServer(methods, None, {str(CLUSTER_PEERS): cluster_peers})
    world.swarm.host(member.peer_id).serve(PROTOCOL_ID, server.handle)


@asynccontextmanager
async def voters(count: int, leader_kind: str = "new") -> AsyncIterator[World]:
    first = FIVE_PEERS[:count]
    async with a_world(FIVE_PEERS) as world, AsyncExitStack() as stack:
        for peer in first:
            serve(world, await stack.enter_async_context(world.peer(peer, first)))
        for member in world.peers.values():
            await member.ready(timeout_s=30)
        await trio.sleep(1)
        serve(world, world.leader, leader_kind)
        yield world


def separate(world: World, one: Consensus, two: Consensus) -> None:
    world.network.cut(one.raft.server_id, two.raft.server_id)
    world.network.cut(two.raft.server_id, one.raft.server_id)


@pytest.mark.slow
@pytest.mark.parametrize("leader_kind", ["new", "0.3", "go"])
async def test_running_voter_stays_and_dead_voter_is_removed(
    leader_kind: str, autojump_clock
) -> None:
    async with voters(3, leader_kind) as world:
        leader, (asked, dead) = world.leader, world.followers
        world.cut_off(dead.peer_id)  # It has acknowledged every entry so far.

        for member in (asked, leader):
            for remove in (asked.log_rm_peer, asked.rm_peer, leader.log_rm_peer):
                with pytest.raises(ChangeConflict, match=f"only 1 of the 2 voters.*{dead.peer_id}"):
                    await remove(member.peer_id)
        await asked.log_rm_peer(dead.peer_id)

        await asked.log_pin(pin("writes go on"))
        assert {leader.peer_id, asked.peer_id} == set(leader.peers())


@pytest.mark.slow
@pytest.mark.parametrize("method", [RM_PEER, CLUSTER_PEER_REMOVE], ids=str)
async def test_removal_by_a_go_peer_is_checked(method: ServiceID, autojump_clock) -> None:
    async with voters(3) as world:
        go, dead = (each.peer_id for each in world.followers)
        world.cut_off(dead)

        with pytest.raises(RemoteError, match="writes would stop"):
            await RpcClient(world.swarm.host(go)).call(
                world.leader.peer_id, method, encode_bytes(go.multihash), timeout_s=10
            )

        assert 3 == len(world.leader.peers())


@pytest.mark.slow
@pytest.mark.parametrize("leader_kind", ["new", "0.3", "go"])
async def test_voter_with_a_full_disk_does_not_count(leader_kind: str, autojump_clock) -> None:
    async with voters(3, leader_kind) as world:
        asked, full = world.followers
        world.disks[full.peer_id].full_writes = FULL
        await asked.log_pin(pin("fills the disk"))

        with pytest.raises(ChangeConflict, match=f"cannot store entries: {full.peer_id}"):
            await asked.log_rm_peer(asked.peer_id)


@pytest.mark.slow
@pytest.mark.parametrize("has_log", [False, True])
async def test_go_voter_counts_unless_it_says_that_it_has_no_log(
    has_log: bool, autojump_clock
) -> None:
    async def cluster_id(_caller: PeerID, _argument: bytes) -> bytes:
        await trio.sleep(5 if has_log else 0)  # It waits for an IPFS daemon that is down.
        return encode_description(PeerDescription(id=str(go)))

    async with voters(3, "go") as world:
        asked, go = world.followers[0], world.followers[1].peer_id
        world.swarm.host(go).serve(PROTOCOL_ID, RpcServer({"Cluster.ID": cluster_id}, None).handle)

        with nullcontext() if has_log else pytest.raises(ChangeConflict, match=str(go)):
            await asked.log_rm_peer(asked.peer_id)

        assert has_log == (asked.peer_id not in world.leader.peers())


@pytest.mark.slow
async def test_voter_whose_full_disk_stops_all_writes_is_removed(autojump_clock) -> None:
    async with voters(2) as world, world.peer(FIVE_PEERS[2], None) as new:
        leader, full = world.leader, world.followers[0]
        world.disks[full.peer_id].full_writes = FULL

        # An addition could not be committed, and would block the removal.
        with pytest.raises(ChangeConflict, match="was not added: writes would stop"):
            await leader.add_peer(new.peer_id)
        await leader.log_rm_peer(full.peer_id)

        await leader.log_pin(pin("writes go on"))


@pytest.mark.slow
async def test_dead_voter_is_replaced_in_either_order(autojump_clock) -> None:
    async with voters(3) as world:
        asked, dead = world.followers
        world.cut_off(dead.peer_id)
        async with world.peer(FIVE_PEERS[3], None) as one, world.peer(FIVE_PEERS[4], None) as two:
            await asked.add_peer(one.peer_id)
            await asked.log_rm_peer(dead.peer_id)
            await asked.add_peer(two.peer_id)

            assert 4 == len(world.leader.raft.configuration().voters)


@pytest.mark.slow
async def test_check_is_repeated_if_another_change_is_committed_after_it(autojump_clock) -> None:
    async def remove_other(_checked: CheckedChange) -> None:
        await raft.remove_server(other.raft.server_id)

    async with voters(4) as world:
        raft, (member, other, dead) = world.leader.raft, world.followers
        world.cut_off(dead.peer_id)

        with pytest.raises(ChangeConflict, match="only 1 of the 2 voters"):
            await change_voters(
                raft,
                ChangeKind.REMOVE_SERVER,
                member.raft.server_id,
                timeout_s=10,
                before_change=remove_other,
            )


@pytest.mark.slow
async def test_simultaneous_removals_are_checked_one_after_the_other(autojump_clock) -> None:
    async with voters(5) as world:
        leader, (one, two, three, dead) = world.leader, world.followers
        world.cut_off(dead.peer_id)
        refused = []

        async def remove(member: Consensus) -> None:
            try:
                await leader.rm_peer(member.peer_id)
            except ChangeConflict as error:
                refused.append(str(error))

        async with trio.open_nursery() as nursery:
            for member in (one, two, three):
                nursery.start_soon(remove, member)

        assert ["only 1 of the 2 voters" in text for text in refused] == [True]
        await leader.log_pin(pin("writes go on"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("leader_kind", "change"),
    [("new", "log_rm_peer"), ("new", "demote_peer"), ("0.3", "log_rm_peer"), ("go", "log_rm_peer")],
)
@pytest.mark.parametrize("count", [3, 4])
async def test_only_voter_that_connects_the_others_stays(
    leader_kind: str, change: str, count: int, autojump_clock
) -> None:
    async with voters(count, leader_kind) as world:
        hub, (one, two, *dead) = world.leader, world.followers
        separate(world, one, two)
        for member in dead:
            world.cut_off(member.peer_id)

        with pytest.raises(ChangeConflict, match="cannot connect to each other"):
            await getattr(one, change)(hub.peer_id)

        assert hub is world.leader
        await one.log_rm_peer(world.followers[-1].peer_id)


@pytest.mark.slow
async def test_hub_stays_if_the_leader_reaches_no_other_voter(autojump_clock) -> None:
    async with voters(3) as world:
        hub, far = world.followers
        separate(world, world.leader, far)

        with pytest.raises(ChangeConflict, match=f"writes would stop.*{far.peer_id}"):
            await hub.log_rm_peer(hub.peer_id)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "apart_s"), [(3, 0.5), (4, 3)])
async def test_leader_is_removed_if_enough_others_connect(
    count: int, apart_s: float, autojump_clock
) -> None:
    async with voters(count) as world, trio.open_nursery() as nursery:
        old, (one, two, *_) = world.leader, world.followers
        separate(world, one, two)

        nursery.start_soon(old.log_rm_peer, old.peer_id)
        await trio.sleep(apart_s)
        world.network.heal()
        await trio.sleep(10)

        await one.log_pin(pin("writes go on"))
        assert old.peer_id not in one.peers()


@pytest.mark.slow
async def test_follower_behind_nat_counts_the_voters_that_the_go_leader_reaches(
    autojump_clock,
) -> None:
    async with voters(4, "go") as world:
        asked, far, dead = world.followers
        world.cut_off(dead.peer_id)
        separate(world, asked, far)
        world.swarm.down.add(far.peer_id)

        await asked.log_rm_peer(asked.peer_id)

        await world.leader.log_pin(pin("writes go on"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(2, range(6)))
async def test_random_simultaneous_changes_never_stop_writes(seed: int, autojump_clock) -> None:
    rng = Random(seed)

    async def change(asked: Consensus, name: str, member: PeerID, after_s: float) -> None:
        await trio.sleep(after_s)
        with suppress(RaftError):
            await getattr(asked, name)(member, timeout_s=10)

    async with voters(5) as world:
        broken = rng.sample(world.followers, rng.randint(1, 2))
        for member in broken:
            if rng.random() < 0.5:
                world.cut_off(member.peer_id)
            else:
                world.disks[member.peer_id].full_writes = FULL
        working = [each for each in world.peers.values() if each not in broken]
        for step in range(3):
            async with trio.open_nursery() as nursery:
                for member in rng.sample(FIVE_PEERS, 3):
                    name = rng.choice(["log_rm_peer", "log_rm_peer", "demote_peer", "promote_peer"])
                    nursery.start_soon(change, rng.choice(working), name, member, rng.random() / 50)
            await trio.sleep(8)

            await world.leader.log_pin(pin(str(step)), timeout_s=1)


def relay_through(
    world: World, hub: Consensus, *, spare: Consensus | None = None, go: Sequence[Consensus] = ()
) -> None:
    """Have the members report that ``hub`` connects all others, apart from the relay ``spare``."""
    hidden = [each.peer_id for each in world.peers.values() if each not in (hub, spare)]
    circuits = dict.fromkeys(combinations(hidden, 2), hub.peer_id)
    for peer, member in world.peers.items():
        if member in go:
            serve(world, member, "go")
        else:
            serve(world, member, relay=relay_report_of(peer, circuits))


@pytest.mark.slow
@pytest.mark.parametrize("case", ["leads", "follows", "has no vote", "Go", "Go, no vote"])
async def test_only_relay_is_not_removed(case: str, autojump_clock) -> None:
    async with voters(3) as world:
        hub = world.leader if case == "leads" else world.followers[0]
        if "no vote" in case:
            await world.leader.raft.demote_voter(hub.raft.server_id)
            await trio.sleep(1)
        others = [each for each in world.peers.values() if each is not hub]
        relay_through(world, hub, go=others if "Go" in case else ())

        with pytest.raises(ChangeConflict, match=f"{hub.peer_id} was not removed.*cannot connect"):
            await hub.log_rm_peer(hub.peer_id)

        assert 3 == len(world.leader.peers())


@pytest.mark.slow
@pytest.mark.parametrize("hub_leads", [False, True])
async def test_relay_is_removed_if_a_non_voter_can_take_over(
    hub_leads: bool, autojump_clock
) -> None:
    async with voters(4) as world:
        spare, hub, asked = world.followers
        hub = world.leader if hub_leads else hub
        await world.leader.raft.demote_voter(spare.raft.server_id)
        relay_through(world, hub, spare=spare)

        await asked.log_rm_peer(hub.peer_id)

        await asked.log_pin(pin("writes go on"))
        assert hub.peer_id not in asked.peers()


@pytest.mark.slow
@pytest.mark.parametrize("go_leads", [False, True])
async def test_spare_relay_is_not_removed_before_it_has_taken_over(go_leads, autojump_clock):
    async with voters(4) as world:
        hub, spare, asked = world.followers
        relay_through(world, hub, spare=spare, go=[world.leader] if go_leads else [])
        await asked.log_rm_peer(hub.peer_id)
        await trio.sleep(1)

        with pytest.raises(ChangeConflict, match="cannot connect to each other"):
            await asked.log_rm_peer(spare.peer_id)


@pytest.mark.slow
async def test_only_relay_may_lose_its_vote(autojump_clock) -> None:
    async with voters(3) as world:
        hub = world.leader
        relay_through(world, hub)

        await world.followers[0].demote_peer(hub.peer_id)

        assert not world.leader.raft.configuration().is_voter(hub.raft.server_id)


@pytest.mark.slow
async def test_late_report_of_the_relay_of_go_voters_is_awaited(autojump_clock) -> None:
    async with voters(4) as world:
        go, hub, asked = world.followers
        await world.leader.raft.demote_voter(asked.raft.server_id)
        relay_through(world, hub, go=[world.leader, go])
        relay = RelayReport(carried=((world.leader.raft.server_id, go.raft.server_id),))

        async def late_report(_caller: PeerID, _argument: bytes) -> bytes:
            await trio.sleep(0.5)
            return encode_report(
                PeerReport(has_ipfs=False, is_disk_full=False, leader=None, relay=relay)
            )

        server = RpcServer({"Cluster.Report": late_report}, None)
        world.swarm.host(hub.peer_id).serve(PROTOCOL_ID, server.handle)
        await trio.sleep(1)

        with pytest.raises(ChangeConflict, match="cannot connect to each other"):
            await asked.log_rm_peer(hub.peer_id)
