"""`raft-node health` and `ipfs gc` with the answers of a real Go peer."""

import json
from pathlib import Path

import pytest

from node.content.upkeep.garbage_collection import UNLISTED
from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, ndjson


def test_health_ready_succeeds_only_while_the_peer_is_ready(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["GET /health/ready"] = ndjson({"ready": True})
    assert (0, "ready\n", "") == run("--host", daemon.url, "health", "ready")

    obstacle = b'{"ready": false, "reason": "no-leader", "message": "no leader yet"}'
    daemon.answers["GET /health/ready"] = Answer(obstacle, 503)
    ran = run("--host", daemon.url, "health", "ready")

    assert (1, "", "error: not ready: no leader yet\n") == ran


def test_health_metrics_lists_the_names_of_metrics(run: Run, daemon: FakeDaemon) -> None:
    assert (0, "freespace\nping\n", "") == run("--host", daemon.url, "health", "metrics")


@pytest.mark.parametrize(("name", "value"), [("ping", "clusterpeer-a"), ("freespace", "1.1 TB")])
def test_health_metrics_shows_a_metric_of_each_peer(
    run: Run, daemon: FakeDaemon, name: str, value: str
) -> None:
    heading, first, *_ = run("--host", daemon.url, "health", "metrics", name).out.splitlines()

    assert ["PEER", "EXPIRES", "VALUE"] == heading.split()
    assert first.endswith(value)


def test_health_alerts_lists_expired_metrics(run: Run, daemon: FakeDaemon) -> None:
    alert = {"peer": "12D3", "name": "ping", "triggered_at": "2026-12-17T21:00:00.123Z"}
    daemon.answers["GET /health/alerts"] = ndjson([alert])

    shown = run("--host", daemon.url, "health", "alerts")
    in_json = run("--host", daemon.url, "health", "alerts", "--json")

    assert "PEER  METRIC  SINCE\n12D3  ping    2026-12-17T21:00:00\n" == shown.out
    assert alert == json.loads(in_json.out)


def test_health_bandwidth_lists_protocols(run: Run, daemon: FakeDaemon) -> None:
    used = {"total_in": 2_000_000, "total_out": 10, "rate_in": 1.5, "rate_out": 0}
    daemon.answers["GET /health/bandwidth"] = ndjson({"/raft": used})

    _, row = run("--host", daemon.url, "health", "bandwidth").out.splitlines()

    assert "/raft 2.0 MB 10 bytes 1 byte 0 bytes" == " ".join(row.split())


def test_health_bandwidth_of_a_peer_that_counts_nothing_is_empty(
    run: Run, daemon: FakeDaemon
) -> None:
    assert 0 == run("--host", daemon.url, "health", "bandwidth").code


def test_health_graph_writes_a_dot_file(run: Run, daemon: FakeDaemon, tmp_path: Path) -> None:
    graph = daemon.example("graph")
    peer, other, _ = graph["cluster_links"]
    graph["ipfs_links"][peer] = [other, "12D3Outside"]
    daemon.answers["GET /health/graph"] = ndjson(graph)
    file = tmp_path / "graph.dot"

    run("--host", daemon.url, "health", "graph", "-f", str(file))
    complete = run("--host", daemon.url, "health", "graph", "--all-ipfs-peers").out

    lines = file.read_text().splitlines()
    assert f'  "{peer}" [shape=box, label="clusterpeer-a {peer[-6:]}"]' in lines
    assert f'  "{peer}" -> "{other}"' in lines
    assert f'  "ipfs {peer}" -> "ipfs {other}"' in lines
    assert "Outside" not in file.read_text()
    assert f'  "ipfs {peer}" -> "ipfs 12D3Outside"' in complete.splitlines()


def test_health_graph_writes_json_to_the_file(run: Run, daemon: FakeDaemon, tmp_path: Path) -> None:
    graph, file = daemon.example("graph"), tmp_path / "graph.json"
    daemon.answers["GET /health/graph"] = ndjson(graph)

    ran = run("--host", daemon.url, "health", "graph", "--json", "-f", str(file))

    assert (0, "", graph) == (ran.code, ran.out, json.loads(file.read_text()))


@pytest.mark.linux  # Only Linux has /dev/full.
def test_health_graph_fails_on_a_full_disk(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["GET /health/graph"] = ndjson(daemon.example("graph"))

    ran = run("--host", daemon.url, "health", "graph", "-f", "/dev/full")

    assert (1, True) == (ran.code, "No space left" in ran.err)


def test_health_graph_keeps_names_readable_and_inside_their_labels(run: Run, daemon: FakeDaemon):
    graph = daemon.example("graph")
    peer = next(iter(graph["cluster_links"]))
    graph["id_to_peername"][peer] = '東京 "&lt;" \\N\x1b'
    daemon.answers["GET /health/graph"] = ndjson(graph)

    dot = run("--host", daemon.url, "health", "graph").out

    assert rf'label="東京 \"&amp;lt;\" \\N\\x1b {peer[-6:]}"]' in dot


def test_ipfs_gc_shows_what_each_peer_removed(run: Run, daemon: FakeDaemon) -> None:
    keys = [{"key": "Qm"}, {"error": "block is locked"}]
    peers = {"12A": {"peername": "node-a", "keys": keys}, "12B": {"keys": None, "error": "down"}}
    daemon.answers["POST /ipfs/gc"] = ndjson({"peer_map": peers})

    ran = run("--host", daemon.url, "ipfs", "gc", "--local")

    assert ran.out == (
        "PEER    BLOCKS REMOVED  ERROR\n"
        "node-a               1  block is locked\n"
        "12B                  0  down\n"
    )
    assert "true" == daemon.requests[0].query["local"]
    assert (1, "error: garbage collection failed on 2 of 2 peers\n") == (ran.code, ran.err)


@pytest.mark.parametrize("output", ["text", "json"])
def test_refused_ipfs_gc_names_the_pins_and_fails(run: Run, daemon: FakeDaemon, output: str):
    refusal = {"keys": [], "error": "refused", "pins": [{"cid": "QmA", "reason": "no copy"}]}
    daemon.answers["POST /ipfs/gc"] = ndjson({"peer_map": {"12A": refusal, "12B": refusal}})

    ran = run("--host", daemon.url, "--enc", output, "ipfs", "gc")

    assert 1 == ran.code
    assert ran.out.endswith("PIN  REASON\nQmA  no copy\n") if output == "text" else "QmA" in ran.out
    assert "force" not in daemon.requests[0].query


def test_forced_ipfs_gc_counts_the_blocks_that_are_not_listed(run: Run, daemon: FakeDaemon) -> None:
    keys = [{"key": "Qm"}, {"error": f"7{UNLISTED}"}]
    daemon.answers["POST /ipfs/gc"] = ndjson({"peer_map": {"12A": {"keys": keys}}})

    ran = run("--host", daemon.url, "ipfs", "gc", "--force")

    assert (0, ["12A", "8"]) == (ran.code, ran.out.splitlines()[1].split())
    assert "true" == daemon.requests[0].query["force"]
