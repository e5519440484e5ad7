"""Leadership handed over from whichever peer is asked, and to whom it is not."""

import pytest
import trio

from keys.identity import Identity
from node.consensus.go_turns import GoTurns
from node.consensus.services import consensus_methods, transfer_method
from node.peers.takeover import Takeover
from node.peers.transfer import LeadershipTransfer
from node.rpc.client import RpcClient
from node.rpc.error_codes import encode_error
from node.rpc.errors import CallNotSent, RemoteError
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID, ErrorType
from raft_over_libp2p.errors import NoLeader, NotLeader, ProposalRefused
from tests.support.node.world import PEERS, World, three_peers

NOBODY = Identity(bytes([9]) * 32).peer_id


def _served(world: World, *, is_go: bool = False) -> dict[object, LeadershipTransfer]:
    """Have every peer offer transfers; a Go peer has no such method."""
    made = {}
    for peer, consensus in world.peers.items():
        host = world.swarm.host(peer)
        client = RpcClient(host)
        takeover = Takeover(consensus, client, GoTurns(), name_of=str, report=print)
        made[peer] = LeadershipTransfer(consensus, client, takeover)
        methods = consensus_methods(consensus) | ({} if is_go else transfer_method(consensus))
        host.serve(PROTOCOL_ID, RpcServer(methods).handle)
    return made


async def _wait_for(world: World, leader: object) -> None:
    with trio.fail_after(30):
        while world.peers[PEERS[0]].leader() != leader:
            await world.peers[PEERS[0]].raft.changed()


@pytest.mark.slow
@pytest.mark.parametrize("is_asked_at_leader", [True, False])
async def test_any_member_can_transfer_leadership_to_a_named_peer(
    autojump_clock, *, is_asked_at_leader: bool
) -> None:
    async with three_peers() as three:
        served = _served(three)
        target = three.followers[1].peer_id
        asked = three.leader if is_asked_at_leader else three.followers[0]

        assert target == await served[asked.peer_id].transfer(target, timeout_s=5)
        await _wait_for(three, target)


@pytest.mark.slow
async def test_transfer_without_a_target_makes_a_follower_the_leader(autojump_clock) -> None:
    async with three_peers() as three:
        served, old = _served(three), three.leader.peer_id

        new = await served[three.followers[0].peer_id].transfer(None, timeout_s=5)

        assert new in set(PEERS) - {old}


@pytest.mark.slow
async def test_transfer_to_the_leader_itself_changes_nothing(autojump_clock) -> None:
    async with three_peers() as three:
        served, leader = _served(three), three.leader.peer_id

        assert leader == await served[leader].transfer(leader, timeout_s=5)
        assert leader == await served[three.followers[0].peer_id].transfer(leader, timeout_s=5)


@pytest.mark.slow
async def test_transfer_to_a_peer_outside_the_cluster_is_refused(autojump_clock) -> None:
    async with three_peers() as three:
        served, leader = _served(three), three.leader.peer_id

        with pytest.raises(ProposalRefused):
            await served[three.followers[0].peer_id].transfer(NOBODY, timeout_s=5)
        assert leader == three.leader.peer_id


@pytest.mark.slow
async def test_transfer_to_a_peer_that_is_down_keeps_the_leader(autojump_clock) -> None:
    async with three_peers() as three:
        served, leader, down = _served(three), three.leader, three.followers[0].peer_id
        three.cut_off(down)

        with pytest.raises(ProposalRefused, match="leadership stays"):
            await served[leader.peer_id].transfer(down, timeout_s=30)
        await leader.ready(timeout_s=30)
        assert leader.raft.is_leader


@pytest.mark.slow
async def test_transfer_is_refused_while_a_go_peer_leads(autojump_clock) -> None:
    async with three_peers() as three:
        served = _served(three, is_go=True)

        with pytest.raises(ProposalRefused, match="a Go peer cannot transfer it"):
            await served[three.followers[0].peer_id].transfer(None, timeout_s=5)


@pytest.mark.slow
async def test_transfer_without_a_leader_raises_no_leader(autojump_clock) -> None:
    async with three_peers() as three:
        served, alone = _served(three), three.followers[0]
        for peer in PEERS:
            if peer != alone.peer_id:
                three.cut_off(peer)
        with trio.fail_after(60):
            while alone.raft.leader() is not None:
                await alone.raft.changed()

        with pytest.raises(NoLeader):
            await served[alone.peer_id].transfer(None, timeout_s=5)


@pytest.mark.slow
@pytest.mark.parametrize("has_target", [True, False])
@pytest.mark.parametrize(
    "error",
    [
        NotLeader(),
        RemoteError(encode_error(NotLeader()), ErrorType(0)),
        CallNotSent("cannot connect"),
    ],
)
async def test_transfer_waits_for_the_successor_of_a_restarted_or_dead_leader(
    autojump_clock, monkeypatch, error, has_target
) -> None:
    async with three_peers() as three:
        served, old, asked = _served(three), three.leader.peer_id, three.followers[0]
        call = RpcClient.call

        async def fail_at_old(client, peer, *arguments, **options):
            if peer == old:
                raise error
            return await call(client, peer, *arguments, **options)

        monkeypatch.setattr(RpcClient, "call", fail_at_old)
        three.cut_off(old)

        target = asked.peer_id if has_target else None
        new = await served[asked.peer_id].transfer(target, timeout_s=30)

        assert three.peers[new].raft.is_leader
        assert new == target if has_target else new != old
