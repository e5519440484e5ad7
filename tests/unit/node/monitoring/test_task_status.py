"""What the report, the overview, `status --verbose` and the metrics say about background tasks."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from node.cli.overview import print_tasks
from node.http.rest.metrics import MetricsHandlers
from node.monitoring.task_status import failing_tasks, task_status
from node.rpc.methods import PEER_REPORT
from node.rpc.peer_report import ContentReport, FailingTasks, PeerReport, encode_report
from node.rpc.wire import decode_bytes
from node.space.advice import DISK_FULL, LIMIT_REACHED
from raft_over_libp2p.errors import MalformedMessage
from tests.support.node.cluster_fakes import Client
from tests.support.node.fakes import A, FakeConsensus, ListingTracker, api_config, fake_backend
from tests.unit.node.monitoring.overview_rig import OTHER, gathered
from tests.unit.node.monitoring.sample_tasks import ERROR, three_tasks

HEALTHY = PeerReport(has_ipfs=True, is_disk_full=False, leader=None)
CONTENT = ContentReport(why_full="", leftovers=0, is_draining=False)


async def test_table_has_a_line_for_each_task_and_escapes_errors(autojump_clock, capsys) -> None:
    print_tasks(list(map(task_status, await three_tasks())))

    assert capsys.readouterr().out.splitlines() == [
        "TASK  STATE     LAST SUCCESS  QUEUE  FAILURES  LAST ERROR",
        "good  ok        2 min ago         -         0",
        r"late  retrying  -                 -         1  30 s ago: bad\x1b[2J\nnews",
        r"bad   failing   -                 7         3  10 s ago: bad\x1b[2J\nnews",
    ]


async def test_metrics_have_the_known_values_and_no_error(autojump_clock, tmp_path: Path) -> None:
    good, _, bad = await three_tasks()
    backend = fake_backend(FakeConsensus(), api_config(tmp_path), tracker=ListingTracker())
    backend.overview.member_tasks = lambda: (good, bad)

    lines = MetricsHandlers(backend).text().decode().splitlines()

    assert [line for line in lines if line.startswith("ipfscluster_task_")] == [
        'ipfscluster_task_is_failing{task="good"} 0.0',
        'ipfscluster_task_is_failing{task="bad"} 1.0',
        'ipfscluster_task_failures_total{task="good"} 0.0',
        'ipfscluster_task_failures_total{task="bad"} 3.0',
        'ipfscluster_task_last_success_age_seconds{task="good"} 130.0',
        'ipfscluster_task_queue_length{task="bad"} 7.0',
    ]


async def test_report_has_a_field_for_tasks_only_while_one_keeps_failing(autojump_clock) -> None:
    tasks = await three_tasks()

    quiet, failing = (
        encode_report(replace(HEALTHY, failing_tasks=failing_tasks(some)))
        for some in (tasks[:2], tasks)
    )

    assert "failing_tasks" not in json.loads(decode_bytes(quiet))
    assert PEER_REPORT.reply.decode(failing).failing_tasks == FailingTasks(
        count=1, name="bad", error=ERROR
    )


@pytest.mark.parametrize("wrong", [{"count": -1}, {"name": "x" * 129}, {"error": "x" * 1025}])
def test_report_of_failing_tasks_is_bounded(wrong: dict) -> None:
    failing = replace(FailingTasks(count=1, name="scrub", error=""), **wrong)

    with pytest.raises(MalformedMessage):
        PEER_REPORT.reply.decode(encode_report(replace(HEALTHY, failing_tasks=failing)))


@pytest.mark.parametrize(
    ("fields", "leader", "is_shown"),
    [
        ({}, A, True),
        ({"content": replace(CONTENT, why_full=LIMIT_REACHED)}, A, True),
        ({}, None, False),
        ({"is_disk_full": True}, A, False),
        ({"not_ready": "loading"}, A, False),
        ({"content": replace(CONTENT, ipfs_error="connection refused")}, A, False),
        ({"content": replace(CONTENT, why_full=DISK_FULL)}, A, False),
    ],
)
async def test_ten_failing_tasks_are_one_problem_unless_their_cause_is_shown(
    fields: dict, leader: str | None, is_shown: bool
) -> None:
    async def problems(failing: FailingTasks | None) -> list[str]:
        report = encode_report(replace(HEALTHY, failing_tasks=failing, **fields))
        return (await gathered(Client({(OTHER, "Cluster.Report"): report}), leader))["problems"]

    shown = await problems(FailingTasks(count=10, name="expiry", error=f"{A} refuses"))

    added = ["node-b: the background tasks expiry and 9 more keep failing: node-a refuses"]
    assert shown == await problems(None) + (added if is_shown else [])
