"""What Prometheus reads from a peer."""

import math
from pathlib import Path

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families

from keys.peer_id import PeerID
from node.http.rest import metrics
from node.http.rest.app import build_app
from node.rpc.peer_report import MAX_BYTES, SpaceReport
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.errors import InconsistentState
from tests.support.node.fakes import (
    CID_V0,
    CID_V1,
    A,
    B,
    C,
    FakeConsensus,
    FakeTracker,
    api_config,
    client_of,
    fake_backend,
)


async def _get(
    folder: Path,
    consensus: FakeConsensus,
    *,
    tracker: FakeTracker | None = None,
    path: str = "/metrics",
) -> httpx.Response:
    backend = fake_backend(consensus, api_config(folder), tracker=tracker or FakeTracker())
    async with client_of(build_app(backend)) as client:
        return await client.get(path)


async def _metrics(
    folder: Path, consensus: FakeConsensus, tracker: FakeTracker | None = None
) -> dict[str, float]:
    """Return the value of each sample, by its name and the values of its labels."""
    answer = await _get(folder, consensus, tracker=tracker)
    return {
        " ".join([sample.name, *sample.labels.values()]): sample.value
        for family in text_string_to_metric_families(answer.text)
        for sample in family.samples
    }


@pytest.mark.parametrize("path", ["/metrics", "/raft/metrics"])
async def test_metrics_have_the_content_type_of_the_text_format(tmp_path: Path, path: str) -> None:
    answer = await _get(tmp_path, FakeConsensus(), path=path)

    assert (200, "text/plain; version=0.0.4; charset=utf-8") == (
        answer.status_code, answer.headers["content-type"],
    )  # fmt: skip


async def test_durations_are_histograms(tmp_path: Path) -> None:
    values = await _metrics(tmp_path, FakeConsensus())

    assert [0, 1, 1, 1, 0.03] == [
        pytest.approx(values[f"raft_turns_seconds{suffix}"])
        for suffix in ("_bucket 0.025", "_bucket 0.05", "_bucket +Inf", "_count", "_sum")
    ]


async def test_leader_tells_lag_and_reachability_of_each_other_member(tmp_path: Path) -> None:
    values = await _metrics(tmp_path, FakeConsensus())

    assert {"raft_peer_is_reachable": (1, 0), "raft_peer_lag_entries": (0, 5)} == {
        name: (values[f"{name} {B}"], values[f"{name} {C}"])
        for name in ("raft_peer_is_reachable", "raft_peer_lag_entries")
    }
    assert f"raft_peer_is_reachable {A}" not in values


async def test_follower_does_not_know_the_lag(tmp_path: Path) -> None:
    values = await _metrics(tmp_path, FakeConsensus(role=Role.FOLLOWER, leader=B))

    assert 1 == values[f"raft_peer_is_reachable {B}"]
    assert not [name for name in values if name.startswith("raft_peer_lag")]


async def test_margin_of_the_quorum_can_be_computed(tmp_path: Path) -> None:
    values = await _metrics(tmp_path, FakeConsensus())

    assert (3, 2, 2) == tuple(
        values[f"raft_{name}"] for name in ("voters", "quorum", "voters_reachable")
    )


async def test_pins_are_counted_by_state(tmp_path: Path) -> None:
    cid = parse_cid(CID_V0)
    running = PinInfo(cid=cid, status=TrackerStatus.PINNING, since=1, peer=PeerID.parse(A))
    tracker = FakeTracker(queue_length=5, failures=(2, "no space"), pinning=[running])
    pins = PinState([Pin(cid=cid), Pin(cid=parse_cid(CID_V1))])

    values = await _metrics(tmp_path, FakeConsensus(pins=pins), tracker)

    assert (2, 5, 1, 2) == tuple(
        values[f"ipfscluster_pins{state}"]
        for state in ("", "_pin_queued", "_pinning", "_pin_error")
    )


async def test_number_of_pins_is_missing_if_the_pinset_is_inconsistent(tmp_path: Path) -> None:
    class Inconsistent(FakeConsensus):
        def state(self) -> PinState:
            raise InconsistentState("an entry cannot be decoded")

    values = await _metrics(tmp_path, Inconsistent())

    assert ("ipfscluster_pins" in values, values["ipfscluster_pins_pin_error"]) == (False, 0)


@pytest.mark.linux  # prometheus_client reads these metrics from /proc.
async def test_process_has_the_usual_metrics(tmp_path: Path) -> None:
    values = await _metrics(tmp_path, FakeConsensus())

    for name in ("cpu_seconds_total", "resident_memory_bytes", "open_fds", "start_time_seconds"):
        assert 0 < values[f"process_{name}"]


@pytest.mark.parametrize(("max_bytes", "limit"), [(100, 100), (MAX_BYTES, math.inf)])
def test_metrics_have_the_limit_and_the_pinned_bytes(max_bytes: int, limit: float) -> None:
    space = SpaceReport(used_bytes=70, limit_bytes=max_bytes, pinned_bytes=50, unsized_pins=2)

    values = {each.name: each.samples[0].value for each in metrics._space(space)}

    assert {
        "ipfscluster_ipfs_limit_bytes": limit,
        "ipfscluster_ipfs_used_bytes": 70,
        "ipfscluster_pinned_bytes": 50,
        "ipfscluster_pins_unsized": 2,
    } == values


async def test_metrics_leave_out_sizes_that_are_not_known(tmp_path: Path) -> None:
    values = await _metrics(tmp_path, FakeConsensus())

    assert not values.keys() & {"ipfscluster_ipfs_limit_bytes", "ipfscluster_pinned_bytes"}
