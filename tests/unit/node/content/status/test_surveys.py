"""Surveys among members that send only their unusual statuses."""

import json
import random
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from keys.peer_id import PeerID
from node.consensus.lineage import is_one_history
from node.content.placement.copy_rules import FAILED
from node.content.status.api_results import pin_status_of, pin_statuses
from node.content.status.survey_result import PinSurvey, Survey
from node.errors import IPFSError
from node.http.json_objects import json_line
from node.http.rest.status_json import pin_info_to_json, status_lines
from node.pinset.scratch_tables import ScratchFailed, ScratchTables
from node.rpc.methods import PIN_TRACKER_UNUSUAL
from node.rpc.server import RpcServer
from node.rpc.unusual import ANSWER, Batch, Closing, Lineage, Opening
from node.rpc.wire import PROTOCOL_ID, encode_bytes
from node.tracker.interface import TrackerStatus
from pinstate.multiaddr_check import parse_multiaddr
from pinstate.pin import NANOSECONDS_PER_S, PinType
from raft_over_libp2p.errors import RaftError
from raft_over_libp2p.types import ServerID
from tests.support.long_cases import first_in_ci
from tests.support.node.cluster_fakes import THIRD as STRANGER
from tests.support.node.survey_rig import Cluster, infos_of, pin_of, surveying

PINNED, QUEUED = TrackerStatus.PINNED, TrackerStatus.PIN_QUEUED


async def _table(cluster: Cluster, found: PinSurvey) -> dict[str, str]:
    """Return the statuses of the members in their order, by the name of the pin."""
    return {
        info.pin.name: " ".join(
            info.peers[peer].status.name.lower() if peer in info.peers else "-"
            for peer in cluster.peers
        )
        for info in await infos_of(found)
    }


async def _mixed_pins(cluster: Cluster) -> None:
    first, second, third = cluster.peers
    origin = parse_multiaddr("/ip4/10.0.0.2/tcp/4001").to_bytes()
    await cluster.add(
        pin_of(1, name='a "name"\n\x7f\u2028é', metadata={"b": "1", "a": "\t"}),
        pin_of(2, second),
        pin_of(3, third, first, origins=(origin,)),
        pin_of(4, type=PinType.META),
        pin_of(5, STRANGER),
        pin_of(6, first, replication_factor_min=2),
        pin_of(7, timestamp=None),
        pin_of(8, timestamp=-NANOSECONDS_PER_S),
        *(pin_of(number) for number in range(9, 300)),
    )
    cluster.trackers[1].special = {
        pin_of(9).cid: TrackerStatus.PIN_ERROR,
        pin_of(10).cid: QUEUED,
        pin_of(0).cid: TrackerStatus.UNPIN_ERROR,
    }


@pytest.mark.slow
async def test_lists_equal_those_of_members_that_name_every_pin(
    tmp_path: Path, autojump_clock
) -> None:
    async def lists(cluster: Cluster) -> list[dict[str, str]]:
        await _mixed_pins(cluster)
        filters = (None, FAILED, PINNED, QUEUED, TrackerStatus.REMOTE | TrackerStatus.PIN_ERROR)
        return [await _table(cluster, cluster.parts[0].status.status_all(each)) for each in filters]

    async with surveying(tmp_path) as cluster:
        short = await lists(cluster)
        assert {"fresh"} == {*cluster.trackers[1].questions}
    async with surveying(tmp_path, earlier={1, 2}) as cluster:
        full = await lists(cluster)

    assert full == short
    assert [300, 4, 297, 1, 5] == [len(each) for each in short]
    assert "pinned pin_error pinned" == short[0]["pin 9"]


