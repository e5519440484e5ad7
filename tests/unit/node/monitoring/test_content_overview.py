"""What the overview and the metrics say about copies, full IPFS daemons, leftovers and clocks."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from node.cli.overview import print_overview
from node.content.counts.copy_counts import CopyCounts, GroupCounts
from node.content.members.member_space import MemberSpace
from node.content.members.member_trackers import MemberTrackers
from node.ipfs.blocks import RepoStat
from node.ipfs.repo_info import encode_repo_stat
from node.monitoring.slow_disks import late_members
from node.rpc.asking import ask_description
from node.rpc.errors import CallTimedOut, RemoteError
from node.rpc.peer_description import IPFSDescription, PeerDescription
from node.rpc.peer_report import (
    ContentReport,
    KuboReport,
    LeaderReport,
    MemberReport,
    PeerReport,
    SpaceReport,
    encode_report,
)
from node.rpc.pin_status import encode_pin_info
from node.rpc.wire import ErrorType, encode_bytes
from node.space.advice import DISK_FULL, INFERRED_DISK_FULL, LIMIT_REACHED
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import raw_sha256_cid
from tests.support.kubo.stocked import stocked_kubo
from tests.support.node.accounts import account_of
from tests.support.node.cluster_fakes import Client
from tests.support.node.fakes import (
    A,
    B,
    C,
    FakeConsensus,
    FakeContent,
    FakeDirectory,
    space_of,
)
from tests.unit.node.monitoring.overview_rig import OTHER, OWN, counts_with, gathered, metrics_with

SPACES = [
    (9, "no provider", ""),
    (10, "no provider", LIMIT_REACHED),
    (9, "pin: write /ipfs/blocks/.temp/temp-1: no space left on device", INFERRED_DISK_FULL),
]


def _failed(error: str) -> PinInfo:
    return PinInfo(
        cid=raw_sha256_cid(b""), status=TrackerStatus.PIN_ERROR, since=1, peer=OWN, error=error
    )


@pytest.mark.parametrize(
    ("counts", "said"),
    [
        (counts_with(), "safe: every pin has all its copies"),
        (counts_with(age_s=3600, took_s=200, pause_s=4000), "safe: every pin has all its copies"),
        (None, "unknown: the copies are not counted yet"),
        (counts_with(age_s=60), "unknown: the counts are out of date"),
        (counts_with(holders=(A, C)), "unknown: node-c does not respond"),
        (counts_with(holders=("gone",)), "unknown: a holder left the cluster after the count"),
        (counts_with(unknown=1, unknown_members={B: "it lags"}), "unknown: node-b: it lags"),
        (counts_with(index=6), "pending: the latest changes are not counted yet"),
        (counts_with(new=1), "pending: new pins are being stored"),
        (counts_with(too_few=2), "degraded: 2 pins have too few copies"),
        (counts_with(too_few=2, none=1), "missing: 1 pin has no copy"),
    ],
)
async def test_content_is_safe_only_by_current_and_complete_counts(
    counts: CopyCounts | None, said: str
) -> None:
    body = await gathered(counts=lambda: counts)

    assert said == "{verdict}: {reason}".format(**body["copies"])


async def test_verdict_does_not_blame_the_ipfs_daemon_for_an_unwritable_record() -> None:
    body = await gathered(counts=counts_with, ipfs_error=lambda: "cannot write ipfs-pins.sqlite")

    assert "node-a cannot confirm its copies" == body["copies"]["reason"]
    assert "node-a: cannot write ipfs-pins.sqlite" in body["problems"]


async def test_peer_without_a_leader_does_not_call_the_content_safe() -> None:
    body = await gathered(leader=None, counts=lambda: counts_with(holders=(A,)))

    assert "unknown" == body["copies"]["verdict"]


@pytest.mark.parametrize(
    ("counts", "is_stale"), [(counts_with(), 0), (counts_with(age_s=60), 1), (None, 1)]
)
async def test_metrics_have_no_stale_counts(
    tmp_path: Path, counts: CopyCounts | None, is_stale: int
) -> None:
    text = await metrics_with(tmp_path, counts=lambda: counts)

    assert f"\nipfscluster_copies_are_stale {is_stale}.0" in text
    assert is_stale != ('ipfscluster_pins_by_copies{copies="complete"} 5.0' in text)


async def test_overview_tells_space_leftovers_drain_and_clock_of_another_member() -> None:
    content = ContentReport(why_full=DISK_FULL, leftovers=4, is_draining=True)
    report = PeerReport(has_ipfs=True, is_disk_full=False, leader=None, content=content)
    client = Client({(OTHER, "Cluster.Report"): encode_report(report)})

    body = await gathered(client, clock_offsets_s=lambda: {OTHER: -90.2})

    assert [False, True, None] == [member["is_draining"] for member in body["members"]]
    assert body["problems"][1:] == [
        f"node-b: {DISK_FULL}",
        "node-b: its clock is 90 s behind; set it with NTP",
        "node-b: 4 leftover pins; run `raft-node pin leftovers` there",
    ]


@pytest.mark.parametrize(
    ("size_bytes", "is_disk_full", "problem"),
    [(9, False, ""), (10, False, LIMIT_REACHED), (9, True, DISK_FULL)],
)
async def test_own_full_ipfs_daemon_is_shown(
    tmp_path: Path, size_bytes: int, is_disk_full: bool, problem: str
) -> None:
    async with stocked_kubo() as (kubo, ipfs), trio.open_nursery() as nursery:
        kubo.overhead_bytes, kubo.limit_bytes, account_of(ipfs).is_disk_full = (
            size_bytes,
            10,
            is_disk_full,
        )
        space = space_of(ipfs)
        nursery.start_soon(space.tasks[0].run)
        await space.repo_stat()

        body = await gathered(space=space)
        metrics = await metrics_with(tmp_path, space=space)
        nursery.cancel_scope.cancel()

    own = body["members"][0]
    assert ("full" if problem else "ok", problem) == (own["ipfs"], own["problem"])
    assert f"\nipfscluster_ipfs_is_full {bool(problem):d}.0" in metrics
    fitting = "node-a: set Kubo's Datastore.StorageMax to a size that fits its disk"
    assert is_disk_full == (fitting in body["problems"])


async def test_full_member_of_release_0_4_gets_advice_that_frees_space() -> None:
    why_full = "IPFS is full; raise Datastore.StorageMax, or remove pins"
    content = ContentReport(why_full=why_full, leftovers=0, is_draining=False)
    report = PeerReport(has_ipfs=True, is_disk_full=False, leader=None, content=content)

    body = await gathered(Client({(OTHER, "Cluster.Report"): encode_report(report)}))

    assert "`raft-node ipfs gc`" in body["members"][1]["problem"]


@pytest.mark.parametrize("movable", [None, {A: (), B: ()}, {A: (), B: (0,)}])
@pytest.mark.parametrize(
    "text",
    [
        "IPFS is full; raise Datastore.StorageMax, or remove pins",
        "IPFS is full; add a member and run `raft-node pin rebalance`, raise StorageMax, or remove pins",
    ],
    ids=["0.4", "0.5"],
)
async def test_rebalance_is_advised_only_if_a_copy_can_move(monkeypatch, text, movable) -> None:
    monkeypatch.setattr(FakeContent, "has_default_factor", False)
    content = ContentReport(why_full=text, leftovers=0, is_draining=False)
    report = PeerReport(has_ipfs=True, is_disk_full=False, leader=None, content=content)
    client = Client({(OTHER, "Cluster.Report"): encode_report(report)})

    body = await gathered(client, counts=lambda: movable and counts_with(movable=movable))

    problem = body["members"][1]["problem"]
    assert bool(movable and movable[B]) == ("rebalance" in problem) == ("add a member" in problem)
    assert "raise StorageMax, or remove pins" in problem


@pytest.mark.parametrize(
    ("lacking", "takers", "helps"), [((A,), (), False), ((A,), (1,), True), ((A, B), (), True)]
)
async def test_repair_is_not_advised_for_pins_that_only_wait_for_room(
    lacking, takers, helps
) -> None:
    counts = counts_with(
        too_few=1, lacking=lacking, movable={A: takers, B: ()}, waits_for_room=True
    )

    body = await gathered(counts=lambda: counts, why_waiting=lambda: "pins wait for room")

    assert "node-a: pins wait for room" in body["problems"]
    assert "a repair waits for room" in " ".join(body["notes"])
    assert helps == ("repair" in " ".join(body["problems"]))


async def test_managed_kubo_on_a_full_disk_needs_no_other_limit() -> None:
    content = ContentReport(
        why_full=DISK_FULL,
        leftovers=0,
        is_draining=False,
        space=SpaceReport(used_bytes=1, limit_bytes=9),
        kubo=KuboReport(key_fingerprint=""),
    )
    report = PeerReport(has_ipfs=True, is_disk_full=False, leader=None, content=content)

    body = await gathered(Client({(OTHER, "Cluster.Report"): encode_report(report)}))

    assert [f"node-b: {DISK_FULL}"] == body["problems"][1:]


async def test_kubo_that_waits_for_its_disk_is_a_problem_of_its_member() -> None:
    kubo = KuboReport(key_fingerprint="", sync_error="I/O error")
    content = ContentReport(why_full="", leftovers=0, is_draining=False, kubo=kubo)
    report = PeerReport(has_ipfs=True, is_disk_full=False, leader=None, content=content)

    body = await gathered(Client({(OTHER, "Cluster.Report"): encode_report(report)}))

    problem = "node-b: its Kubo takes no pins until its disk works again, which may need a new mount: I/O error"
    assert problem in body["problems"]


async def test_obstacle_of_the_automatic_collection_is_a_problem_of_its_member() -> None:
    content = ContentReport(why_full="", leftovers=0, is_draining=False, gc_obstacle="theirs")
    report = PeerReport(has_ipfs=True, is_disk_full=False, leader=None, content=content)
    client = Client({(OTHER, "Cluster.Report"): encode_report(report)})

    body = await gathered(client, gc_obstacle=lambda: "ours")

    assert ["node-a: ours", "node-b: theirs"] == body["problems"][-2:]


@pytest.mark.parametrize(("size_bytes", "error", "problem"), SPACES)
@pytest.mark.parametrize(
    "report",
    [
        RemoteError("rpc: can't find method Report", ErrorType.SERVER),
        encode_bytes(b'{"has_ipfs": true, "is_disk_full": false, "leader": null}'),
    ],
    ids=["go", "earlier-release"],
)
async def test_member_that_reports_no_space_is_asked_for_it(
    report: object, size_bytes: int, error: str, problem: str
) -> None:
    client = Client()
    client.replies[OTHER, "Cluster.Report"] = report
    client.replies[OTHER, "PinTracker.StatusAll"] = [encode_pin_info(_failed(error))]
    client.replies[OTHER, "IPFSConnector.RepoStat"] = encode_repo_stat(
        RepoStat(size_bytes=size_bytes, max_bytes=10)
    )

    other = (
        await gathered(
            client,
            other_space=MemberSpace(MemberTrackers(FakeConsensus(peer_id=OWN), None, client, None)),
        )
    )["members"][1]

    assert (problem, None) == (other["problem"], other["leftovers"])
    assert other["free_bytes"] == (0 if problem else 1)


@pytest.mark.parametrize(
    ("space", "limit_bytes"),
    [
        ({"used_bytes": 4, "free_bytes": 16}, 20),
        ({"used_bytes": 12, "free_bytes": 0}, 10),
        ({"used_bytes": None, "free_bytes": 5}, None),
    ],
    ids=["derived", "asked-if-full", "store"],
)
async def test_member_of_release_0_4_shows_its_limit(space: dict, limit_bytes: int | None) -> None:
    content = {"why_full": "", "leftovers": 0, "is_draining": False, "space": space}
    report = {"has_ipfs": True, "is_disk_full": False, "leader": None, "content": content}
    client = Client({(OTHER, "Cluster.Report"): encode_bytes(json.dumps(report).encode())})
    stat = RepoStat(size_bytes=12, max_bytes=10)
    client.replies[OTHER, "IPFSConnector.RepoStat"] = encode_repo_stat(stat)
    asker = MemberSpace(MemberTrackers(FakeConsensus(peer_id=OWN), None, client, None))

    other = (await gathered(client, other_space=asker))["members"][1]

    assert (limit_bytes, None) == (other["limit_bytes"], other["pinned_bytes"])


async def test_overview_shows_the_sizes_that_a_member_reports() -> None:
    space = SpaceReport(limit_bytes=9, pinned_bytes=5, unsized_pins=2, largest_bytes=3)
    content = ContentReport(why_full="", leftovers=0, is_draining=False, space=space)
    report = PeerReport(has_ipfs=True, is_disk_full=False, leader=None, content=content)

    other = (await gathered(Client({(OTHER, "Cluster.Report"): encode_report(report)})))["members"][
        1
    ]

    names = "limit_bytes", "pinned_bytes", "unsized_pins", "largest_pin_bytes"
    assert [9, 5, 2, 3] == [other[name] for name in names]


@pytest.mark.parametrize(("ipfs_id", "used_bytes"), [(C, 4), (B, None)], ids=["kubo", "store"])
async def test_member_of_release_0_3_shows_its_space_until_the_measurement_is_old(
    autojump_clock, monkeypatch, ipfs_id: str, used_bytes: int | None
) -> None:
    described = PeerDescription(id=B, ipfs=IPFSDescription(id=ipfs_id))
    monkeypatch.setattr(FakeDirectory, "latest", lambda *_: described)
    client, content = Client(), ContentReport(why_full="", leftovers=0, is_draining=False)
    client.replies[OTHER, "Cluster.Report"] = encode_report(
        PeerReport(has_ipfs=True, is_disk_full=False, leader=None, content=content)
    )
    stat = RepoStat(size_bytes=4, max_bytes=10)
    client.replies[OTHER, "IPFSConnector.RepoStat"] = encode_repo_stat(stat)
    space = MemberSpace(MemberTrackers(FakeConsensus(peer_id=OWN), None, client, None))

    fresh = (await gathered(client, other_space=space))["members"][1]
    client.replies[OTHER, "IPFSConnector.RepoStat"] = RemoteError("down", ErrorType.SERVER)
    await trio.sleep(60)
    old = (await gathered(client, other_space=space))["members"][1]

    assert (fresh["used_bytes"], fresh["free_bytes"]) == (used_bytes, 6)
    assert fresh["limit_bytes"] == (used_bytes and 10)
    assert (old["used_bytes"], old["free_bytes"]) == (None, None)


async def test_members_that_share_an_ipfs_daemon_are_named_and_not_safe(monkeypatch) -> None:
    shared = FakeDirectory().latest(OWN)
    monkeypatch.setattr(FakeDirectory, "latest", lambda *_: shared)

    body = await gathered(counts=counts_with)

    assert "degraded" == body["copies"]["verdict"]
    assert "node-a, node-b and node-c share one IPFS daemon" in str(body["problems"])


async def test_go_member_that_does_not_describe_itself_is_a_problem(monkeypatch) -> None:
    timeout = CallTimedOut(f"{B} did not answer in time")
    silent = await ask_description(Client({(OTHER, "Cluster.ID"): timeout}), OTHER)
    monkeypatch.setattr(FakeDirectory, "latest", lambda *_: silent)

    assert "node-b: it did not describe itself" in str((await gathered())["problems"])


_SPREAD = GroupCounts(groups=2, certain_groups=2)
_CROWDED = GroupCounts(groups=2, certain_groups=1, in_one_group=1, spreadable=1)


@pytest.mark.parametrize(
    ("counts", "members", "group", "words"),
    [
        (counts_with(certain_copies=3, spread=_SPREAD), 2, True, "any 2 members, or of a group\n"),
        (
            counts_with(certain_copies=2, spread=_CROWDED),
            1,
            False,
            "one member, but not of a group\n",
        ),
        (counts_with(certain_copies=1, spread=_CROWDED, new=1), 0, False, "a single certain copy"),
        (
            counts_with(certain_copies=3, spread=_SPREAD, holders=(A, C)),
            1,
            None,
            "any one member\n",
        ),
        (counts_with(certain_copies=2), 1, None, "any one member\n"),
        (counts_with(certain_copies=2, spread=_SPREAD, new=1), None, None, ""),
        (counts_with(certain_copies=2, spread=_SPREAD, index=6), None, None, ""),
        (counts_with(certain_copies=2, spread=_SPREAD, age_s=60), None, None, ""),
    ],
)
async def test_status_promises_to_survive_only_what_every_pin_survives(
    capsys: pytest.CaptureFixture[str],
    counts: CopyCounts,
    members: int | None,
    group: bool | None,
    words: str,
) -> None:
    body = await gathered(counts=lambda: counts)
    print_overview(body, is_verbose=False)

    assert (members, group) == (
        body["copies"]["survives_members"],
        body["copies"]["survives_group"],
    )
    assert bool(words) == bool(body["copies"]["survival"])
    assert words in capsys.readouterr().out


@pytest.mark.parametrize("write_s", [0.0, 2.0])
async def test_disk_is_slow_if_only_the_leader_reports_that(write_s: float) -> None:
    late = late_members(SimpleNamespace(peers=[SimpleNamespace(peer=A, disk_write_s=write_s)]))
    seen = MemberReport(
        is_reachable=True,
        lag_entries=1,
        lag_s=1,
        problem=late.get(A, "catches up"),
        last_failure="",
        last_failure_s=None,
    )
    led = LeaderReport(
        since="2026-01-01T00:00:00Z",
        reason="",
        commit_p99_s=None,
        members={A: seen},
        round_trip_s=0,
    )
    report = encode_report(PeerReport(has_ipfs=True, is_disk_full=False, leader=led))

    body = await gathered(Client({(OTHER, "Cluster.Report"): report}), B)

    assert bool(write_s) == body["members"][0]["is_disk_slow"]
