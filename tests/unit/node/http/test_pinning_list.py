"""Lists of the pinning service in a cluster whose members send only their unusual statuses."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import pytest
import trio

from node.api.pin_names import shown_name, with_record
from node.content.placement.replaced_pins import marked
from node.content.status.pinning_service_status import MAX_KEPT_S
from node.tracker.interface import TrackerStatus
from raft_over_libp2p.errors import ForwardingUnsupported
from raft_over_libp2p.types import ServerID
from tests.support.node.cluster_fakes import THIRD as STRANGER
from tests.support.node.counted_work import counted_work
from tests.support.node.fakes import api_config, client_of, pinning_service
from tests.support.node.survey_rig import Cluster, pin_of, surveying

EVERY = "status=queued,pinning,pinned,failed"


@asynccontextmanager
async def _service(
    folder: Path, **options: object
) -> AsyncIterator[tuple[Cluster, httpx.AsyncClient]]:
    """Serve the pins 0 to 29, of which the higher ones are newer."""
    async with surveying(folder, **options) as cluster:
        await cluster.add(*(pin_of(n, metadata={"odd": str(n % 2)}) for n in range(30)))
        async with client_of(
            pinning_service(api_config(folder), content=cluster.parts[0])
        ) as client:
            yield cluster, client


async def _list(client: httpx.AsyncClient, query: str) -> tuple[int, list[int]]:
    page = (await client.get(f"/pins?{query}")).json()
    return page["count"], [int(each["pin"]["name"].split()[1]) for each in page["results"]]


@pytest.mark.slow
@pytest.mark.parametrize("earlier", [(), (1, 2)])
async def test_filters_and_counts_follow_the_unusual_statuses(
    tmp_path: Path, autojump_clock, earlier: tuple[int, ...]
) -> None:
    async with _service(tmp_path, earlier=earlier) as (cluster, client):
        await cluster.add(pin_of(30, STRANGER))
        await cluster.add(marked(pin_of(31), pin_of(0).cid))
        await cluster.add(pin_of(32, cluster.peers[2]))
        cluster.trackers[1].special = {
            pin_of(29).cid: TrackerStatus.PINNING,
            pin_of(28).cid: TrackerStatus.PIN_ERROR,
            **{pin_of(number).cid: TrackerStatus.PIN_QUEUED for number in (1, 2, 3)},
        }

        assert (27, [32, 28, 27]) == await _list(client, "limit=3")
        assert (32, [32, 30, 29]) == await _list(client, f"limit=3&{EVERY}")
        assert (3, [3]) == await _list(client, "limit=1&status=queued")
        assert (2, [30, 29]) == await _list(client, "status=failed,pinning")
        assert (9, [28]) == await _list(client, "limit=1&name=pin%202&match=partial")
        assert (27, [32]) == await _list(client, "limit=1&name=PIN&match=ipartial")
        cluster.world.swarm.down.add(cluster.peers[2])
        assert (26, [28]) == await _list(client, "limit=1")
        assert (2, [32, 30]) == await _list(client, "status=failed")


@pytest.mark.slow
async def test_healthy_members_are_asked_once_for_a_page(tmp_path: Path, autojump_clock) -> None:
    async with _service(tmp_path) as (cluster, client):
        assert (30, list(range(29, 19, -1))) == await _list(client, "")

    assert [["fresh"]] * 3 == [tracker.questions for tracker in cluster.trackers]


@pytest.mark.slow
async def test_all_pins_have_failed_if_no_ipfs_daemon_answers(
    tmp_path: Path, autojump_clock
) -> None:
    async with _service(tmp_path) as (cluster, client):
        for tracker in cluster.trackers:
            tracker.outage = "refused"

        assert (0, []) == await _list(client, "")
        assert (30, [29]) == await _list(client, "status=failed&limit=1")


@pytest.mark.slow
async def test_pin_that_a_member_has_not_applied_is_not_listed_as_pinned(
    tmp_path: Path, autojump_clock
) -> None:
    async with _service(tmp_path) as (cluster, client):
        cluster.world.network.isolate(ServerID(str(cluster.peers[2])))
        await cluster.add(pin_of(30))

        assert [29] == (await _list(client, "limit=1"))[1]


@pytest.mark.slow
async def test_slow_survey_is_used_again_but_results_have_their_current_status(
    tmp_path: Path,
    autojump_clock,
) -> None:
    async with _service(tmp_path) as (cluster, client):
        slow = cluster.trackers[1]
        slow.busy_s = 2
        await _list(client, "")
        slow.special[pin_of(29).cid] = TrackerStatus.PINNING

        assert (30, [28]) == await _list(client, "limit=1")
        assert 1 == slow.questions.count("fresh")
        await trio.sleep(9)
        assert (29, [28]) == await _list(client, "limit=1")


@pytest.mark.slow
async def test_times_may_have_any_precision_and_zone(tmp_path: Path, autojump_clock) -> None:
    async with _service(tmp_path) as (_, client):
        created = (await client.get(f"/pins/{pin_of(20).cid_text}")).json()["created"]
        assert "2023-11-14T22:13:40Z" == created
        for query, count in [
            (f"before={created}", 20),
            (f"after={created}", 9),
            ("before=2023-11-14T22:13:40.000000001Z", 21),
            ("after=2023-11-14T22:13:39.9999Z", 10),
            ("after=2023-11-14T23:13:40%2B01:00", 9),
            ("after=2023-11-14T23:13:40+01:00", 9),
            ('meta={"odd":1}', 0),
            ('meta={"odd":"\\ud800"}', 0),
        ]:
            assert count == (await _list(client, query))[0], query


@pytest.mark.slow
@pytest.mark.parametrize("is_leader_go", [False, True])
async def test_pins_after_the_created_of_a_new_pin_are_those_that_were_added_later(
    tmp_path: Path, autojump_clock, is_leader_go: bool
) -> None:
    """All pins have the same timestamp, and a follower with a database serves them."""
    async with surveying(tmp_path, has_databases=True) as cluster:
        if is_leader_go:
            cluster.world.network.speak_only_go(ServerID(str(cluster.peers[0])))
            with pytest.raises(ForwardingUnsupported):
                await cluster.world.peers[cluster.peers[1]].raft.propose(b"")
        async with client_of(
            pinning_service(api_config(tmp_path), content=cluster.parts[1])
        ) as client:
            added = [
                (await client.post("/pins", json={"cid": pin.cid_text, "name": pin.name})).json()
                for pin in map(pin_of, range(20))
            ]
            for number in (0, 1, 10, 19):
                query = f"{EVERY}&limit=100&after={added[number]['created']}"

                assert (19 - number, list(range(19, number, -1))) == await _list(client, query)


@pytest.mark.slow
@pytest.mark.parametrize("has_records", [False, True])
@pytest.mark.parametrize("query", ["name=site", "name=IT&match=ipartial"])
async def test_only_the_first_page_of_a_name_reads_all_versions(
    tmp_path: Path, autojump_clock, monkeypatch, query: str, has_records: bool
) -> None:
    async with _service(tmp_path, has_databases=True) as (cluster, client):
        pins = [pin_of(n, name="site") for n in range(30, 430)]
        await cluster.add(*(with_record(p, [shown_name(p)]) if has_records else p for p in pins))
        work, counts, decodes, before = counted_work(monkeypatch), [], [], ""
        for _ in range(4):
            page = (await client.get(f"/pins?{query}{before}")).json()
            before = f"&before={page['results'][-1]['created']}"
            counts.append(page["count"])
            decodes.append(work.pop("decodes"))

        assert [400, 390, 380, 370] == counts
        assert max(decodes[1:]) + 400 <= decodes[0]
        await trio.sleep(MAX_KEPT_S)
        await client.get(f"/pins?{query}{before}")
        assert work["decodes"] >= max(decodes[1:]) + 360
