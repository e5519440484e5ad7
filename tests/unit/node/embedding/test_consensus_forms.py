"""One suite for ``Consensus``, ``AsyncioConsensus`` and ``BlockingConsensus``, on real sockets."""

import asyncio
import inspect
import os
import threading
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial, wraps
from pathlib import Path

import anyio
import pytest
import trio

import node
from node import (
    AsyncioConsensus,
    BlockingConsensus,
    Consensus,
    ConsensusConfig,
    RpcClient,
    open_host,
)
from pinstate import LogOpType, Pin, PinState
from raft_over_libp2p import (
    BlockingRaft,
    DurabilityLost,
    LocalProtocolError,
    NoLeader,
    NoState,
    NotAMember,
    NotLeader,
    ProposalRefused,
    Raft,
    RaftConfig,
    StorageError,
)
from raft_over_libp2p.replicated import Counters
from tests.support.node.embedded_peers import ANY_PORT, cid
from tests.support.waiting import PATIENCE_S

AT_ONCE = {"state", "peers", "leader", "is_trusted", "changes"}
CONFIG = ConsensusConfig(
    raft=RaftConfig(heartbeat_timeout_s=2, election_timeout_s=2, leader_lease_timeout_s=2)
)


def pin(name: str) -> Pin:
    return Pin.of(cid(name), name=name)


def names(state: PinState) -> set[str]:
    return {each.name for each in state}


async def result_of(value: object) -> object:
    return await value if inspect.isawaitable(value) else value


class Member:
    """Any form, with the calls of the form for asyncio."""

    def __init__(self, member: object) -> None:
        self.inner = member

    def __getattr__(self, name: str) -> object:
        found = getattr(self.inner, name)
        if name in AT_ONCE or not callable(found):
            return found
        return lambda *args, **kwargs: result_of(found(*args, **kwargs))

    async def run(self, call: Callable[[Consensus], object]) -> object:
        is_trio = isinstance(self.inner, Consensus)
        return await result_of(call(self.inner) if is_trio else self.inner.run(call))

    async def address(self) -> str:
        return str(await self.run(lambda member: member.host.get_addrs()[0]))


async def next_of(changes: object) -> object:
    return await anext(changes, None) if hasattr(changes, "__anext__") else next(changes, None)


@asynccontextmanager
async def opened(form: type, folder: Path, name: str, founders: list | None, *state):
    host = open_host(folder / f"{name}.key", ANY_PORT, secret="5e" * 32)
    opening = form.open(founders, host, folder / name, *state, config=CONFIG)
    async with AsyncExitStack() as stack:
        if form is BlockingConsensus:
            yield Member(stack.enter_context(opening))
        else:
            yield Member(await stack.enter_async_context(opening))


def on_forms(*forms: type) -> Callable:
    """Run a test in the event loop of each form. Its first argument opens a member by its name."""

    def decorate(test: Callable) -> Callable:
        @pytest.mark.slow
        @pytest.mark.parametrize("form", forms)
        @wraps(test, assigned=("__name__",))
        def run(form: type, tmp_path: Path) -> None:
            backend = "trio" if form is Consensus else "asyncio"
            anyio.run(test, partial(opened, form, tmp_path), backend=backend)

        del run.__wrapped__  # pytest would take the test's argument for a fixture.
        return run

    return decorate


on_all_forms = on_forms(Consensus, AsyncioConsensus, BlockingConsensus)
in_a_thread = on_forms(AsyncioConsensus, BlockingConsensus)


@asynccontextmanager
async def pair(open_member):
    async with open_member("a", []) as leader, open_member("b", None) as follower:
        await leader.log_add_peer(await follower.address(), timeout_s=PATIENCE_S)
        await follower.ready(timeout_s=PATIENCE_S)
        yield leader, follower


@pytest.mark.parametrize("form", [AsyncioConsensus, BlockingConsensus])
def test_form_has_each_call_of_consensus_with_its_arguments(form: type) -> None:
    calls = {
        name: call
        for name, call in inspect.getmembers(Consensus, callable)
        if not name.startswith("_") and ":meta private:" not in call.__doc__
    }
    only_in_run = {"open_on", "open_snapshot", "set_relay_report"}

    assert only_in_run == {name for name in calls if not hasattr(form, name)}
    for name in calls.keys() - only_in_run:
        ours = getattr(form, name)
        assert inspect.signature(calls[name]).parameters == inspect.signature(ours).parameters
        is_async = form is AsyncioConsensus and name not in {"open", *AT_ONCE}
        assert is_async == asyncio_coroutine(ours), name


