"""Metrics, alerts, garbage collection and the connection graph in the JSON of IPFS Cluster 1.1.6."""

from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest

from keys.peer_id import PeerID
from node.content.placement.metric_store import Metric
from node.http.rest.app import build_app
from node.rpc.errors import CallNotSent
from node.rpc.peer_description import IPFSDescription, PeerDescription, encode_description
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.errors import NotAMember, ProposalRefused
from raft_over_libp2p.types import Suffrage
from tests.support.node.fakes import (
    CID_ABSENT,
    A,
    B,
    C,
    FakeConsensus,
    FakeDirectory,
    FakeMonitor,
    api_client,
    api_config,
    client_of,
    fake_backend,
)
from tests.support.node.go_answers import objects_of


async def _get(folder: Path, path: str, *, method: str = "GET", **parts: Any) -> Any:
    app = build_app(fake_backend(FakeConsensus(), api_config(folder), **parts))
    async with client_of(app) as client:
        answer = await client.request(method, path)
    assert 200 == answer.status_code
    return answer.json()


@pytest.mark.parametrize("name", ["ping", "freespace"])
async def test_metric_is_the_json_of_ipfs_cluster(tmp_path: Path, name: str) -> None:
    theirs = objects_of(name)[0][0]
    metric = Metric(
        name=name,
        peer=PeerID.parse(theirs["peer"]),
        value=theirs["value"],
        expires=theirs["expire"],
        weight=theirs["weight"],
        received=theirs["received_at"],
    )

    ours = await _get(tmp_path, f"/monitor/metrics/{name}", monitor=FakeMonitor(metric))

    assert [list(theirs.items())] == [list(each.items()) for each in ours]


async def test_names_of_metrics_are_listed(tmp_path: Path) -> None:
    assert ["ping"] == await _get(tmp_path, "/monitor/metrics")


async def test_unknown_metric_has_no_values(tmp_path: Path) -> None:
    assert [] == await _get(tmp_path, "/monitor/metrics/mood")


async def test_alert_is_a_metric_with_a_time(tmp_path: Path) -> None:
    [alert] = await _get(tmp_path, "/health/alerts")

    assert ("ping", A, "1970-01-01T00:00:01Z") == (
        alert["name"], alert["peer"], alert["triggered_at"],
    )  # fmt: skip


async def test_bandwidth_is_not_measured(tmp_path: Path) -> None:
    assert objects_of("bandwidth") == [await _get(tmp_path, "/health/bandwidth")]


async def test_garbage_collection_tells_what_was_removed(tmp_path: Path) -> None:
    found = await _get(tmp_path, "/ipfs/gc", method="POST")

    [theirs] = objects_of("gc")
    keys = [{"key": CID_ABSENT}, {"error": "disk full"}]
    assert {A: {"peer": A, "peername": "node", "keys": keys}} == found["peer_map"]
    assert {tuple(each) for each in theirs["peer_map"].values()} == {tuple(found["peer_map"][A])}


# -- the connection graph


class _Members:
    """An RPC client that reaches B. B reaches A and its IPFS daemon, which is connected to that of C."""

    async def call(self, peer: PeerID, *_arguments: object, timeout_s: float, **_options) -> bytes:
        return msgpack.packb([PeerID.parse(C).multihash], use_bin_type=False)

    @asynccontextmanager
    async def stream(self, peer: PeerID, *_arguments: object, timeout_s: float):
        if str(peer) != B:
            raise CallNotSent("connection refused")

        async def replies():
            for description in (
                PeerDescription(id=A, peername="a"),
                PeerDescription(id=B, peername="b", ipfs=IPFSDescription(id=B)),
                PeerDescription(id=C, error="connection refused"),
            ):
                yield encode_description(description)

        yield replies()


async def test_connection_graph_shows_what_each_member_reaches(tmp_path: Path) -> None:
    graph = await _get(tmp_path, "/health/graph", rpc=_Members())

    [theirs] = objects_of("graph")
    assert list(theirs) == list(graph)
    assert {
        "cluster_id": A,
        "id_to_peername": {A: "node-a", B: "b"},
        "ipfs_links": {B: [C]},
        "cluster_links": {A: [B], B: [A], C: []},
        "cluster_trust_links": {A: True, B: True, C: True},
        "cluster_to_ipfs": {B: B},
    } == graph


# -- this peer


async def test_missing_ipfs_daemon_has_no_empty_id(tmp_path: Path) -> None:
    """``ipfs-cluster-ctl id`` fails on an empty ID."""
    assert "id" not in (await _get(tmp_path, "/id"))["ipfs"]


async def test_status_tells_why_content_is_not_stored(tmp_path: Path) -> None:
    directory = FakeDirectory(ipfs=IPFSDescription(error="connection refused"))
    async with api_client(FakeConsensus(), tmp_path, directory=directory) as client:
        body = (await client.get("/raft/status")).json()

    assert ("connection refused", 0) == (body["ipfs_error"], body["queued_pins"])


# -- probes of service managers


async def test_probe_for_life_needs_no_leader(tmp_path: Path) -> None:
    async with api_client(FakeConsensus(leader=None), tmp_path) as client:
        assert 204 == (await client.get("/health/live")).status_code


async def test_member_with_a_leader_is_ready(tmp_path: Path) -> None:
    async with api_client(FakeConsensus(), tmp_path) as client:
        answer = await client.get("/health/ready")

    assert (200, {"ready": True}) == (answer.status_code, answer.json())


@pytest.mark.parametrize("reason", [None, "no-ipfs", "draining", "restoring"])
async def test_only_the_probe_for_content_needs_the_content(
    tmp_path: Path, reason: str | None
) -> None:
    backend = fake_backend(
        FakeConsensus(),
        api_config(tmp_path),
        tracker=SimpleNamespace(outage="10.1.2.3 refused" if reason == "no-ipfs" else ""),
        cordon=SimpleNamespace(is_draining=reason == "draining"),
        restore=SimpleNamespace(is_running=reason == "restoring"),
    )
    async with client_of(build_app(backend)) as client:
        plain, answer, wrong = [
            await client.get(f"/health/ready{query}")
            for query in ("", "?content=true", "?content=yes")
        ]

    assert (200, 400) == (plain.status_code, wrong.status_code)
    assert (503 if reason else 200, reason) == (answer.status_code, answer.json().get("reason"))
    assert "10.1.2.3" not in answer.text


def _without_leader(**changes: Any) -> FakeConsensus:
    return FakeConsensus(role=Role.FOLLOWER, leader=None, **changes)


@pytest.mark.parametrize(
    ("consensus", "reason", "message"),
    [
        (_without_leader(), "no-leader", "have not elected a leader"),
        (_without_leader(unreachable=(B, C)), "no-quorum", "reaches 1 of 3 voters"),
        (FakeConsensus(is_disk_full=True), "disk-full", "free some space"),
        (FakeConsensus(is_removed=True), "not-a-member", "raft-node peers add"),
        (FakeConsensus(error=NotAMember("it was removed")), "not-a-member", "it was removed"),
        (FakeConsensus(error=ProposalRefused("applied 3 of 9")), "catching-up", "applied 3 of 9"),
        (FakeConsensus(suffrages={A: Suffrage.STAGING}), "catching-up", "has no vote yet"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_peer_that_is_not_ready_tells_why(
    tmp_path: Path, consensus: FakeConsensus, reason: str, message: str
) -> None:
    async with api_client(consensus, tmp_path) as client:
        answer = await client.get("/health/ready")

    body = answer.json()
    assert (503, False, reason) == (answer.status_code, body["ready"], body["reason"])
    assert message in body["message"]
