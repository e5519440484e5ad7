"""``ready`` and reads say what is true after a shutdown, a removal and during an election."""

import logging

import pytest
import trio

from raft_over_libp2p import NoLeader, NotAMember, NotLeader, ProposalRefused, RaftConfig
from tests.support.node.world import PEERS, a_world, pin, three_peers

A, B, _ = PEERS


@pytest.mark.parametrize("part", [lambda member: member, lambda member: member.raft])
async def test_ready_fails_after_a_shutdown(autojump_clock, part) -> None:
    async with a_world() as world, world.peer(A, []) as member:
        await member.ready()
        await part(member).shutdown()

        with pytest.raises(ProposalRefused, match="shut down"):
            await member.ready()


@pytest.mark.parametrize("shuts_down", [False, True])
async def test_ready_fails_at_once_after_a_removal(autojump_clock, shuts_down: bool) -> None:
    config = RaftConfig(shutdown_on_remove=shuts_down)
    async with (
        a_world() as world,
        world.peer(A, []) as leader,
        world.peer(B, None, raft=config) as member,
    ):
        await leader.log_add_peer(B)
        await member.ready()
        await leader.log_rm_peer(B)

        for pause_s in (0.2, 10):  # At first it still has a leader.
            await trio.sleep(pause_s)
            with trio.fail_after(1), pytest.raises(ProposalRefused, match="removed"):
                await member.ready()


async def test_removed_member_is_ready_once_it_is_added_again(autojump_clock) -> None:
    async with a_world() as world, world.peer(A, []) as leader:
        async with world.peer(B, None) as member:
            for _ in range(2):
                await leader.log_add_peer(B)
                await trio.sleep(1)
                assert member.raft.is_in_sync  # It got in sync without a call of the program.
                await member.ready(timeout_s=0)
                await leader.log_rm_peer(B)
                await trio.sleep(5)
                with pytest.raises(NotAMember):
                    await member.ready()

        async with world.peer(B, None) as reopened, trio.open_nursery() as nursery:
            with pytest.raises(NoLeader, match="was removed"):
                await reopened.ready(timeout_s=5)
            nursery.start_soon(reopened.ready)
            await leader.log_add_peer(B)


async def test_read_that_fails_during_an_election_says_so(autojump_clock) -> None:
    async with three_peers() as three:
        follower = three.followers[0]
        await follower.log_pin(pin("a"))
        three.cut_off(three.leader.peer_id)

        with pytest.raises(NotLeader, match=r"^nothing was read: .*election") as raised:
            await follower.linearizable_state()

    assert "is not the leader" not in str(raised.value)


async def test_each_new_leader_and_change_of_members_is_logged_once(autojump_clock, caplog) -> None:
    caplog.set_level(logging.INFO, "node")
    async with a_world() as world, world.peer(A, []) as leader, world.peer(B, None) as member:
        member._event_log.cancel()
        await leader.log_add_peer(B)
        await leader.transfer_leadership(B)
        await member.log_rm_peer(A)
        await trio.sleep(5)

    assert [
        f"leader: {A} (this peer), term 2",
        f"{B} was added to the cluster, and becomes a voter if it catches up",
        f"{B} is a voter now",
        f"leader: {B}, term 3",
        f"{A} was removed from the cluster",
    ] == [each.message for each in caplog.records if each.levelno == logging.INFO]