def test_warning_about_a_forgotten_await_names_the_call() -> None:
    with pytest.warns(RuntimeWarning, match="'log_pin' was never awaited"):
        AsyncioConsensus.log_pin(None, pin("a"))


def asyncio_coroutine(call: Callable) -> bool:
    return bool(call.__code__.co_flags & inspect.CO_COROUTINE)


@on_all_forms
async def test_pins_are_committed_read_followed_and_rolled_back(open_member) -> None:
    async with pair(open_member) as (leader, follower):
        changes = follower.changes()
        assert (await next_of(changes)).ops is None
        await follower.log_pin(pin("kept"))
        change = await next_of(changes)
        assert [(LogOpType.PIN, pin("kept"))] == [(op.type, op.subject) for op in change.ops]
        earlier = await leader.linearizable_state()

        await leader.log_unpin(pin("kept"))
        assert [True, False] == await follower.log_if_unchanged(
            [(None, pin("later")), (pin("kept"), None)]
        )
        assert {"later"} == names(follower.state())
        with pytest.raises(NotLeader) as raised:
            await follower.rollback(earlier)
        await leader.rollback(earlier)
        await follower.wait_for_sync()

        assert ({"kept"}, str(leader.peer_id)) == (names(follower.state()), raised.value.leader)
        await follower.shutdown()
        while (change := await next_of(changes)) is not None:
            assert {"kept"} == names(change.state)


@on_all_forms
async def test_members_are_added_changed_and_removed(open_member) -> None:
    async with pair(open_member) as (leader, follower), open_member("c", None) as third:
        for wrong in (RpcClient, RpcClient("host")):
            await follower.set_client(wrong)
            with pytest.raises(TypeError, match="but got"):
                await follower.log_rm_peer(third.peer_id)
        await follower.set_client(RpcClient(await follower.run(lambda member: member.host)))
        await follower.add_non_voter(await third.address())
        await follower.promote_peer(third.peer_id)
        await follower.demote_peer(third.peer_id)
        await follower.rm_peer(third.peer_id)
        await follower.add_peer(third.peer_id)
        await third.wait_for_sync()
        assert sorted(each.peer_id for each in (leader, follower, third)) == leader.peers()
        assert leader.is_trusted(third.peer_id)

        assert follower.peer_id == await leader.transfer_leadership(follower.peer_id)
        await follower.log_rm_peer(third.peer_id)
        with anyio.fail_after(PATIENCE_S):
            while third.peer_id in third.peers():  # noqa: ASYNC110 - no event tells in all forms
                await anyio.sleep(0.01)

        assert follower.peer_id == follower.leader()
        assert 2 == len((await follower.status()).core.configuration.voters)
        assert (await follower.metrics()) is not None
        with pytest.raises(NotAMember):
            await third.ready()


@on_all_forms
async def test_errors_are_those_of_the_manual(open_member) -> None:
    async with open_member("waiting", None) as member:
        for error, call in (
            (NoLeader, lambda: member.ready(timeout_s=0.05)),
            (NoLeader, lambda: member.log_pin(pin("a"), timeout_s=0.05)),
            (NoLeader, member.leader),
            (NoState, member.state),
            (TypeError, lambda: member.log_pin(cid("a"))),
            (ValueError, lambda: member.log_add_peer("/ip4/127.0.0.1/tcp/1")),
        ):
            with pytest.raises(error):
                await result_of(call())
        with pytest.raises(StorageError):
            async with open_member("waiting", None):
                pass

    await member.shutdown()
    for call in (member.ready, member.state, member.peers, lambda: member.log_pin(pin("a"))):
        with pytest.raises(ProposalRefused, match="shut down"):
            await result_of(call())


@on_all_forms
async def test_write_without_a_majority_is_unknown_in_both_packages(open_member) -> None:
    async with pair(open_member) as (leader, follower):
        await follower.shutdown()

        with pytest.raises(node.OutcomeUnknown):
            await leader.log_pin(pin("a"), timeout_s=0.5)


@on_all_forms
async def test_first_pinset_and_later_pins_survive_a_restart(open_member) -> None:
    async with open_member("a", [], PinState([pin("first")])) as member:
        await member.log_pin(pin("later"))
    async with open_member("a", []) as member:
        await member.ready()

        assert {"first", "later"} == names(member.state())


