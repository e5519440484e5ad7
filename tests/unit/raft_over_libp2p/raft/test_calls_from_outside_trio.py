"""Calls from asyncio, other threads or other trio runs are refused, and change nothing."""

import asyncio
import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
import trio
import trio.testing

from raft_over_libp2p.core.membership_change import ChangeKind, MembershipChange
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.request_ids import RequestID
from raft_over_libp2p.types import Index
from tests.unit.raft_over_libp2p.raft.cluster import IDS, running

REQUEST = RequestID(bytes(16), Index(0))
T = 5.0
CALLS: dict[str, Callable[[Raft[bytes, int]], Any]] = {
    "add_nonvoter": lambda raft: raft.add_nonvoter(IDS[1], timeout_s=T),
    "add_voter": lambda raft: raft.add_voter(IDS[1], timeout_s=T),
    "apply": lambda raft: raft.apply(b"a", timeout_s=T),
    "apply_chosen": lambda raft: raft.apply_chosen(lambda _: [b"a"], timeout_s=T),
    "apply_many": lambda raft: raft.apply_many([b"a"], timeout_s=T),
    "apply_once": lambda raft: raft.apply_once(b"a", REQUEST, timeout_s=T),
    "barrier": lambda raft: raft.barrier(timeout_s=T),
    "change_membership": lambda raft: raft.change_membership(
        MembershipChange(ChangeKind.ADD_VOTER, IDS[1]), timeout_s=T
    ),
    "changed": lambda raft: raft.changed(),
    "check_new_member": lambda raft: raft.check_new_member(IDS[1]),
    "confirm_removal": lambda raft: raft.confirm_removal([IDS[1]]),
    "demote_voter": lambda raft: raft.demote_voter(IDS[0], timeout_s=T),
    "join": lambda raft: raft.join(IDS[1], timeout_s=T),
    "leadership_transfer": lambda raft: raft.leadership_transfer(timeout_s=T),
    "new_request_id": lambda raft: raft.new_request_id(timeout_s=T),
    "observed": lambda raft: raft.observed(),
    "open_snapshot": lambda raft: raft.open_snapshot(timeout_s=T),
    "outcome": lambda raft: raft.outcome(REQUEST, timeout_s=T),
    "propose": lambda raft: raft.propose(b"a"),
    "propose_if": lambda raft: raft.propose_if(b"a", b"", timeout_s=T, apply_s=1),
    "read": lambda raft: raft.read(list),
    "read_index": lambda raft: raft.read_index(timeout_s=T),
    "remove_server": lambda raft: raft.remove_server(IDS[0], timeout_s=T),
    "shutdown": lambda raft: raft.shutdown(),
    "snapshot": lambda raft: raft.snapshot(timeout_s=T),
    "verify_leader": lambda raft: raft.verify_leader(timeout_s=T),
    "wait_applied": lambda raft: raft.wait_applied(Index(1), timeout_s=T),
    "wait_for_leader": lambda raft: raft.wait_for_leader(timeout_s=T),
    "wait_for_sync": lambda raft: raft.wait_for_sync(timeout_s=T),
}


def test_every_asynchronous_method_of_raft_is_called_here() -> None:
    methods = [name for name, _ in inspect.getmembers(Raft, inspect.iscoroutinefunction)]

    assert list(CALLS) == [name for name in methods if not name.startswith("_")]


def under_asyncio(call: Callable[[], Any]) -> None:
    async def run() -> None:
        await call()

    asyncio.run(run())


def in_another_trio_run(call: Callable[[], Any]) -> None:
    trio.run(call)


@pytest.mark.slow
@pytest.mark.parametrize("elsewhere", [under_asyncio, in_another_trio_run])
async def test_calls_from_outside_the_servers_trio_run_are_refused_and_change_nothing(
    elsewhere: Callable[[Callable[[], Any]], None], autojump_clock: trio.testing.MockClock
) -> None:
    async with running(1) as cluster:
        raft = (await cluster.leader()).raft
        last = raft.last_index

        for call in CALLS.values():
            with pytest.raises(LocalProtocolError, match=r"AsyncioRaft.* or BlockingRaft"):
                await trio.to_thread.run_sync(elsewhere, partial(call, raft))

        assert (0, 0) == (raft._driver._proposals._count, raft._driver._proposals._bytes)
        await raft.barrier(timeout_s=5)
        assert last + 1 == raft.last_index


async def test_settings_are_not_reloaded_from_another_thread(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with running(1) as cluster:
        raft = (await cluster.leader()).raft

        with pytest.raises(LocalProtocolError, match="outside the trio run"):
            await trio.to_thread.run_sync(raft.reload_config, raft.reloadable_config())


async def test_another_thread_calls_through_the_token_of_the_servers_run(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with running(1) as cluster:
        leader = await cluster.leader()
        token = trio.lowlevel.current_trio_token()

        async def add() -> int:
            return await leader.raft.apply(b"a", timeout_s=5)

        async def from_asyncio() -> int:
            return await asyncio.to_thread(trio.from_thread.run, add, trio_token=token)

        assert 0 == await trio.to_thread.run_sync(asyncio.run, from_asyncio())
        assert [b"a"] == leader.fsm.applied
