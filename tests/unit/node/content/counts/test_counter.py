"""Three members count the copies of their pins."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from unittest.mock import patch

import pytest
import trio

from node.content.counts.copy_counts import COPY_COUNTS, CopyCounts
from node.content.counts.counter import PAUSE_FACTOR, CopyCounter
from node.content.members.go_services import ContentServices
from node.content.members.member_trackers import MemberTrackers
from node.pinset.completion import Completion
from node.rpc.client import RpcClient
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID, encode_bytes
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinMode, PinType
from raft_over_libp2p.errors import MalformedMessage, StorageError
from tests.support.node.cluster_fakes import THIRD
from tests.support.node.world import PEERS, World, three_peers
from tests.unit.node.content.counts.counted_tracker import Tracker

NOW_NS = 1_800_000_000 * NANOSECONDS_PER_S
HOLDERS = dict(zip("abcx", (*PEERS, THIRD), strict=True))
"""x is no member."""


@dataclass
class Cluster:
    world: World
    trackers: list[Tracker] = field(default_factory=list)
    counters: list[CopyCounter] = field(default_factory=list)

    async def pin(self, holders: str, factor: int, name: str = "", **fields: object) -> None:
        pin = Pin.of(
            raw_sha256_cid(name.encode()),
            replication_factor_min=factor,
            replication_factor_max=factor,
            allocations=tuple(HOLDERS[each].multihash for each in holders),
        )
        await self.world.leader.log_pin(pin.replace(**fields))

    async def count(self) -> dict[str, int]:
        return _found(await self.counters[0].count())


def _found(counts: CopyCounts) -> dict[str, int]:
    names = ("complete", "too_few", "none", "unknown", "new")
    return {name: getattr(counts, name) for name in names if getattr(counts, name)}


@asynccontextmanager
async def counting(*, go_members: int = 0) -> AsyncIterator[Cluster]:
    async with three_peers() as world, trio.open_nursery() as nursery:
        cluster = Cluster(world)
        for peer in PEERS:
            consensus, host = world.peers[peer], world.swarm.host(peer)
            tracker = Tracker(consensus)
            cluster.trackers.append(tracker)
            services = ContentServices(tracker, None, None, None)
            methods = services.methods()
            if peer not in [each.peer_id for each in world.followers[:go_members]]:
                counter = CopyCounter(
                    consensus,
                    MemberTrackers(consensus, tracker, client := RpcClient(host), None),
                    client,
                    clock=lambda: NOW_NS,
                )
                cluster.counters.append(counter)
                methods |= counter.methods()
                nursery.start_soon(counter.run)
            host.serve(PROTOCOL_ID, RpcServer(methods, streams=services.streams()).handle)
        yield cluster
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("holders", "factor", "statuses", "condition"),
    [
        ("ab", 2, "pinned pinned", "complete"),
        ("ab", 2, "pinned pin_error", "too_few"),
        ("ab", 2, "pinned pinning", "too_few"),
        ("ab", 2, "pin_error unexpectedly_unpinned", "none"),
        ("ab", 2, "pinned cluster_error", "unknown"),
        ("ab", 2, "pin_error cluster_error", "unknown"),
        ("abc", 3, "pinned pin_error cluster_error", "too_few"),
        ("ab", 1, "pinning pinned", "complete"),
        ("a", 2, "pinned", "too_few"),
        ("ax", 2, "pinned", "too_few"),
        ("x", 1, "", "none"),
        ("", 1, "", "none"),
        ("b", 1, "pinned remote", "none"),
        ("", -1, "pinned pinned remote", "complete"),
        ("", -1, "pinned pinned pin_error", "too_few"),
        ("", -1, "remote remote remote", "none"),
    ],
)
async def test_pin_is_counted_by_what_its_holders_report(
    autojump_clock, holders: str, factor: int, statuses: str, condition: str
) -> None:
    async with counting() as cluster:
        await cluster.pin(holders, factor)
        await cluster.pin("", 1, "sharded file", type=PinType.META)
        for tracker, status in zip(cluster.trackers, statuses.split(), strict=False):
            tracker.held = TrackerStatus[status.upper()]

        assert {condition: 1} == await cluster.count()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("status", "copies"), [("pinned", 2), ("cluster_error", 1), ("pin_error", 1), ("pinning", 1)]
)
async def test_certain_copies_are_those_of_the_worst_pin_that_is_not_new(
    autojump_clock, status: str, copies: int
) -> None:
    async with counting() as cluster:
        await cluster.pin("", 1, "sharded file", type=PinType.META)
        await cluster.pin("c", 1, "new", timestamp=NOW_NS)
        cluster.trackers[2].held = TrackerStatus.PINNING
        assert None is (await cluster.counters[0].count()).certain_copies

        await cluster.pin("ab", 2, "two holders")
        await cluster.pin("", -1, "everywhere")
        cluster.trackers[1].held = TrackerStatus[status.upper()]

        assert copies == (await cluster.counters[0].count()).certain_copies


@pytest.mark.slow
async def test_recent_pin_is_new_until_its_holder_fails(autojump_clock) -> None:
    async with counting() as cluster:
        await cluster.pin("b", 1, timestamp=NOW_NS)
        cluster.trackers[1].held = TrackerStatus.PINNING
        assert {"new": 1} == await cluster.count()

        cluster.trackers[1].held = TrackerStatus.PIN_ERROR
        assert {"none": 1} == await cluster.count()


@pytest.mark.slow
@pytest.mark.parametrize("missed", ["moved", "added"])
async def test_silence_of_a_member_that_lags_is_not_taken_for_a_copy(
    autojump_clock, missed: str
) -> None:
    async with counting() as cluster:
        await cluster.pin("a", 1, "moved")
        await cluster.pin("b", 1, "newest by its time", timestamp=NOW_NS)
        cluster.trackers[1].old_state = cluster.world.leader.state()
        await cluster.pin("b", 1, missed)

        counts = await cluster.counters[0].count()

    assert 2 == counts.unknown
    assert {str(PEERS[1]): "it has not applied the latest pins"} == counts.unknown_members


@pytest.mark.slow
async def test_lost_pin_that_moves_during_a_count_is_not_complete(autojump_clock) -> None:
    async with counting() as cluster, trio.open_nursery() as nursery:
        await cluster.pin("b", 1)
        cluster.trackers[1].held, cluster.trackers[1].listing_s = TrackerStatus.PIN_ERROR, 2

        async def move() -> None:
            await trio.sleep(1)
            await cluster.pin("c", 1)

        nursery.start_soon(move)
        assert {"new": 1} == await cluster.count()


@pytest.mark.slow
async def test_missing_copies_of_several_batches_are_all_counted(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.content.counts.missing_copies._BATCH_PINS", 2)
    async with counting() as cluster:
        for name in "12345":
            await cluster.pin("ab", 2, name)
            await cluster.pin("bc", 2, f"{name} more")
        cluster.trackers[1].held = cluster.trackers[2].held = TrackerStatus.PIN_ERROR

        assert {"none": 5, "too_few": 5} == await cluster.count()


@pytest.mark.slow
async def test_later_count_reads_only_the_pins_that_changed(autojump_clock, monkeypatch) -> None:
    async with counting() as cluster:
        for name in "12345":
            await cluster.pin("ab", 2, name)
        await cluster.count()
        monkeypatch.setattr("node.content.counts.pinset_versions._merged", None)
        await cluster.pin("x", 1, "1")
        await cluster.pin("c", 1, "6")

        assert {"complete": 5, "none": 1} == await cluster.count()


@pytest.mark.slow
@pytest.mark.parametrize("go_members", [0, 1, 2])
async def test_one_member_counts_and_all_know_the_result_within_seconds(
    autojump_clock, go_members: int
) -> None:
    async with counting(go_members=go_members) as cluster:
        await trio.sleep(0.5)
        await cluster.pin("", -1)
        await trio.sleep(3)

        assert all(_found(each.counts) == {"complete": 1} for each in cluster.counters)
        assert [(1, 0)] * 3 == [(each.listings, each.listed) for each in cluster.trackers]


@pytest.mark.slow
async def test_pause_between_counts_grows_with_their_cost(autojump_clock) -> None:
    async with counting() as cluster:
        slow = cluster.trackers[1]
        slow.listing_s = 1
        await cluster.pin("", -1)
        await trio.sleep(10)
        before = slow.listings
        await trio.sleep(PAUSE_FACTOR + 2)

        assert 1 == slow.listings - before
        assert not any(each.counts.is_stale for each in cluster.counters)


@pytest.mark.slow
async def test_pause_between_counts_grows_with_the_backlog(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr("node.content.counts.counter.LACKING_PIN_PAUSE_S", 10)
    async with counting() as cluster:
        failing = cluster.trackers[1]
        failing.held = TrackerStatus.PIN_ERROR
        for name in "123":
            await cluster.pin("b", 1, name)
        await trio.sleep(10)
        before = failing.listings
        with patch.object(
            CopyCounter, "_copy", autospec=True, side_effect=CopyCounter._copy
        ) as copy:
            for _ in range(60):
                await trio.sleep(1)
                assert not any(each.counts.is_stale for each in cluster.counters)

        assert copy.call_count < 60
        assert 2 == failing.listings - before
        assert {"none": 3} == _found(cluster.counters[0].counts)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("status", "pause_s"), [(TrackerStatus.PIN_QUEUED, 60), (TrackerStatus.PIN_ERROR, 300)]
)
async def test_only_failed_pins_pause_the_counts_for_minutes(
    autojump_clock, monkeypatch, status, pause_s
) -> None:
    monkeypatch.setattr("node.content.counts.counter.LACKING_PIN_PAUSE_S", 1000)
    async with counting() as cluster:
        cluster.trackers[1].held = status
        await cluster.pin("b", 1, "1")
        await trio.sleep(10)

        assert pause_s == cluster.counters[0].counts.pause_s


@pytest.mark.slow
async def test_counts_are_rare_but_not_stale_during_many_writes(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.content.counts.counter.BURST_ENTRIES", 1)
    async with counting() as cluster:
        await trio.sleep(3)
        before = cluster.trackers[1].listings
        for number in range(64):
            await cluster.pin("", -1, str(number))
            await trio.sleep(0.25)
            assert not any(each.counts.is_stale for each in cluster.counters)

        assert 2 == cluster.trackers[1].listings - before


@pytest.mark.slow
async def test_another_member_counts_when_the_counting_one_is_cut_off(autojump_clock) -> None:
    async with counting() as cluster:
        await cluster.pin("", -1)
        await trio.sleep(3)
        counter = min((each.peer_id for each in cluster.world.followers), key=str)
        cluster.world.cut_off(counter)
        await trio.sleep(22)

        assert cluster.counters.pop(PEERS.index(counter)).counts.is_stale
        for counter in cluster.counters:
            assert ({"unknown": 1}, False) == (_found(counter.counts), counter.counts.is_stale)


@pytest.mark.parametrize(
    "text", [b"", b"[]", b'{"none": -1}', b'{"age_s": 1e999}', b'{"holders": ["\xff"]}']
)
def test_malformed_counts_are_refused(text: bytes) -> None:
    with pytest.raises(MalformedMessage):
        COPY_COUNTS.reply.decode(encode_bytes(text))


@pytest.mark.slow
async def test_pin_that_a_go_member_finishes_during_its_listing_is_complete(autojump_clock) -> None:
    async def status_all(_wanted: TrackerStatus) -> AsyncIterator[PinInfo]:
        yield PinInfo(
            cid=raw_sha256_cid(b""),
            status=TrackerStatus.UNEXPECTEDLY_UNPINNED,
            since=1,
            peer=PEERS[1],
        )

    async with counting() as cluster:
        await cluster.pin("b", 1)
        cluster.trackers[1].status_all = status_all

        assert {"complete": 1} == await cluster.count()


@pytest.mark.slow
async def test_direct_pins_of_a_go_member_are_not_counted_as_lost(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.content.status.probe.MAX_RECHECKED_PINS", 0)
    monkeypatch.setattr("node.content.counts.missing_copies._BATCH_PINS", 1)
    async with counting() as cluster:
        for name in "12":
            await cluster.pin("b", 1, name, mode=PinMode.DIRECT, max_depth=0)
        go = cluster.trackers[1]
        go.status_all = Tracker(go.consensus, TrackerStatus.UNEXPECTEDLY_UNPINNED).status_all

        assert {"complete": 2} == await cluster.count()


@pytest.mark.slow
async def test_denylisted_cid_of_a_go_member_is_one_missing_copy(autojump_clock) -> None:
    async with counting() as cluster:
        for name in ("allowed", "denied"):
            await cluster.pin("ab", 2, name)
        go = cluster.trackers[1]
        status = go.status

        async def denying(cid: bytes) -> PinInfo:
            if cid != raw_sha256_cid(b"denied"):
                return await status(cid)
            failed, error = TrackerStatus.CLUSTER_ERROR, "blocked and cannot be provided"
            return PinInfo(cid=cid, status=failed, since=1, peer=PEERS[1], error=error)

        go.status = denying

        assert {"complete": 1, "too_few": 1} == await cluster.count()


@pytest.mark.slow
async def test_holders_on_one_ipfs_daemon_are_one_copy(autojump_clock) -> None:
    async with counting() as cluster:
        for holders, factor in (("ab", 2), ("bc", 2), ("", -1)):
            await cluster.pin(holders, factor, holders)
        cluster.trackers[0].ipfs_id = cluster.trackers[1].ipfs_id = str(THIRD)

        assert {"complete": 2, "too_few": 1} == await cluster.count()


@pytest.mark.slow
async def test_building_the_indexes_is_a_failure_only_if_it_has_stopped(
    autojump_clock, monkeypatch
) -> None:
    async with counting(go_members=2) as cluster:
        build, index = Completion(), type(cluster.world.leader.index)
        monkeypatch.setattr(index, "check_complete", build.check)
        monkeypatch.setattr(index, "wait_until_complete", build.wait)
        [task] = cluster.counters[0].tasks
        build.begin()
        await trio.sleep(3)
        assert (None, 0) == (cluster.counters[0].counts, task.total_failures)

        build.fail(StorageError("no space left"))
        await trio.sleep(2)
        assert "no space left" in task.last_error

        build.end()
        await trio.sleep(2)
        assert cluster.counters[0].counts
        assert 0 == task.consecutive_failures