@on_all_forms
async def test_exit_and_interrupt_leave_the_block_as_they_are(open_member) -> None:
    for kind in (SystemExit, KeyboardInterrupt):
        with pytest.raises(kind):
            async with open_member("a", []):
                raise kind


@on_all_forms
async def test_interrupt_in_the_server_s_task_or_in_run_is_no_group(open_member) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt  # trio raises Ctrl-C in the task that happens to run.

    async def use() -> None:
        async with open_member("a", []) as member:
            await member.ready()
            if isinstance(member.inner, Consensus):
                member.raft._driver.disk_writer.submit = interrupt
                await member.log_pin(pin("a"))
            await member.run(interrupt)

    with pytest.raises(KeyboardInterrupt):
        await use()


@in_a_thread
async def test_blocked_program_causes_no_election(open_member) -> None:
    async with pair(open_member) as (leader, follower):
        before = [(await each.status()).core for each in (leader, follower)]

        time.sleep(5)  # noqa: ASYNC251 - longer than any election timeout

        after = [(await each.status()).core for each in (leader, follower)]
    assert [(core.leader, core.term) for core in before] == [(c.leader, c.term) for c in after]


@in_a_thread
async def test_failed_member_refuses_calls_with_the_cause(open_member) -> None:
    def break_disk(member: Consensus) -> None:
        def fail(*_: object) -> None:
            raise DurabilityLost("the disk is broken")

        member.raft._driver.folder.log.write = fail

    async def use() -> None:
        async with open_member("a", []) as member:
            changes = member.changes()
            await member.ready()
            await member.run(break_disk)
            with pytest.raises(node.OutcomeUnknown):
                await member.log_pin(pin("a"))
            while await next_of(changes):
                pass
            member._thread._thread.join(PATIENCE_S)
            for call in (member.state, member.ready):
                with pytest.raises(ProposalRefused, match="the disk is broken"):
                    await result_of(call())

    with pytest.raises(DurabilityLost):
        await use()


@in_a_thread
async def test_trio_object_is_used_only_in_run(open_member) -> None:
    async with open_member("a", []) as member:
        inner, thread = await member.run(lambda it: (it, threading.current_thread()))

        assert (await member.address(),) == member.addresses
        assert thread is not threading.current_thread()
        with pytest.raises(LocalProtocolError, match="AsyncioConsensus or BlockingConsensus"):
            await inner.log_pin(pin("a"))


@pytest.mark.slow
def test_forked_child_gets_no_outdated_pinset(tmp_path: Path, monkeypatch) -> None:
    with (
        BlockingConsensus.open([], open_host(tmp_path / "key"), tmp_path / "raft") as member,
        monkeypatch.context() as in_child,
    ):
        in_child.setattr(os, "getpid", lambda: -1)
        for call in (member.state, member.ready):
            with pytest.raises(LocalProtocolError, match="forked child"):
                call()


@pytest.mark.slow
async def test_running_host_is_refused_because_it_belongs_to_another_loop(tmp_path: Path) -> None:
    async with open_host(tmp_path / "key") as host:
        with (
            pytest.raises(TypeError, match="do not enter it"),
            BlockingConsensus.open([], host=host, data_folder=tmp_path / "raft"),
        ):
            pass
        with (
            pytest.raises(TypeError, match="do not enter it"),
            BlockingRaft.serve(host, tmp_path / "raft", Counters()),
        ):
            pass
        with pytest.raises(RuntimeError, match="needs asyncio"):
            async with AsyncioConsensus.open([], open_host(tmp_path / "key"), tmp_path / "raft"):
                pass

    assert not await trio.Path(tmp_path / "raft").exists()


@pytest.mark.parametrize(
    ("opening", "advice"),
    [
        (lambda host, folder: Consensus.open([], host, folder), "use AsyncioConsensus"),
        (lambda host, _folder: host, "pass it as the host to AsyncioConsensus.open"),
        (lambda host, folder: Raft.serve(host, folder, Counters()), "use AsyncioRaft.serve"),
    ],
)
def test_trio_form_under_asyncio_names_the_right_class(
    opening, advice: str, tmp_path: Path
) -> None:
    async def main() -> None:
        async with opening(open_host(tmp_path / "key"), tmp_path / "raft"):
            pass

    with pytest.raises(RuntimeError, match=advice):
        asyncio.run(main())
    assert [] == list(tmp_path.iterdir())
