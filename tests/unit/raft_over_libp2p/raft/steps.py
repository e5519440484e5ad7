"""Steps that several tests of a running ``Raft`` share."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from raft_over_libp2p import (
    RaftError,
)
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.events import CallFailed, RequestReceived, ResponseReceived
from raft_over_libp2p.core.messages import (
    InstallSnapshotRequest,
)
from raft_over_libp2p.types import CallID, Configuration, Index, ServerID
from tests.unit.raft_over_libp2p.raft.cluster import Cluster, Node, running


@asynccontextmanager
async def three(config: RaftConfig | None = None) -> AsyncIterator[tuple[Cluster, Node, Node]]:
    """Run three servers, and yield the cluster, its leader and a follower."""
    async with running(3, config) as cluster:
        leader = await cluster.leader()
        follower = cluster.followers(leader)[0]
        await follower.raft.read_index()
        yield cluster, leader, follower


FIRST_CALL = 10**9


def send_snapshot(node: Node, leader: ServerID, cluster: Cluster) -> None:
    """Send ``node`` a snapshot that is newer than every log, as Go does after a user's restore."""
    body = json.dumps([b"IMPORTED".hex()]).encode()
    request = InstallSnapshotRequest(
        term=node.raft.current_term,
        leader=leader,
        last_log_index=Index(node.raft.last_index + 5),
        last_log_term=node.raft.current_term,
        configuration=Configuration.of_voters(*cluster.nodes),
        configuration_index=Index(1),
        size_bytes=len(body),
    )
    driver = node.raft._driver
    spool = driver.snapshots.spool(CallID(FIRST_CALL), leader, request)
    assert spool is not None
    spool.write(body)
    driver.inbox.deliver(RequestReceived(CallID(FIRST_CALL), leader, request))


async def record(outcomes: list[object], call: Callable[[], Awaitable[object]]) -> None:
    """Append the result of ``call``, or the type of its error."""
    try:
        outcomes.append(await call())
    except RaftError as error:
        outcomes.append(type(error))


def lose_responses(node: Node, monkeypatch: pytest.MonkeyPatch, *, count: int) -> None:
    """Turn the next responses to forwarded operations into failed calls."""
    forwarder = node.raft._driver._forwarder
    handle, lost = forwarder.handle, iter(range(1, count + 1))

    def lossy(event: ResponseReceived | CallFailed, now: float) -> None:
        handle(CallFailed(event.call, "lost") if next(lost, 0) else event, now)

    monkeypatch.setattr(forwarder, "handle", lossy)
