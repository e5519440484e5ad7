"""A write that hangs does not stop the event loop, and the server does not end before the write."""

import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from unittest.mock import patch

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raft_over_libp2p import DiskFull, OutcomeUnknown, RaftConfig, limits
from raft_over_libp2p.core.events import RequestReceived
from raft_over_libp2p.core.messages import AppendEntriesRequest, ErrorResponse
from raft_over_libp2p.core.ready import Reply
from raft_over_libp2p.storage.log_store import SegmentedLog
from raft_over_libp2p.storage.snapshot_store import (
    FileSnapshotReader,
    FileSnapshotSink,
    FileSnapshotStore,
)
from raft_over_libp2p.types import CallID, Term
from tests.unit.raft_over_libp2p.raft.cluster import IDS, Cluster, Node, wait_until_equal
from tests.unit.raft_over_libp2p.raft.steps import record, send_snapshot


@contextmanager
def stalled(owner: type, method: str) -> Iterator[trio.Event]:
    """Make ``method`` hang until the block ends. The event is set when it is called."""
    begun, resumed, gave_up = trio.Event(), threading.Event(), threading.Event()
    token = trio.lowlevel.current_trio_token()
    original: Callable[..., object] = getattr(owner, method)

    def hang(*args: object) -> object:
        token.run_sync_soon(begun.set)
        if not resumed.wait(5):
            gave_up.set()
        return original(*args)

    with patch.object(owner, method, hang):
        try:
            yield begun
        finally:
            resumed.set()
    assert not gave_up.is_set(), "the block waited for the disk"


@asynccontextmanager
async def first_of(size: int) -> AsyncIterator[tuple[Cluster, Node]]:
    """Run one of ``size`` voters, with threads for its disk. A sole voter leads."""
    cluster = Cluster(size)
    config = RaftConfig(heartbeat_timeout_s=0.05, leader_lease_timeout_s=0.05)
    node = cluster.nodes[IDS[0]]
    async with node.open(cluster.network, config, sync_inline=False) as raft:
        if size == 1:
            await raft.propose(b"first")
        yield cluster, node


async def test_shutdown_waits_for_a_hung_log_write_and_can_be_cancelled() -> None:
    outcomes: list[object] = []
    async with first_of(1) as (_, node), trio.open_nursery() as nursery:
        with stalled(SegmentedLog, "write") as begun:
            nursery.start_soon(record, outcomes, partial(node.raft.apply, b"a"))
            await begun.wait()
            with trio.move_on_after(0.02) as shutdown:
                await node.raft.shutdown()

    assert ([OutcomeUnknown], True) == (outcomes, shutdown.cancelled_caught)


async def test_cancelled_server_keeps_its_folder_until_a_hung_write_ends() -> None:
    scope, closed = trio.CancelScope(), trio.Event()

    async def serve(task_status: trio.TaskStatus[Node]) -> None:
        with scope:
            async with first_of(1) as (_, node):
                task_status.started(node)
                await trio.sleep_forever()
        closed.set()

    async with trio.open_nursery() as nursery:
        node = await nursery.start(serve)
        with stalled(SegmentedLog, "write") as begun:
            nursery.start_soon(record, [], partial(node.raft.apply, b"a"))
            await begun.wait()
            scope.cancel()
            await wait_all_tasks_blocked()

            assert not closed.is_set()


@pytest.mark.parametrize(
    ("owner", "method"), [(SegmentedLog, "write"), (FileSnapshotStore, "newest_restorable")]
)
async def test_event_loop_runs_while_a_new_core_waits_for_the_disk(
    owner: type, method: str
) -> None:
    async with first_of(1) as (_, node), trio.open_nursery() as nursery:
        with stalled(owner, method) as begun:
            nursery.start_soon(record, [], partial(node.raft.apply, b"a"))
            if method == "write":
                await begun.wait()
            node.raft._driver.recovery.note_error(DiskFull("no space"))
            await begun.wait()
            await wait_all_tasks_blocked()

            assert not node.raft.is_leader


@pytest.mark.parametrize(
    ("owner", "method"),
    [(FileSnapshotStore, "create"), (FileSnapshotSink, "write"), (FileSnapshotSink, "finish")],
)
async def test_snapshot_is_installed_after_the_disk_resumes(owner: type, method: str) -> None:
    async with first_of(2) as (cluster, node):
        with stalled(owner, method) as begun:
            send_snapshot(node, IDS[1], cluster)
            await begun.wait()

            assert ([], 0) == (node.fsm.applied, node.raft.status().core.applied_index)
        await wait_until_equal([node], [b"IMPORTED"])


async def test_requests_are_refused_while_an_adoption_hangs(monkeypatch) -> None:
    monkeypatch.setattr(limits, "MAX_REQUEST_WAIT_S", 0.01)
    send, sent = trio.open_memory_channel[list[Reply]](100)
    async with first_of(2) as (cluster, node):
        driver = node.raft._driver
        with stalled(FileSnapshotSink, "finish") as begun:
            send_snapshot(node, IDS[1], cluster)
            await begun.wait()
            monkeypatch.setattr(driver.transport, "send", send.send_nowait)
            heartbeat = AppendEntriesRequest(term=Term(1), leader=IDS[1])
            driver.inbox.deliver(RequestReceived(CallID(7), IDS[1], heartbeat))

            refusal = ErrorResponse(error="this server waits for its disk")
            assert [Reply(CallID(7), refusal)] == await sent.receive()


async def test_snapshot_call_is_not_answered_with_an_older_snapshot() -> None:
    outcomes: list[object] = []
    async with first_of(1) as (_, node), trio.open_nursery() as nursery:
        older = node.raft.applied_index
        with stalled(FileSnapshotSink, "finish") as begun:
            nursery.start_soon(record, outcomes, node.raft.snapshot)
            await begun.wait()
            newer = await node.raft.barrier()
            nursery.start_soon(record, outcomes, node.raft.snapshot)
            await wait_all_tasks_blocked()

    assert [older, newer] == outcomes


async def test_open_snapshot_keeps_its_timeout_while_the_disk_hangs() -> None:
    async with first_of(1) as (_, node):
        await node.raft.snapshot()

        with stalled(FileSnapshotStore, "open"), pytest.raises(OutcomeUnknown, match="verified"):
            await node.raft.open_snapshot(timeout_s=0.01)


async def test_cancelled_open_snapshot_returns_and_its_reader_is_closed(monkeypatch) -> None:
    closed = threading.Event()
    async with first_of(1) as (_, node):
        await node.raft.snapshot()
        monkeypatch.setattr(FileSnapshotReader, "close", lambda _: closed.set())
        with stalled(FileSnapshotReader, "__init__") as begun:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(node.raft.open_snapshot)
                await begun.wait()
                nursery.cancel_scope.cancel()

        assert await trio.to_thread.run_sync(closed.wait, 5)
