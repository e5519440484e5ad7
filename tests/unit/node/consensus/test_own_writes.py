"""What a caller learns of its write: a lagging peer shows it, and any handler gets an unknown outcome."""

from __future__ import annotations

import math

import pytest
import trio

import node
import raft_over_libp2p
from pinstate import LogOp, PinState
from tests.support.node.world import pin, three_peers

A, B = pin("a"), pin("b")


def lag(peer, for_s: float) -> None:
    """Let ``peer`` store entries, but apply none."""
    until = trio.current_time() + for_s
    peer.raft._driver._has_room = lambda: trio.current_time() >= until


@pytest.mark.slow
@pytest.mark.parametrize("pins", [[A], [A, B]], ids=["one", "several"])
@pytest.mark.parametrize("lag_s", [3, 15])
async def test_conditional_write_returns_when_this_peer_shows_it(
    autojump_clock, pins, lag_s
) -> None:
    async with three_peers() as world:
        follower = world.followers[0]
        lag(follower, lag_s)

        assert all(await follower.log_if_unchanged([(None, p) for p in pins], timeout_s=20))
        assert PinState(pins) == follower.state()


@pytest.mark.parametrize("pins", [[A], [A, B]], ids=["one", "several"])
async def test_committed_write_is_done_at_its_deadline(autojump_clock, pins) -> None:
    async with three_peers() as world:
        follower, began = world.followers[0], trio.current_time()
        lag(follower, math.inf)

        assert all(await follower.log_if_unchanged([(None, p) for p in pins], timeout_s=1))
        assert pytest.approx(1) == trio.current_time() - began


async def test_wait_ends_when_the_disk_becomes_full(autojump_clock) -> None:
    async with three_peers() as world:
        follower, began = world.followers[0], trio.current_time()
        disk = world.disks[follower.peer_id]
        disk.full_writes = range(disk.writes, disk.writes + 10**6)

        assert all(await follower.log_if_unchanged([(None, A), (None, B)], timeout_s=20))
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