@pytest.mark.slow
@pytest.mark.parametrize("wanted", [None, FAILED])
async def test_templates_give_the_same_results_as_single_pins(
    tmp_path: Path, autojump_clock, wanted: TrackerStatus | None
) -> None:
    async with surveying(tmp_path) as cluster:
        await _mixed_pins(cluster)
        cluster.world.swarm.down.add(cluster.peers[2])
        pins = cluster.parts[0].status
        infos = await infos_of(pins.status_all(wanted))
        lines = b"".join([piece async for piece in status_lines(pins.status_all(wanted))])
        results = [one async for page in pin_statuses(pins.status_all(wanted)) for one in page]

    assert 298 <= len(infos)
    assert b"".join(json_line(pin_info_to_json(info)) for info in infos) == lines
    assert list(map(pin_status_of, infos)) == results
    assert len(infos) == len({json.loads(line)["cid"] for line in lines.splitlines()})


@pytest.mark.slow
async def test_errors_of_a_large_pinset_need_no_scan_and_no_new_list(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.content.status.surveyor.ALWAYS_FRESH_PINS", 100)
    async with surveying(tmp_path) as cluster:
        await _mixed_pins(cluster)
        survey = await cluster.parts[0].surveyor.statuses(FAILED)
        await cluster.parts[0].surveyor.statuses(TrackerStatus.UNEXPECTEDLY_UNPINNED)

    assert not survey.needs_scan
    assert {"", "pin 5", "pin 6", "pin 9"} == {info.pin.name for info in survey.reported()}
    assert ["cached", "fresh"] == cluster.trackers[2].questions


@pytest.mark.slow
async def test_busy_member_is_not_counted_as_failed(tmp_path: Path, autojump_clock) -> None:
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1))
        cluster.trackers[1].busy_s = 35

        assert {} == await _table(cluster, cluster.parts[0].status.status_all(FAILED))


@pytest.mark.slow
async def test_queued_pin_is_an_error_only_while_the_ipfs_daemon_is_down(
    tmp_path: Path, autojump_clock
) -> None:
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1))
        for tracker in cluster.trackers:
            tracker.special[pin_of(1).cid] = QUEUED
        cluster.trackers[2].outage = "refused"

        found = await _table(cluster, cluster.parts[0].status.status_all(FAILED))

    assert {"pin 1": "- - pin_error"} == found


@pytest.mark.slow
async def test_outage_of_an_ipfs_daemon_is_one_fact(tmp_path: Path, autojump_clock) -> None:
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1), pin_of(2, cluster.peers[0]), pin_of(3))
        cluster.trackers[2].outage = "refused"
        cluster.trackers[2].special[pin_of(3).cid] = QUEUED

        found = await _table(cluster, cluster.parts[0].status.status_all())
        survey = await cluster.parts[0].surveyor.statuses(FAILED)

    assert {
        "pin 1": "pinned pinned cluster_error",
        "pin 2": "pinned remote remote",
        "pin 3": "pinned pinned pin_error",
    } == found
    assert [pin_of(3).cid] == [cid for cid, _ in survey.table.by_cid()]
    assert "refused" == survey.get(pin_of(1).cid).peers[cluster.peers[2]].error


@pytest.mark.slow
async def test_member_that_lags_names_its_pins_itself(tmp_path: Path, autojump_clock) -> None:
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1))
        cluster.world.network.isolate(ServerID(str(cluster.peers[2])))
        await cluster.add(pin_of(2))

        found = await _table(cluster, cluster.parts[0].status.status_all())

    assert {"pin 1": "pinned pinned pinned", "pin 2": "pinned pinned -"} == found


@pytest.mark.slow
async def test_peer_that_lags_claims_no_pin_that_the_others_have_removed(
    tmp_path: Path, autojump_clock
) -> None:
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1))
        cluster.world.network.isolate(ServerID(str(cluster.peers[2])))
        await cluster.world.leader.log_unpin(pin_of(1))
        await trio.sleep(0.2)

        assert {"pin 1": "- - pinned"} == await _table(
            cluster, cluster.parts[2].status.status_all()
        )


