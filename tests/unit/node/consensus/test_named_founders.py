"""Without a secret no stranger leads, and other founders cannot be named for a cluster of one."""

from contextlib import suppress
from pathlib import Path

import pytest
import trio

from keys import Identity
from node import Consensus, open_host
from raft_over_libp2p import LocalProtocolError, RaftConfig, RaftError
from raft_over_libp2p.storage.cluster_store import MemberFile
from tests.support.node.world import FIVE_PEERS, a_world, pin

A, B, C, D, _ = FIVE_PEERS
OPEN = {"has_secret": False}
OF_A_DAEMON = MemberFile("/peer/raft.member", program_checks_peers=True)
WITH_OWN_ADVICE = MemberFile("/peer/raft.member", fork_advice="Ask the administrator.")


def trusting(*peers: object) -> dict[str, object]:
    return OPEN | {"raft": RaftConfig(trusted_peers=peers)}


async def is_taken(peer: Consensus, by: Consensus) -> bool:
    """Have the leader of another cluster try to add ``peer``. Return whether ``peer`` has joined it."""
    await by.log_pin(pin("foreign"))
    with suppress(RaftError):
        await by.raft.join(str(peer.peer_id), timeout_s=20)
    return by.peer_id in peer.peers()


@pytest.mark.parametrize("config", [None, RaftConfig(trusted_peers=())])
async def test_peer_cannot_wait_for_anybody_to_add_it(autojump_clock, config) -> None:
    async with a_world([A]) as world:
        with pytest.raises(ValueError, match=r"Give all hosts a secret, or .*trusted_peers"):
            async with world.peer(A, None, raft=config or RaftConfig(), **OPEN):
                pytest.fail("the block began")


async def test_host_without_a_secret_turns_the_guard_on(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="has no secret"):
        async with Consensus.open(None, open_host(Identity.generate()), tmp_path / "raft"):
            pytest.fail("the block began")


async def test_only_a_trusted_peer_adds_a_joiner_which_then_restarts_without_the_list(
    autojump_clock,
) -> None:
    async with a_world(FIVE_PEERS) as world, world.peer(A, []) as own, world.peer(D, []) as other:
        async with world.peer(B, None, **trusting(A)) as joiner:
            assert [False, True] == [await is_taken(joiner, by) for by in (other, own)]
        async with world.peer(B, None, **OPEN) as member:
            await member.log_pin(pin("a"))


@pytest.mark.parametrize("has_secret", [False, True])
async def test_member_without_a_leader_follows_a_stranger_only_behind_a_secret(
    autojump_clock, *, has_secret: bool
) -> None:
    async with a_world(FIVE_PEERS) as world:
        world.network.speak_only_go(str(D))  # So no cluster ID shows that it is foreign.
        for _ in range(4):  # Its term and its log must be ahead.
            async with world.peer(D, []) as other:
                await other.log_pin(pin("foreign"))
        async with world.peer(A, [A, B]) as first, world.peer(B, [A, B]):
            await first.ready()
        async with (
            world.peer(A, [A, B], has_secret=has_secret) as alone,
            world.peer(D, []) as other,
        ):
            await trio.sleep(10)

            assert has_secret == await is_taken(alone, other)


@pytest.mark.parametrize(
    ("founders", "knobs", "follows"),
    [([A, B, C], OPEN, False), ([A, B, C, D], OPEN, True), (None, trusting(D), True)],
    ids=["old list", "current members", "trusted_peers"],
)
async def test_member_that_missed_a_join_follows_the_new_member_once_it_is_named(
    autojump_clock, caplog, founders, knobs, *, follows: bool
) -> None:
    async with (
        a_world(FIVE_PEERS) as world,
        world.peer(A, [A, B, C]) as first,
        world.peer(B, [A, B, C]),
        world.peer(D, None),
    ):
        async with world.peer(C, [A, B, C]) as third:
            await third.ready()
        await first.log_add_peer(D)
        await world.leader.transfer_leadership(D)
        async with world.peer(C, founders, **knobs) as late:
            await trio.sleep(20)

            assert follows == (D in late.peers())
    assert follows != ("add it to trusted_peers" in caplog.text)


async def test_removed_founder_may_not_write(autojump_clock) -> None:
    async with a_world([A, B]) as world, world.peer(A, [A, B], **OPEN) as kept:
        async with world.peer(B, [A, B], **OPEN) as removed:
            await kept.log_rm_peer(B)
            await trio.sleep(5)
            with pytest.raises(RaftError):
                await removed.log_pin(pin("a"))

        assert not kept.is_trusted(B)


@pytest.mark.parametrize(("knobs", "follows"), [(OPEN, True), (trusting(C), False)])
async def test_joining_daemon_follows_the_members_that_it_was_told_unless_it_has_a_list(
    autojump_clock, knobs, *, follows: bool
) -> None:
    async with (
        a_world(FIVE_PEERS) as world,
        world.peer(A, []) as own,
        world.peer(D, []) as other,
        world.peer(B, None, member_file=OF_A_DAEMON, **knobs) as joiner,
    ):
        await joiner.raft.confirm_removal([str(A)])

        assert [False, follows] == [await is_taken(joiner, by) for by in (other, own)]


@pytest.mark.parametrize("founders", [[A, B], [B]])
async def test_cluster_of_one_refuses_other_founders_and_keeps_its_pins(
    autojump_clock, founders
) -> None:
    async with a_world([A]) as world:
        async with world.peer(A, []) as alone:
            await alone.log_pin(pin("a"))

        with pytest.raises(LocalProtocolError, match=rf"cluster of one.*{B}.*log_add_peer"):
            async with world.peer(A, founders, member_file=WITH_OWN_ADVICE):
                pytest.fail("the block began")

        for same in ([], [A], None):
            async with world.peer(A, same) as alone:
                assert pin("a").cid in alone.state()


async def test_last_member_restarts_with_its_old_founders(autojump_clock) -> None:
    async with a_world([A, B]) as world:
        async with world.peer(A, [A, B]) as kept, world.peer(B, [A, B]):
            await kept.log_rm_peer(B)
            await trio.sleep(5)

        async with world.peer(A, [A, B]) as kept:
            await kept.log_pin(pin("a"))
