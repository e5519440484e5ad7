"""A server whose state machine takes long to decode the leader's snapshot."""

import json
import threading
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from raft_over_libp2p import limits
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.events import RequestReceived
from raft_over_libp2p.core.messages import InstallSnapshotRequest
from raft_over_libp2p.core.ready import Alarm, SnapshotMeta
from raft_over_libp2p.errors import (
    ChangeInProgress,
    CorruptSnapshot,
    DiskFull,
    OutcomeUnknown,
    ProposalRefused,
)
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import CallID, Configuration, Index, Term
from tests.support.waiting import eventually
from tests.unit.raft_over_libp2p.raft.cluster import Cluster, ListFSM, Node, wait_until_equal

CONFIG = RaftConfig(trailing_logs=0)


class Decoding:
    """Holds each decoding until ``may_end`` is set, and then raises the next of ``errors``, if any."""

    def __init__(self, fsm: ListFSM) -> None:
        self.count = 0
        self.may_end = threading.Event()
        self.errors: list[Exception] = []
        self._decode = fsm.decode_snapshot

    def __call__(self, chunks: Iterable[bytes]) -> list[bytes]:
        self.count += 1
        self.may_end.wait()
        if self.errors:
            raise self.errors.pop()
        return self._decode(chunks)


def give_disputed_snapshot(node: Node) -> None:
    """Give a stopped server a snapshot that was never committed, far beyond the cluster's log."""
    configuration = Configuration.of_voters(*node.voters)
    meta = SnapshotMeta(
        index=Index(50), term=Term(1), configuration=configuration, configuration_index=Index(1)
    )
    with DataFolder.open("/peer/raft", node.server_id, fs=node.fs, segment_bytes=65536) as folder:
        write_snapshot(folder.snapshots, meta, [encoded(b"disputed")], 1)


def encoded(data: bytes) -> bytes:
    return json.dumps([data.hex()]).encode()


def begin_snapshot(node: Node, leader: Node, index: int, data: bytes) -> RequestReceived:
    """Send ``node`` the contents of a snapshot. Return the event that ends the transfer."""
    call, term = CallID(10**9 + index), leader.raft.current_term
    request = InstallSnapshotRequest(
        term=term,
        leader=leader.server_id,
        last_log_index=Index(index),
        last_log_term=term,
        configuration=Configuration.of_voters(*node.voters),
        configuration_index=Index(1),
        size_bytes=len(encoded(data)),
    )
    spool = node.raft._driver.snapshots.spool(call, leader.server_id, request)
    assert spool is not None
    spool.write(encoded(data))
    return RequestReceived(call, leader.server_id, request)


async def until_adopted(node: Node, index: int) -> None:
    await eventually(
        lambda: node.raft.status().core.snapshot_index == index, within_s=600, every_s=0.5
    )


@asynccontextmanager
async def restoring(
    clock: trio.testing.MockClock, patch: pytest.MonkeyPatch, cluster: Cluster | None = None
) -> AsyncIterator[tuple[Node, Node, Node, Decoding]]:
    """Yield the leader, a follower, and the last server, which has adopted a snapshot of one entry."""
    patch.setattr(limits, "RESTORE_RETRY_S", 0.1)
    clock.autojump_threshold = 0.001  # for the threads of the third server
    cluster = cluster or Cluster(3, CONFIG)
    *early, late = cluster.nodes.values()
    async with early[0].open(cluster.network, CONFIG), early[1].open(cluster.network, CONFIG):
        leader = cluster.nodes[await early[0].raft.wait_for_leader(timeout_s=30)]
        [follower] = [node for node in early if node is not leader]
        await leader.raft.apply(b"first", timeout_s=5)
        covered = await leader.raft.snapshot()
        async with late.open(cluster.network, CONFIG, sync_inline=False):
            late.fsm.decode_snapshot = decoding = Decoding(late.fsm)  # type: ignore[method-assign]
            try:
                await until_adopted(late, covered)
                yield leader, follower, late, decoding
            finally:
                decoding.may_end.set()