@pytest.mark.slow
@pytest.mark.parametrize("most_ops", [4096, 0])
async def test_pin_that_is_added_during_the_survey_is_asked_about(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch, most_ops: int
) -> None:
    """With ``most_ops`` 0, the peer learns only that its pinset has changed."""
    monkeypatch.setattr("raft_over_libp2p.limits.MAX_CHANGE_OPS", most_ops)
    async with surveying(tmp_path) as cluster, trio.open_nursery() as nursery:
        cluster.trackers[1].busy_s, cluster.trackers[1].fetch_s = 1, 60

        async def add_later() -> None:
            await trio.sleep(0.1)
            await cluster.add(pin_of(1))

        nursery.start_soon(add_later)
        found = await _table(cluster, cluster.parts[0].status.status_all())

    assert {"pin 1": "pinned pin_queued pinned"} == found


def _answer_with(cluster: Cluster, *replies: bytes) -> None:
    async def serve(_caller: PeerID, _arguments: object):
        for reply in replies:
            yield reply

    server = RpcServer({}, streams={str(PIN_TRACKER_UNUSUAL): serve})
    cluster.world.swarm.host(cluster.peers[2]).serve(PROTOCOL_ID, server.handle)


_OPENING = ANSWER.encode(
    Opening(applied_index=99, lineage=Lineage("another", 1, ""), has_ipfs=True)
)


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        (("id", 2, "a"), ("id", 3, ""), True),
        (("id", 2, "a"), ("other", 2, "a"), False),
        (("id", 2, "a"), ("", 2, "a"), True),
        (("", 2, "a"), ("", 3, "a"), False),
        (("", 2, "a"), ("", 2, "b"), False),
        (("", 2, ""), ("", 2, ""), False),
    ],
)
def test_history_is_known_by_its_id_or_else_by_its_leader(
    first: tuple, second: tuple, is_same: bool
) -> None:
    assert is_same == is_one_history(Lineage(*first), Lineage(*second))


@pytest.mark.slow
async def test_index_of_another_history_proves_nothing(tmp_path: Path, autojump_clock) -> None:
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1))
        _answer_with(cluster, _OPENING, ANSWER.encode(Closing(1)))

        survey = await cluster.parts[0].surveyor.unusual(is_fresh=False)

    assert set(cluster.peers[:2]) == {each.peer for each in survey.members if each.is_proven}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("replies", "reason"),
    [
        ([], "no opening"),
        ([_OPENING], "incomplete"),
        ([_OPENING, _OPENING], "incomplete"),
        ([_OPENING, encode_bytes(b"\x01")], "malformed"),
        ([_OPENING, ANSWER.encode(Batch([(b"no CID", 4, 0, "", 0, False)]))], "malformed"),
    ],
)
async def test_malformed_list_is_a_failure_of_its_member(
    tmp_path: Path, autojump_clock, replies: list[bytes], reason: str
) -> None:
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1))
        _answer_with(cluster, *replies)

        [info] = await infos_of(cluster.parts[0].status.status_all(FAILED))

    assert [cluster.peers[2]] == list(info.peers)
    assert reason in info.peers[cluster.peers[2]].error


@pytest.mark.slow
async def test_members_stop_when_the_survey_is_cancelled(tmp_path: Path, autojump_clock) -> None:
    async with surveying(tmp_path) as cluster:
        for tracker in cluster.trackers:
            tracker.busy_s = 500
        with trio.move_on_after(1):
            await anext(cluster.parts[0].status.status_all())
        await trio.sleep(2)

        assert [(["fresh"], 0)] * 3 == [(t.questions, t.open_lists) for t in cluster.trackers]


