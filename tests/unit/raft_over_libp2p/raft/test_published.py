"""What callers and observers see of a server's role, leader and members."""

from collections.abc import Awaitable, Callable

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raft_over_libp2p.core.ready import ConfigurationChanged, LeaderChanged, Role, RoleChanged
from raft_over_libp2p.raft.observers import PeerChanged
from raft_over_libp2p.raft.published import PublishedState
from raft_over_libp2p.types import Configuration, Index, ServerID, Term
from tests.unit.raft_over_libp2p.raft.cluster import running

A, B = ServerID("a"), ServerID("b")
BOTH, ONLY_A = Configuration.of_voters(A, B), Configuration.of_voters(A)


def follower() -> PublishedState:
    published = PublishedState()
    published.restart(Term(1), BOTH)
    return published


def removal_of_b(*, committed: bool) -> ConfigurationChanged:
    return ConfigurationChanged(configuration=ONLY_A, index=Index(2), committed=committed)


async def woken_by(published: PublishedState, action: Callable[[], None]) -> set[str]:
    """Return the names of the waits that ``action`` ends."""
    woken = set()

    async def wait(method: Callable[[], Awaitable[None]]) -> None:
        await method()
        woken.add(method.__name__)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait, published.changed)
        nursery.start_soon(wait, published.observed)
        await wait_all_tasks_blocked()
        assert not woken
        action()
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    return woken


def test_removed_server_stays_a_member_until_its_removal_is_committed() -> None:
    published = follower()

    published.publish(removal_of_b(committed=False))
    assert (ONLY_A, {A, B}) == (published.latest_configuration, published.members)

    published.publish(removal_of_b(committed=True))
    assert {A} == published.members


def test_observer_gets_the_peers_and_then_the_configuration_after_the_state_shows_it() -> None:
    published, seen = follower(), []

    with published.observe(lambda event: seen.append((event, published.members))):
        published.publish(removal := removal_of_b(committed=True))
    published.publish(LeaderChanged(A, Term(1)))

    assert [(PeerChanged(BOTH.servers[1], removed=True), {A}), (removal, {A})] == seen


def test_new_leader_removes_the_obstacle() -> None:
    published = follower()
    published.obstacle = "b claims to lead"

    published.publish(LeaderChanged(A, Term(1)))

    assert (A, "") == (published.leader, published.obstacle)


async def test_applied_entries_do_not_wake_those_who_wait_for_an_observation() -> None:
    published = follower()

    assert {"changed"} == await woken_by(published, published.announce_change)
    assert {"observed"} == await woken_by(
        published, lambda: published.publish(LeaderChanged(A, Term(1)))
    )


@pytest.mark.parametrize("action", [lambda p: p.restart(Term(2), BOTH), lambda p: p.end("stop")])
async def test_new_core_and_end_wake_all_and_show_a_follower_without_a_leader(action) -> None:
    published = follower()
    published.publish(RoleChanged(Role.LEADER, Term(2)))
    published.publish(LeaderChanged(A, Term(2)))

    assert {"changed", "observed"} == await woken_by(published, lambda: action(published))
    assert RoleChanged(Role.FOLLOWER, Term(2)) == published.role_changed
    assert LeaderChanged(None, Term(2)) == published.leader_changed


async def test_waits_and_observers_end_at_once_after_the_end(autojump_clock) -> None:
    published = follower()
    with published.observe(bool) as early, trio.fail_after(1):
        published.end("stop")
        published.announce_change()
        published.restart(Term(1), BOTH)

        await published.changed()
        await published.observed()
        with published.observe(bool) as late:
            assert [] == [event for observer in (early, late) async for event in observer]


async def test_server_has_a_link_to_a_peer_only_while_that_is_a_member(autojump_clock) -> None:
    async with running(1) as cluster:
        raft = (await cluster.leader()).raft
        await raft.barrier()

        await raft.add_nonvoter(B)
        assert [B] == list(raft.status().links)

        await raft.remove_server(B)
        assert [] == list(raft.status().links)
