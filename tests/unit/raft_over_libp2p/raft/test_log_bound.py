"""The log is bounded by its bytes, and compacting frees a full disk."""

from contextlib import suppress
from unittest.mock import patch

import pytest
import trio

from raft_over_libp2p import RaftConfig, RaftError, limits
from tests.unit.raft_over_libp2p.raft.cluster import IDS, Cluster, ListFSM, Node, running

SEGMENT_BYTES = limits.SEGMENT_BYTES
"""Tests have segments of a 256th of the real size, and the other limits are scaled alike."""
UNBOUNDED = RaftConfig(snapshot_threshold=10**9, trailing_logs=10**9)
LARGE = bytes(8000)


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (
        "SNAPSHOT_AFTER_LOG_BYTES",
        "TRAILING_LOG_BYTES",
        "TRAILING_LOG_BYTES_IF_FULL",
        "LOG_BYTES_PER_SETTING_ENTRY",
        "RESERVED_DISK_BYTES",
    ):
        monkeypatch.setattr(limits, name, getattr(limits, name) // 256)
    # The state is only the number of entries.
    monkeypatch.setattr(ListFSM, "snapshot", lambda fsm: iter([b"%d" % len(fsm.applied)]))
    monkeypatch.setattr(ListFSM, "decode_snapshot", lambda _, c: [LARGE] * int(b"".join(c)))


def segments(node: Node) -> int:
    return len(node.fs.listdir("/peer/raft/log"))


async def test_large_entries_leave_the_log_long_before_the_settings_count_enough(
    autojump_clock,
) -> None:
    async with running() as cluster:
        leader, most = await cluster.leader(), 0
        request = await leader.raft.new_request_id()
        await leader.raft.apply_once(b"once", request)
        for _ in range(150):
            await leader.raft.apply(LARGE)
            await trio.sleep(0.1)
            most = max(most, *map(segments, cluster.nodes.values()))

        assert 4 < most <= 9
        assert not (await leader.raft.apply_once(b"once", request)).is_new


async def test_higher_settings_give_a_longer_log(autojump_clock) -> None:
    async with running(1, UNBOUNDED) as cluster:
        leader = await cluster.leader()
        for _ in range(100):
            await leader.raft.apply(LARGE)
        await leader.raft.snapshot()

        assert 1 == leader.raft.status().core.first_index


async def filled_without_a_bound(cluster: Cluster, node: Node, *, has_snapshot: bool) -> int:
    """Give ``node`` a long log, as release 0.8 left it. Return the number of its writes."""
    async with node.open(cluster.network, UNBOUNDED) as raft:
        await raft.wait_for_leader()
        for _ in range(80):
            await raft.apply(LARGE)
        if has_snapshot:
            await raft.snapshot()
        # Not even the first entry of the next leader fits into the last segment.
        await raft.apply(bytes(SEGMENT_BYTES))
    node.fs.delete(f"/peer/raft/log/{node.fs.listdir('/peer/raft/log')[-1]}")  # The spare
    return 81


def leave_free(node: Node, size_bytes: int) -> None:
    node.fs.capacity_bytes = 2**30
    node.fs.capacity_bytes += size_bytes - node.fs.free_bytes("/peer")


@pytest.mark.parametrize(("has_snapshot", "free_bytes"), [(True, 0), (False, 4000)])
async def test_a_server_on_a_full_disk_starts_and_frees_its_log(
    autojump_clock, has_snapshot: bool, free_bytes: int
) -> None:
    cluster = Cluster(1)
    node = cluster.nodes[IDS[0]]
    count = await filled_without_a_bound(cluster, node, has_snapshot=has_snapshot)
    leave_free(node, free_bytes)

    async with node.open(cluster.network, RaftConfig()) as raft:
        await raft.wait_for_sync()
        await trio.sleep(2)
        for _ in range(100):
            await raft.apply(LARGE)

        assert count + 100 == len(node.fsm.applied)


async def test_a_restarted_follower_with_a_full_disk_applies_its_log_to_free_it(
    autojump_clock,
) -> None:
    cluster = Cluster(3, UNBOUNDED)
    *others, full = cluster.nodes.values()
    async with (
        others[0].open(cluster.network, UNBOUNDED),
        others[1].open(cluster.network, UNBOUNDED),
    ):
        leader = cluster.nodes[await others[0].raft.wait_for_leader()]
        await trio.sleep(1)
        async with full.open(cluster.network, UNBOUNDED):
            for _ in range(40):
                await leader.raft.apply(LARGE)
            await trio.sleep(1)
        await leader.raft.apply(bytes(2 * SEGMENT_BYTES))
        leave_free(full, 4000)

        async with full.open(cluster.network, RaftConfig()):
            await trio.sleep(10)
            assert 41 == len(full.fsm.applied)


async def test_a_disk_for_two_segments_is_enough(autojump_clock) -> None:
    cluster = Cluster(1)
    node = cluster.nodes[IDS[0]]
    node.fs.capacity_bytes = SEGMENT_BYTES * 5 // 2
    async with node.open(cluster.network, RaftConfig()) as raft:
        await raft.wait_for_leader()
        for _ in range(200):
            await raft.apply(bytes(2000))

        assert 200 == len(node.fsm.applied)


@pytest.mark.parametrize("small_snapshot_bytes", [1000, 100_000])
async def test_older_snapshots_give_way_to_the_one_that_frees_a_full_disk(
    autojump_clock, monkeypatch, small_snapshot_bytes: int
) -> None:
    """A large snapshot usually leaves space for the log, which is of no use here."""
    monkeypatch.setattr(limits, "SMALL_SNAPSHOT_BYTES", small_snapshot_bytes)
    monkeypatch.setattr(limits, "SNAPSHOT_SYNC_BYTES", 1000)
    async with running(1) as cluster:
        node = await cluster.leader()
        with patch.object(node.fsm, "snapshot", lambda: iter([b"0" * 1250] * 4)):
            for _ in range(3):
                await node.raft.apply(b"small")
                await node.raft.snapshot()
            for _ in range(25):
                await node.raft.apply(LARGE)
            leave_free(node, 0)
            with suppress(RaftError):
                while True:
                    await node.raft.apply(LARGE)
            await trio.sleep(10)

            await node.raft.apply(LARGE)