@pytest.mark.slow
async def test_many_reports_go_to_a_file_without_a_name_and_its_failure_blames_no_member(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.pinset.scratch_tables.MAX_MEMORY_BYTES", 16 * 1024)
    async with surveying(tmp_path) as cluster:
        await cluster.add(*map(pin_of, range(300)))
        cluster.trackers[1].special = {pin_of(number).cid: QUEUED for number in range(300)}
        found = await _table(cluster, cluster.parts[0].status.status_all())
        await trio.Path(tmp_path).rmdir()  # This fails if a file is left.

        with pytest.raises(ScratchFailed, match=tmp_path.name):
            await anext(cluster.parts[0].status.status_all())

    assert ["pinned pin_queued pinned"] * 300 == list(found.values())


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(2, range(4)))
async def test_pinned_is_never_false_while_pins_change_and_members_lag(
    tmp_path: Path, autojump_clock, seed: int
) -> None:
    draw, claims = random.Random(seed), 0

    async def disturb(cluster: Cluster) -> None:
        for second in range(10**6):
            holders = draw.sample(cluster.peers, draw.randrange(3))
            pin = pin_of(draw.randrange(8), *holders, timestamp=second * NANOSECONDS_PER_S)
            leader = cluster.world.peers[cluster.peers[0]]
            with suppress(RaftError):
                await draw.choice([leader.log_pin, leader.log_pin, leader.log_unpin])(pin)
            if draw.random() < 0.2:
                cluster.world.network.heal()
                if draw.random() < 0.5:
                    cluster.world.network.isolate(ServerID(str(draw.choice(cluster.peers[1:]))))
            await trio.sleep(draw.random() / 2)

    async with surveying(tmp_path) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(disturb, cluster)
        trackers = dict(zip(cluster.peers, cluster.trackers, strict=True))
        for _ in range(30):
            for tracker in cluster.trackers:
                tracker.busy_s, tracker.fetch_s = draw.random(), draw.random() * 2
            began = trio.current_time()
            for info in await infos_of(draw.choice(cluster.parts).status.status_all()):
                for peer in (peer for peer, one in info.peers.items() if one.status is PINNED):
                    assert trackers[peer].has_held(info.cid, began)
                    claims += 1
        nursery.cancel_scope.cancel()

    assert claims > 30


@pytest.mark.slow
async def test_member_that_fails_several_questions_at_once_is_one_failure(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(_cid: bytes) -> None:
        raise IPFSError("refused")

    async with surveying(tmp_path) as cluster, trio.open_nursery() as nursery:
        cluster.trackers[1].busy_s = 1
        monkeypatch.setattr(cluster.trackers[0], "status", refuse)

        async def add_later() -> None:
            await trio.sleep(0.1)
            await cluster.add(pin_of(1), pin_of(2))

        nursery.start_soon(add_later)
        found = await _table(cluster, cluster.parts[0].status.status_all())

    assert ["cluster_error pinned pinned"] * 2 == list(found.values())


@pytest.mark.slow
async def test_table_that_fails_for_several_members_is_one_error(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.pinset.scratch_tables.MAX_MEMORY_BYTES", 16 * 1024)
    async with surveying(tmp_path / "missing", earlier=(1, 2)) as cluster:
        await cluster.add(*map(pin_of, range(300)))

        with pytest.raises(ScratchFailed):
            await anext(cluster.parts[0].status.status_all())


def test_table_is_not_used_after_a_full_disk() -> None:
    tables = ScratchTables("CREATE TABLE rows (data); PRAGMA max_page_count = 3", None)
    with pytest.raises(ScratchFailed, match="full"):
        tables.write("INSERT INTO rows VALUES (?)", [(bytes(100_000),)])

    with pytest.raises(ScratchFailed, match="full"):
        tables.read("SELECT * FROM rows")


@pytest.mark.slow
async def test_list_of_statuses_that_breaks_off_ends_with_a_line_that_is_no_json(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def first_page(survey: Survey, whole=Survey.pages):
        yield next(whole(survey))
        raise ScratchFailed("the disk\nfailed")

    monkeypatch.setattr(Survey, "pages", first_page)
    async with surveying(tmp_path) as cluster:
        await cluster.add(pin_of(1))
        lines = status_lines(cluster.parts[0].status.status_all())

        assert "pin 1" == json.loads(await anext(lines))["name"]
        assert b"error: the disk failed\n" == await anext(lines)
        with pytest.raises(ScratchFailed):
            await anext(lines)
