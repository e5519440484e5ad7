"""Why a member lags, as the leader sees it, and how long recent writes took."""

from dataclasses import replace

import pytest

from node.monitoring.reachability import member_reports
from node.monitoring.write_history import RecentLatency
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.raft.metrics import Metrics
from raft_over_libp2p.types import WriteID
from tests.support.node.fakes import B, FakeConsensus


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({}, ""),
        ({"lag_entries": 12, "lag_s": 0.3}, ""),
        ({"lag_entries": 12, "lag_s": 4.0}, "catches up: 12 entries are missing"),
        (
            {"snapshot_bytes_sent": 1 << 20, "snapshot_bytes_total": 5 << 19},
            "receives a snapshot: 1.0 of 2.5 MiB",
        ),
        ({"last_error": "the log is damaged"}, "the log is damaged"),
        ({"last_contact_s": 9.0}, "does not respond for 9 s"),
        (
            {"is_connected": False, "last_contact_s": 600.0, "last_error": "Connection refused"},
            "does not respond for 10 min: Connection refused",
        ),
    ],
)
def test_leader_tells_why_a_member_lags(changes: dict[str, object], problem: str) -> None:
    status = FakeConsensus().status()
    peer = replace(status.peers[B], **changes)

    reports = member_reports(replace(status, peers={B: peer}))

    assert problem == reports[B].problem


def test_follower_reports_no_members() -> None:
    assert {} == member_reports(FakeConsensus(role=Role.FOLLOWER).status())


def test_latency_covers_only_the_writes_since_the_oldest_sample() -> None:
    metrics, latency = Metrics(), RecentLatency()

    def write(number: int, seconds: float) -> None:
        metrics._being_written.append((WriteID(number), 0.0))
        metrics.persisted(WriteID(number), seconds)

    write(1, 2.0)
    latency.sample(metrics.snapshot())
    before = latency.fsync_p99_s(metrics.snapshot())
    write(2, 0.003)

    assert before is None
    assert 0.0025 < latency.fsync_p99_s(metrics.snapshot()) <= 0.005
