"""Prometheus' own tool accepts the metrics and the alerts."""

import subprocess
from pathlib import Path

import pytest

from node.content.counts.copy_counts import CopyCounts
from node.http.rest.app import build_app
from node.rpc.peer_report import ChecksReport
from tests.support.node.fakes import (
    FakeConsensus,
    ListingTracker,
    api_config,
    client_of,
    fake_backend,
    fake_overview,
)
from tests.support.paths import PROJECT
from tests.support.processes.go_build import build_promtool, go_command
from tests.unit.node.monitoring.sample_tasks import three_tasks

ALERTS = PROJECT / "docs/alerts.yml"

pytestmark = [
    pytest.mark.go,
    pytest.mark.timeout(60, func_only=True),  # The build has a limit of its own.
]


@pytest.fixture(scope="module")
def promtool() -> Path:
    """Return the binary."""
    if go_command() is None:
        pytest.skip("go is not installed: promtool cannot be built")
    return build_promtool()


def _check(promtool: Path, *arguments: str, text: str = "") -> None:
    done = subprocess.run([promtool, *arguments], input=text, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


async def test_metrics_pass_the_check(promtool: Path, tmp_path: Path, autojump_clock) -> None:
    consensus, tracker = FakeConsensus(), ListingTracker()
    checks = ChecksReport(oldest_check_age_s=1)
    overview = fake_overview(
        consensus, None, tracker, counts=CopyCounts, leftovers=lambda: 0, checks=lambda: checks
    )
    tasks = await three_tasks()
    overview.member_tasks = lambda: tasks
    backend = fake_backend(consensus, api_config(tmp_path), tracker=tracker, overview=overview)
    async with client_of(build_app(backend)) as client:
        text = (await client.get("/metrics")).text

    _check(promtool, "check", "metrics", text=text)


def test_alert_rules_pass_the_check(promtool: Path) -> None:
    _check(promtool, "check", "rules", "--lint=all", "--lint-fatal", str(ALERTS))


def test_alerts_fire_when_they_should(promtool: Path) -> None:
    _check(promtool, "test", "rules", str(ALERTS.with_name("alerts_test.yml")))
