"""A count believes the list of a Python member only after a probe."""

import math
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from node.content.counts.missing_copies import plan_of_count
from node.content.members import survey_service
from node.content.status.probe import PROBE_S, Probe
from node.content.status.status_table import StatusTable
from node.content.status.survey_result import Surveyed
from node.content.status.survey_round import SurveyRound
from node.rpc.unusual import Lineage, Opening
from node.tracker.interface import TrackerStatus
from tests.support.node.survey_rig import pin_of, surveying
from tests.unit.node.pinset.slow_disk import CIDS, disk  # noqa: F401


@pytest.mark.slow
async def test_count_asks_each_member_once_although_pins_change(
    autojump_clock, tmp_path: Path
) -> None:
    async with surveying(tmp_path) as cluster, trio.open_nursery() as nursery:
        await cluster.add(pin_of(1), pin_of(2))
        cluster.trackers[1].busy_s = 2 * PROBE_S

        async def change() -> None:
            await trio.sleep(1)
            await cluster.add(pin_of(2, name="changed"))

        nursery.start_soon(change)
        counts = await cluster.parts[0].counter.count()

        assert (1, 1) == (counts.complete, counts.new)
        assert [["fresh"]] * 3 == [tracker.questions for tracker in cluster.trackers]


@pytest.mark.slow
async def test_probed_member_is_not_proven(autojump_clock, tmp_path: Path) -> None:
    async with surveying(tmp_path, earlier=[2]) as cluster:
        await cluster.add(pin_of(1))
        members = [Surveyed(peer=peer) for peer in cluster.peers]
        trackers, plan = cluster.parts[0].surveyor._trackers, plan_of_count((), is_fresh=False)

        await SurveyRound(cluster.world.leader, trackers, plan, members, StatusTable(None)).run()

        assert [(True, False)] * 3 == [(each.is_probed, each.is_proven) for each in members]


@pytest.mark.slow
@pytest.mark.parametrize("fields", [{"applied_index": 0}, {"lineage": Lineage("other", 0, "")}])
async def test_member_with_another_log_counts_only_if_it_knows_its_pin(
    autojump_clock, tmp_path: Path, monkeypatch, fields: dict
) -> None:
    monkeypatch.setattr(survey_service, "Opening", lambda **own: Opening(**own | fields))
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin := pin_of(1, cluster.peers[1]))
        assert 1 == (await cluster.parts[0].counter.count()).complete

        cluster.trackers[1].special[pin.cid] = TrackerStatus.UNPINNED
        usual = cluster.trackers[1].usual
        cluster.trackers[1].usual = lambda pin: usual(pin.replace(allocations=()))
        counts = await cluster.parts[0].counter.count()

        assert (0, 1) == (counts.complete, counts.unknown)
        assert ["it has not applied the latest pins"] == list(counts.unknown_members.values())


@pytest.mark.slow
@pytest.mark.parametrize("is_in_opening", [True, False])
async def test_outage_is_unknown_although_another_member_shares_the_daemon(
    autojump_clock, tmp_path: Path, is_in_opening: bool
) -> None:
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1), pin_of(2))
        failing, usual = cluster.trackers[1], cluster.trackers[1].usual
        failing.usual = lambda pin: replace(usual(pin), ipfs_id=str(cluster.peers[0]))
        if is_in_opening:
            failing.outage = "connection refused"
        else:
            failing.special[pin_of(1).cid] = TrackerStatus.CLUSTER_ERROR

        counts = await cluster.parts[0].counter.count()

        assert (0, 2) == (counts.complete, counts.unknown)
        assert [str(cluster.peers[1])] == list(counts.unknown_members)


@pytest.mark.slow
async def test_member_that_lags_still_answers_from_memory(
    autojump_clock, tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr(survey_service, "Opening", lambda **o: Opening(**o | {"applied_index": 0}))
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1), pin_of(2))
        lagging = cluster.trackers[1]
        lagging.special[pin_of(1).cid] = TrackerStatus.PIN_ERROR
        lagging.status_all = Mock(wraps=lagging.status_all)

        counts = await cluster.parts[0].counter.count(with_lists=False)

        assert (1, 1) == (counts.complete, counts.too_few)
        assert not lagging.status_all.called


async def test_probe_reads_no_pin_on_the_event_loop(disk) -> None:  # noqa: F811 - the fixture is imported
    disk.state.reader._slow_until = math.inf
    consensus, trackers = Mock(), AsyncMock()
    consensus.state.return_value = disk.state
    trackers.status.return_value.status = TrackerStatus.PINNING

    await Probe(consensus, trackers, Surveyed(peer=Mock())).ask(CIDS[:1], own=[])

    assert (trackers.status.await_count, disk.loop_queries) == (1, 0)


async def test_count_stops_reading_a_member_at_its_outage(autojump_clock, tmp_path: Path) -> None:
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1))
        cluster.trackers[1].special[pin_of(1).cid] = TrackerStatus.CLUSTER_ERROR
        cluster.trackers[1].busy_s = 20
        began = trio.current_time()

        counts = await cluster.parts[0].counter.count()

        assert [str(cluster.peers[1])] == list(counts.unknown_members)
        assert trio.current_time() - began < 10