@pytest.mark.slow
async def test_a_new_leader_that_compacts_its_log_sends_no_snapshot(
    autojump_clock, monkeypatch
) -> None:
    async with restoring(autojump_clock, monkeypatch) as (old, new, late, decoding):
        await old.raft.leadership_transfer(new.server_id)
        await new.raft.apply(b"second", timeout_s=5)
        while late.raft.last_index < new.raft.last_index:  # noqa: ASYNC110 - no event tells
            await trio.sleep(0.5)
        await new.raft.snapshot()
        status = late.raft.status()
        assert (late.fsm.applied, status.core.applied_index) == ([], 0)
        assert status.incoming_snapshot is not None
        assert late.raft.may_apply_soon(b"anything")

        decoding.may_end.set()
        await wait_until_equal([late], [b"first", b"second"])
        assert (decoding.count, late.raft.status().incoming_snapshot) == (1, None)


@pytest.mark.slow
async def test_the_decoding_is_repeated_after_a_full_disk(autojump_clock, monkeypatch) -> None:
    async with restoring(autojump_clock, monkeypatch) as (_, _, late, decoding):
        decoding.errors = [DiskFull("no space")] * 2
        decoding.may_end.set()
        await wait_until_equal([late], [b"first"])
        assert decoding.count == 3


