"""What a caller learns of its write: a lagging peer shows it, and any handler gets an unknown outcome."""

import math

import pytest
import trio

import node
import raft_over_libp2p
from node.consensus.interface import pinset_of
from pinstate import LogOp
from tests.support.node.world import pin, three_peers

A = pin("a")


def lag(peer, for_s: float) -> None:
    """Let ``peer`` store entries, but apply none."""
    until = trio.current_time() + for_s
    peer.raft._driver._has_room = lambda: trio.current_time() >= until


@pytest.mark.parametrize(
    ("lag_s", "waits_s", "is_shown"), [(0.1, 0.1, True), (3, 3, True), (math.inf, 4, False)]
)
async def test_wait_ends_when_this_peer_shows_the_write_or_at_the_deadline(
    autojump_clock, lag_s, waits_s, is_shown
) -> None:
    async with three_peers() as world:
        follower, began = world.followers[0], trio.current_time()
        lag(follower, lag_s)
        await world.leader.log_pin(A)

        await follower.until_applied(LogOp.pin(A), began + 4)

        assert pytest.approx(waits_s, abs=0.06) == trio.current_time() - began
        assert is_shown == (A in pinset_of(follower))


async def test_wait_ends_when_the_disk_becomes_full(autojump_clock) -> None:
    async with three_peers() as world:
        follower, began = world.followers[0], trio.current_time()
        disk = world.disks[follower.peer_id]
        disk.full_writes = range(disk.writes, disk.writes + 10**6)

        await world.leader.log_pin(A)
        await follower.until_applied(LogOp.pin(A), began + 20)

        assert (True, True) == (follower.raft.is_disk_full, trio.current_time() - began < 1)


async def test_wait_for_a_pin_that_a_later_write_removed_ends_with_a_sync(autojump_clock) -> None:
    async with three_peers() as world:
        follower, began = world.followers[0], trio.current_time()
        await world.leader.log_pin(A)
        await world.leader.log_unpin(A)
        lag(follower, 0.1)

        await follower.until_applied(LogOp.pin(A), began + 20)

        assert trio.current_time() - began < 1


@pytest.mark.parametrize("caught", [node.OutcomeUnknown, raft_over_libp2p.OutcomeUnknown])
@pytest.mark.parametrize(
    "call",
    [
        lambda peer: peer.log_pin(A, timeout_s=0.2),
        lambda peer: peer.log_unpin(A, timeout_s=0.2),
        lambda peer: peer.log_if_unchanged([(None, A)], timeout_s=0.2),
        lambda peer: peer.transfer_leadership(timeout_s=0.2),
    ],
    ids=["pin", "unpin", "conditional", "transfer"],
)
async def test_either_class_catches_an_unknown_outcome(autojump_clock, call, caught) -> None:
    async with three_peers() as world:
        leader = world.leader
        world.cut_off(leader.peer_id)

        with pytest.raises(caught):
            await call(leader)


def test_each_call_that_changes_something_converts_its_unknown_outcome() -> None:
    delegates = {"add_peer"}
    changing = [
        method
        for name, method in vars(node.Consensus).items()
        if name.startswith(("log_", "add_", "rm_", "promote", "demote", "transfer", "rollback"))
        and name not in delegates
    ]

    assert len(changing) > 10
    assert [] == [method.__name__ for method in changing if not hasattr(method, "__wrapped__")]
