"""``AsyncioRaft`` and ``BlockingRaft``, whose server runs in a thread."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
import trio

from raft_over_libp2p import (
    AsyncioRaft,
    BlockingRaft,
    Change,
    DataDirLocked,
    LocalProtocolError,
    OutcomeUnknown,
    ProposalRefused,
    RaftConfig,
)
from raft_over_libp2p.host import open_host
from raft_over_libp2p.replicated import Add, Counters
from raft_over_libp2p.threaded.mailbox import Mailbox

QUICK = RaftConfig(heartbeat_timeout_s=0.02, leader_lease_timeout_s=0.02, election_timeout_s=10)


def serve(kind, folder: Path, machine: Counters | None = None):
    return kind.serve(
        open_host(folder / "key"), folder / "raft", machine or Counters(), config=QUICK
    )


@pytest.mark.slow
def test_threads_propose_at_the_same_time_and_the_state_survives_a_restart(tmp_path: Path) -> None:
    with serve(BlockingRaft, tmp_path) as raft, ThreadPoolExecutor(8) as pool:
        assert list(range(1, 51)) == sorted(pool.map(raft.propose, [Add("n")] * 50))
        raft.snapshot()

    with serve(BlockingRaft, tmp_path, counters := Counters()) as raft:
        assert 50 == raft.read(lambda: counters.counts["n"])


def test_error_at_the_start_is_raised_in_the_calling_thread(tmp_path: Path) -> None:
    with serve(BlockingRaft, tmp_path), pytest.raises(DataDirLocked), serve(BlockingRaft, tmp_path):
        pytest.fail("the block began")


def test_after_the_block_calls_are_refused_and_subscriptions_end(tmp_path: Path) -> None:
    with serve(BlockingRaft, tmp_path) as raft:
        changes = raft.changes(int)
        next(changes)

    assert [] == list(changes)
    with pytest.raises(ProposalRefused, match="shut down"):
        raft.propose(Add("n"))


class Failing(Counters):
    def apply(self, op: Add, now_s: float) -> int:
        raise KeyError(op.name)


@pytest.mark.slow
def test_failure_of_the_server_reaches_callers_and_the_end_of_the_block(tmp_path: Path) -> None:
    errors = []

    def use() -> None:
        with serve(BlockingRaft, tmp_path, Failing()) as raft:
            for expected in (OutcomeUnknown, ProposalRefused):
                with pytest.raises(expected, match="KeyError") as caught:
                    raft.propose(Add("n"))
                errors.append(caught.type)

    with pytest.raises(LocalProtocolError, match="KeyError"):
        use()

    assert [OutcomeUnknown, ProposalRefused] == errors


def test_view_that_calls_its_own_server_gets_an_error_instead_of_a_deadlock(tmp_path: Path) -> None:
    with (
        serve(BlockingRaft, tmp_path) as raft,
        pytest.raises(LocalProtocolError, match="own server"),
    ):
        raft.read(raft.status)


def test_asyncio_subscription_loses_no_change_after_a_timeout(tmp_path: Path) -> None:
    async def main() -> None:
        async with serve(AsyncioRaft, tmp_path, counters := Counters()) as raft:
            changes = raft.changes(lambda: dict(counters.counts))
            await anext(changes)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(changes), 0.01)

            assert 1 == await raft.propose(Add("n"))
            assert Change({"n": 1}, (Add("n"),), (1,)) == await anext(changes)

    asyncio.run(main())


@pytest.mark.slow
def test_subscriptions_of_both_forms_start_from_the_state_before_a_restart(tmp_path: Path) -> None:
    late_leader = replace(QUICK, heartbeat_timeout_s=0.2)

    def restarted(kind, counters: Counters):
        return kind.serve(
            open_host(tmp_path / "key"), tmp_path / "raft", counters, config=late_leader
        )

    async def first_in_asyncio() -> Change:
        async with restarted(AsyncioRaft, counters := Counters()) as raft:
            return await anext(raft.changes(lambda: dict(counters.counts)))

    with serve(BlockingRaft, tmp_path) as raft:
        raft.propose(Add("n"))
    with restarted(BlockingRaft, counters := Counters()) as raft:
        assert Change({"n": 1}, None) == next(raft.changes(lambda: dict(counters.counts)))
    assert Change({"n": 1}, None) == asyncio.run(first_in_asyncio())


def test_cancelling_an_asyncio_call_cancels_it_in_the_servers_thread(tmp_path: Path) -> None:
    began, ended = threading.Event(), threading.Event()

    async def wait(_raft: object) -> None:
        began.set()
        try:
            await trio.sleep_forever()
        finally:
            ended.set()

    async def main() -> None:
        async with serve(AsyncioRaft, tmp_path) as raft:
            call = asyncio.create_task(raft.run(wait))
            await asyncio.to_thread(began.wait)

            call.cancel()

            assert await asyncio.to_thread(ended.wait, 30)

    asyncio.run(main())


def test_asyncio_and_threads_have_the_same_methods() -> None:
    assert dir(AsyncioRaft) == dir(BlockingRaft)


@pytest.mark.parametrize("method", [BlockingRaft.join, BlockingRaft.remove_server])
def test_change_of_a_member_without_a_peer_id_is_refused(tmp_path: Path, method) -> None:
    with serve(BlockingRaft, tmp_path) as raft:
        raft.wait_for_leader()

        with pytest.raises(LocalProtocolError, match="without an address"):
            method(raft, f"/ip4/127.0.0.1/tcp/1/p2p/{raft.server_id}")


def test_mailbox_works_after_ctrl_c_interrupted_its_wake_up() -> None:
    schedule, ran = Mock(side_effect=[KeyboardInterrupt, None]), []
    mailbox = Mailbox(schedule)
    with pytest.raises(KeyboardInterrupt):
        mailbox.post(ran.append, 1)

    mailbox.post(ran.append, 2)
    mailbox.post(ran.append, 3)
    schedule.call_args.args[0]()

    assert (2, [1, 2, 3]) == (schedule.call_count, ran)


def test_ctrl_c_cancels_a_blocking_call_in_the_servers_thread(tmp_path: Path) -> None:
    ended = threading.Event()

    async def wait(_raft: object) -> None:
        try:
            await trio.sleep_forever()
        finally:
            ended.set()

    with (
        serve(BlockingRaft, tmp_path) as raft,
        patch("raft_over_libp2p.threaded.server_thread.SimpleQueue") as queue,
    ):
        queue().get.side_effect = KeyboardInterrupt
        with pytest.raises(KeyboardInterrupt):
            raft.run(wait)

        assert ended.wait(10)


def test_cancelling_asyncio_serve_cancels_a_start_that_hangs(tmp_path: Path) -> None:
    slept = []

    @asynccontextmanager
    async def slow_host():
        slept.append(await trio.sleep(10))
        yield

    async def main() -> None:
        async with asyncio.timeout(0), AsyncioRaft.serve(slow_host(), tmp_path, Counters()):
            pytest.fail("the block began")

    with pytest.raises(TimeoutError):
        asyncio.run(main())

    assert [] == slept