@pytest.mark.slow
async def test_a_server_without_space_for_the_state_raises_one_alarm_and_waits(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr(limits, "SMALL_SNAPSHOT_BYTES", 1000)
    async with restoring(autojump_clock, monkeypatch) as (_, _, late, decoding):
        late.raft._driver.folder.snapshots.state_size_ratio = 1000
        late.fs.capacity_bytes = limits.RESERVED_DISK_BYTES
        with late.raft.observe(lambda seen: isinstance(seen, Alarm)) as alarms:
            decoding.errors = [DiskFull("no space")]
            decoding.may_end.set()
            with trio.fail_after(60):
                assert "no space for the database" in (await anext(alarms)).message
            with trio.move_on_after(1):
                pytest.fail(f"another alarm: {await anext(alarms)}")
        assert (decoding.count, late.fsm.applied) == (1, [])

        late.fs.capacity_bytes = None
        await wait_until_equal([late], [b"first"])


@pytest.mark.slow
async def test_a_disputed_state_is_not_in_sync_while_it_is_replaced(
    autojump_clock, monkeypatch
) -> None:
    cluster = Cluster(3, CONFIG)
    *_, late = cluster.nodes.values()
    async with late.open(cluster.network, CONFIG):
        pass
    give_disputed_snapshot(late)
    async with restoring(autojump_clock, monkeypatch, cluster) as (_, _, _, decoding):
        await trio.sleep(1)
        with pytest.raises(ProposalRefused, match="not in sync"):
            await late.raft.wait_for_sync(timeout_s=1)
        assert (late.fsm.applied, late.raft.applied_index) == ([b"disputed"], 0)

        decoding.may_end.set()
        await late.raft.wait_for_sync(timeout_s=30)
        assert late.fsm.applied == [b"first"]


@asynccontextmanager
async def cut_off_in_sync(
    clock: trio.testing.MockClock, patch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[Node, Node, Decoding]]:
    """Yield the leader, and a follower that keeps that leader although it no longer hears it."""
    cluster = Cluster(3, CONFIG)
    async with restoring(clock, patch, cluster) as (leader, _, late, decoding):
        decoding.may_end.set()
        await late.raft.wait_for_sync(timeout_s=30)
        decoding.may_end.clear()
        patient = RaftConfig(heartbeat_timeout_s=600, election_timeout_s=600)
        late.raft._driver.reload_config(patient)
        await trio.sleep(1)
        cluster.network.isolate(late.server_id)
        yield leader, late, decoding


@pytest.mark.slow
async def test_a_server_is_not_in_sync_while_it_restores(autojump_clock, monkeypatch) -> None:
    async with cut_off_in_sync(autojump_clock, monkeypatch) as (leader, late, decoding):
        late.raft._driver.inbox.deliver(begin_snapshot(late, leader, 20, b"newer"))
        await until_adopted(late, 20)
        assert (late.raft.leader(), late.raft.is_in_sync) == (leader.server_id, False)

        decoding.may_end.set()
        await wait_until_equal([late], [b"newer"])
        with trio.fail_after(600):  # The core learns of the restored state in its next turn.
            while late.raft.is_loading:
                await late.raft.changed()
        assert late.raft.is_in_sync


@pytest.mark.slow
async def test_a_repeated_decoding_does_not_replace_a_newer_snapshot(
    autojump_clock, monkeypatch
) -> None:
    async with cut_off_in_sync(autojump_clock, monkeypatch) as (leader, late, decoding):
        monkeypatch.setattr(limits, "RESTORE_RETRY_S", 1.0)
        older = begin_snapshot(late, leader, 20, b"older")
        newer = begin_snapshot(late, leader, 30, b"newer")
        await trio.sleep(0.1)
        late.raft._driver.inbox.deliver(older)
        await until_adopted(late, 20)
        decoding.errors = [DiskFull("no space")] * 2
        decoding.may_end.set()
        await trio.sleep(0.5)
        late.raft._driver.inbox.deliver(newer)
        await wait_until_equal([late], [b"newer"])
        await trio.sleep(2)
        assert (late.fsm.applied, late.raft.applied_index) == ([b"newer"], 30)


@pytest.mark.slow
async def test_a_server_stops_with_a_remedy_if_its_adopted_snapshot_is_malformed(
    autojump_clock, monkeypatch
) -> None:
    error = pytest.RaisesExc(CorruptSnapshot, match="malformed.* new snapshot.* an empty folder")
    with pytest.RaisesGroup(error, flatten_subgroups=True, allow_unwrapped=True):
        async with restoring(autojump_clock, monkeypatch) as (_, _, _, decoding):
            decoding.errors = [ValueError("malformed")] * 2
            decoding.may_end.set()
            await trio.sleep(600)


async def until_reported(leader: Node, late: Node, *, is_loading: bool) -> None:
    await eventually(
        lambda: leader.raft.status().peers[late.server_id].is_loading == is_loading,
        within_s=600,
        every_s=0.1,
    )


@pytest.mark.slow
async def test_a_loading_voter_gets_no_leadership_and_makes_no_new_majority(
    autojump_clock, monkeypatch
) -> None:
    async with restoring(autojump_clock, monkeypatch) as (leader, follower, late, decoding):
        await until_reported(leader, late, is_loading=True)
        raft, before = leader.raft, leader.raft.get_configuration()
        for refused in (
            partial(raft.leadership_transfer, late.server_id),
            partial(raft.remove_server, follower.server_id),
            partial(raft.remove_server, leader.server_id),
            partial(raft.demote_voter, follower.server_id),
        ):
            with pytest.raises(ChangeInProgress, match=f"{late.server_id} is still loading"):
                await refused()
        assert (raft.get_configuration(), late.raft.is_loading) == (before, True)

        await follower.raft.shutdown()
        await raft.apply(b"committed with the loading voter", timeout_s=30)
        await trio.sleep(2)
        with pytest.raises(ChangeInProgress, match="is still loading"):
            await raft.leadership_transfer()

        decoding.may_end.set()
        await until_reported(leader, late, is_loading=False)
        assert late.fsm.applied == [b"first", b"committed with the loading voter"]
        await raft.remove_server(follower.server_id)
        assert await raft.leadership_transfer() == late.server_id


@pytest.mark.slow
async def test_a_loading_member_is_demoted_at_once_and_is_promoted_only_afterwards(
    autojump_clock, monkeypatch
) -> None:
    async with restoring(autojump_clock, monkeypatch) as (leader, _, late, decoding):
        await until_reported(leader, late, is_loading=True)
        await leader.raft.demote_voter(late.server_id)
        with pytest.raises(ChangeInProgress, match="is still loading"):
            await leader.raft.add_voter(late.server_id)
        with pytest.raises(OutcomeUnknown, match="it is still loading a snapshot"):
            await leader.raft.join(late.server_id, timeout_s=3)
        assert not leader.raft.configuration().is_voter(late.server_id)

        decoding.may_end.set()
        with trio.fail_after(600):
            while not leader.raft.configuration().is_voter(late.server_id):
                await leader.raft.changed()
        assert late.fsm.applied == [b"first"]
