"""Non-voters are added, promoted and demoted, and the changes that would harm a cluster are refused."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from random import Random

import pytest
import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.policy import policy_of
from node.consensus.services import consensus_methods
from node.rpc.methods import ADD_NON_VOTER, DEMOTE_PEER, LOG_ADD_PEER, NON_VOTERS, PROMOTE_PEER
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID, encode_bytes
from raft_over_libp2p.errors import (
    ChangeConflict,
    ChangeInProgress,
    NotAMember,
    OutcomeUnknown,
    ProposalRefused,
    RaftError,
)
from raft_over_libp2p.types import ServerID, Suffrage
from tests.support.long_cases import first_in_ci
from tests.support.node.world import PEERS, World, a_world, pin, three_peers

A, B, C = PEERS


def line(peer: PeerID, port: int = 9096) -> str:
    return f"/ip4/127.0.0.1/tcp/{port}/p2p/{peer}"


def suffrage(world: World, peer: PeerID) -> Suffrage | None:
    return world.leader.raft.configuration().suffrage(ServerID(str(peer)))


def make_old(world: World, member: Consensus) -> None:
    """Have ``member`` lack the methods for non-voters, as Go peers and earlier releases do."""
    methods = consensus_methods(member)
    for method in (ADD_NON_VOTER, DEMOTE_PEER, NON_VOTERS, PROMOTE_PEER):
        del methods[str(method)]
    world.swarm.host(member.peer_id).serve(PROTOCOL_ID, RpcServer(methods, None).handle)


@asynccontextmanager
async def two_voters_and_c(*, is_added: bool = True) -> AsyncIterator[tuple[World, Consensus]]:
    """Yield the world and the voter that follows. C is a non-voter, or waits for a cluster."""
    async with a_world() as world, AsyncExitStack() as stack:
        voters = [await stack.enter_async_context(world.peer(peer, [A, B])) for peer in (A, B)]
        new = await stack.enter_async_context(world.peer(C, None))
        for voter in voters:
            await voter.ready(timeout_s=30)
        [follower] = [voter for voter in voters if voter is not world.leader]
        if is_added:
            await follower.add_non_voter(line(C))
            await new.ready(timeout_s=30)
        yield world, follower


@pytest.mark.slow
async def test_non_voter_accepts_writes_and_is_not_needed_for_them(autojump_clock) -> None:
    async with two_voters_and_c() as (world, follower):
        await world.peers[C].log_pin(pin("at the non-voter"))
        world.cut_off(C)
        await trio.sleep(35)  # A learner would be removed in this time.
        await follower.log_pin(pin("without it"))

        assert Suffrage.NONVOTER is suffrage(world, C)
        assert 2 == len(follower.state())


@pytest.mark.slow
async def test_adding_a_member_again_changes_its_address_but_not_its_suffrage(
    autojump_clock,
) -> None:
    async with two_voters_and_c() as (world, follower):
        before = world.leader.raft.get_configuration()

        await follower.add_peer(C)
        await follower.add_non_voter(line(follower.peer_id))
        await follower.log_add_peer(line(C, 1))
        # A member of an earlier release forwards the call in this form.
        moved = Multiaddr(line(C, 2)).to_bytes()
        await consensus_methods(world.leader)[str(LOG_ADD_PEER)](C, encode_bytes(moved))

        assert before == world.leader.raft.get_configuration()
        assert moved == world.addresses[world.leader.peer_id].known(C)


@pytest.mark.slow
async def test_stranger_may_add_only_itself_as_a_non_voter(autojump_clock) -> None:
    async with two_voters_and_c(is_added=False) as (world, _):
        authorise = policy_of(world.leader)
        own, other = (encode_bytes(Multiaddr(line(peer)).to_bytes()) for peer in (C, A))

        assert authorise(C, ADD_NON_VOTER, own)
        assert not authorise(C, ADD_NON_VOTER, other)
        assert not authorise(C, PROMOTE_PEER, encode_bytes(C.multihash))
        assert not authorise(C, DEMOTE_PEER, encode_bytes(A.multihash))


@pytest.mark.slow
async def test_non_voters_that_join_at_once_are_all_added(autojump_clock) -> None:
    async with a_world() as world, world.peer(A, [A]) as leader:
        await leader.ready(timeout_s=30)
        async with world.peer(B, None), world.peer(C, None), trio.open_nursery() as nursery:
            nursery.start_soon(leader.add_non_voter, line(B))
            nursery.start_soon(leader.add_non_voter, line(C))

        assert [Suffrage.NONVOTER] * 2 == [suffrage(world, B), suffrage(world, C)]


@pytest.mark.slow
async def test_leader_without_the_methods_changes_no_non_voter(autojump_clock) -> None:
    async with two_voters_and_c() as (world, follower):
        make_old(world, world.leader)
        before = world.leader.raft.last_index

        for change, argument in [
            (follower.add_non_voter, line(C)),
            (follower.log_add_peer, line(C)),
            (follower.promote_peer, C),
            (follower.demote_peer, follower.peer_id),
        ]:
            with pytest.raises(ChangeConflict, match="is a Go peer or runs an earlier release"):
                await change(argument)

        assert before == world.leader.raft.last_index


@pytest.mark.slow
async def test_promotion_waits_until_the_member_has_caught_up(autojump_clock) -> None:
    async with two_voters_and_c() as (world, follower):
        world.disks[C].full_writes = range(2**62)
        await follower.log_pin(pin("missed"))

        with pytest.raises(ChangeInProgress, match="has not caught up yet"):
            await follower.promote_peer(C, timeout_s=10)
        assert Suffrage.NONVOTER is suffrage(world, C)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(follower.promote_peer, C)
            await trio.sleep(5)
            assert Suffrage.NONVOTER is suffrage(world, C)
            world.disks[C].full_writes = set()
        assert Suffrage.VOTER is suffrage(world, C)


@pytest.mark.slow
async def test_member_that_is_down_is_not_promoted_and_stays_a_member(autojump_clock) -> None:
    async with two_voters_and_c() as (world, follower):
        world.cut_off(C)

        with pytest.raises(ChangeConflict, match="does not respond"):
            await follower.promote_peer(C)
        await trio.sleep(35)

        assert Suffrage.NONVOTER is suffrage(world, C)


@pytest.mark.slow
async def test_only_members_are_promoted_or_demoted(autojump_clock) -> None:
    async with two_voters_and_c(is_added=False) as (world, follower):
        for change in (follower.promote_peer, follower.demote_peer):
            with pytest.raises(NotAMember):
                await change(C)

        assert suffrage(world, C) is None


@pytest.mark.slow
@pytest.mark.parametrize("asked", range(3))
async def test_leader_hands_over_before_it_is_demoted(asked: int, autojump_clock) -> None:
    async with three_peers() as world:
        old = world.leader

        await [old, *world.followers][asked].demote_peer(old.peer_id)
        await old.log_pin(pin("at the demoted peer"))

        assert old is not world.leader
        assert Suffrage.NONVOTER is suffrage(world, old.peer_id)


@pytest.mark.slow
async def test_leader_hands_over_only_to_a_voter_that_can_demote_it(autojump_clock) -> None:
    async with three_peers() as world:
        old, (first, second) = world.leader, sorted(world.followers, key=lambda peer: peer.peer_id)
        make_old(world, first)

        await old.demote_peer(old.peer_id)
        assert second is world.leader

        with pytest.raises(ChangeConflict, match="no other voter could demote it"):
            await old.demote_peer(second.peer_id)
        assert second is world.leader


@pytest.mark.slow
async def test_member_that_is_or_may_be_a_go_peer_is_not_demoted(autojump_clock) -> None:
    async with three_peers() as world:
        go, silent = world.followers
        make_old(world, go)
        world.swarm.down.add(silent.peer_id)

        with pytest.raises(ChangeConflict, match=r"it is a Go peer.*would not start again"):
            await world.leader.demote_peer(go.peer_id)
        with pytest.raises(ChangeConflict, match="may be a Go peer"):
            await world.leader.demote_peer(silent.peer_id)

        assert 3 == len(world.leader.raft.configuration().voters)


@pytest.mark.slow
async def test_demotion_that_leaves_no_working_majority_is_refused(autojump_clock) -> None:
    async with three_peers() as world:
        leader, (working, down) = world.leader, world.followers
        world.cut_off(down.peer_id)

        for member in (working, leader):
            with pytest.raises(ChangeConflict, match=f"only 1 of the 2 voters.*{down.peer_id}"):
                await working.demote_peer(member.peer_id)

        await working.log_pin(pin("writes go on"))
        assert leader is world.leader


@pytest.mark.slow
async def test_last_voter_is_neither_demoted_nor_removed(autojump_clock) -> None:
    async with two_voters_and_c() as (world, follower):
        await follower.demote_peer(follower.peer_id)
        await follower.demote_peer(follower.peer_id)

        for change in (follower.demote_peer, follower.log_rm_peer):
            with pytest.raises(ChangeConflict, match="is the only voter"):
                await change(world.leader.peer_id)


@pytest.mark.slow
async def test_leadership_is_not_transferred_to_a_non_voter(autojump_clock) -> None:
    async with two_voters_and_c() as (world, _):
        with pytest.raises(ProposalRefused, match="is not a voter"):
            await world.leader.transfer_leadership(C)


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(1, range(3)))
async def test_outcomes_of_random_changes_are_true_while_members_are_cut_off(
    seed: int, autojump_clock
) -> None:
    rng = Random(seed)

    async def cut(peer: PeerID, after_s: float, for_s: float) -> None:
        await trio.sleep(after_s)
        world.cut_off(peer)
        await trio.sleep(for_s)
        world.network.heal()
        world.swarm.down.clear()

    async with three_peers() as world:
        for step in range(8):
            asked, member = world.peers[rng.choice(PEERS)], rng.choice(PEERS)
            before = suffrage(world, member)
            change, wanted = rng.choice(
                [
                    (asked.promote_peer, Suffrage.VOTER),
                    *[(asked.demote_peer, Suffrage.NONVOTER)] * 2,
                ]
            )
            allowed = {before}
            async with trio.open_nursery() as nursery:
                if rng.random() < 0.6:
                    nursery.start_soon(cut, rng.choice(PEERS), rng.random() / 50, 3 * rng.random())
                with suppress(RaftError):
                    try:
                        await change(member, timeout_s=8)
                        allowed = {wanted}
                    except OutcomeUnknown:
                        allowed.add(wanted)
            await trio.sleep(5)
            await asked.log_pin(pin(str(step)))

            assert suffrage(world, member) in allowed
            assert sorted(PEERS) == world.leader.peers()
