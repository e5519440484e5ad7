"""What the part ``default-cluster`` sends, counts and writes."""

import json
import os
import shutil
import socket
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from benchmarks import loads, plan, runner
from benchmarks.content_cluster import content_cluster
from benchmarks.loads import Loads, folder_of, next_version
from benchmarks.pages import DETAILS_PAGE, FIRST_PAGE, MANUAL_PAGE, RESULTS_PAGE
from benchmarks.parts import default_cluster
from benchmarks.plan import PROJECT, QUICK, LeftOut
from benchmarks.report import replace_section, section_rows
from benchmarks.results import Results
from benchmarks.traffic import Traffic, missing_for_traffic
from benchmarks.validity import InvalidRun
from tests.support.processes.slow_disk import missing_for_slow_disk

NAME = default_cluster.PART.name


def test_second_version_changes_one_file_of_a_hundred_and_nothing_else() -> None:
    first = folder_of(300, 100, size_bytes=16)

    second = next_version(first)

    assert list(first) == list(second)
    changed = {path: len(file) for path, file in second.items() if file != first[path]}
    assert {"site/0/0": 16, "site/1/100": 16, "site/2/200": 16} == changed


def test_upload_ends_only_when_each_peer_reports_each_pin(monkeypatch) -> None:
    copies = {"first": [2, 2, 3], "last": [1, 2, 3]}
    added = iter([{"name": "0", "cid": "first"}, {"name": "1", "cid": "last"}])

    def call(_port, request, *_, **__) -> bytes:
        if request.startswith("POST /add"):
            return json.dumps([next(added)]).encode()
        return b'"status":"pinned"' * copies[request.removeprefix("GET /pins/")].pop(0)

    monkeypatch.setattr(loads, "call", call)
    monkeypatch.setattr(loads, "wait_for_pins", lambda *_, **__: 0)
    monkeypatch.setattr(loads, "perf_counter", lambda: -sum(map(len, copies.values())))
    cluster = SimpleNamespace(
        daemons=SimpleNamespace(name="Python"),
        peers=[SimpleNamespace(url="http://127.0.0.1:0")],
        holders=[None] * 3,
        calls_to_kubo=None,
    )

    questions = Loads(cluster, QUICK, Results(), waits_for_statuses=True).uploads(2).run()

    assert 6 == questions


@pytest.mark.linux
def test_traffic_has_both_directions_of_its_ports_and_refuses_a_closed_connection() -> None:
    if missing := missing_for_traffic():
        pytest.skip(missing)

    @contextmanager
    def connection():
        with socket.create_server(("127.0.0.1", 0)) as listener:
            client = socket.create_connection(listener.getsockname())
            with client, listener.accept()[0] as server:
                yield client, server

    def send(sender, receiver, size) -> None:
        sender.sendall(bytes(size))
        receiver.recv(size, socket.MSG_WAITALL)

    with connection() as (client, server), connection() as other:
        send(client, server, 7)
        traffic = Traffic([server.getsockname()[1]])
        send(client, server, 1000)
        send(server, client, 200)
        send(*other, 30)

        assert 1200 == traffic.total_bytes()
    with pytest.raises(InvalidRun, match="closed connection"):
        traffic.total_bytes()


@pytest.mark.linux
def test_part_is_left_out_without_root(monkeypatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)

    with pytest.raises(LeftOut, match="a slow disk needs Linux and root"):
        default_cluster.PART.measure(QUICK, Results())


def test_run_writes_its_own_section_and_the_readme(tmp_path, monkeypatch) -> None:
    clusters = []

    @contextmanager
    def new_round(name, disk, sizes, results, *, kubos_sync=False):
        def measure(load, **_) -> None:
            took_s = 60 if kubos_sync else {"Python": 6, "Go": 3}[name]
            results.add(default_cluster._on(disk, load).metric(sizes), name, took_s)

        clusters.append((name, disk, kubos_sync))
        yield SimpleNamespace(measure=measure)

    monkeypatch.setattr(plan, "CACHE", tmp_path)
    monkeypatch.setattr(default_cluster, "_new_round", new_round)
    for check in ("missing_for_slow_disk", "missing_for_traffic", "_probe_slow_disk"):
        monkeypatch.setattr(default_cluster, check, str)
    for page in (RESULTS_PAGE, DETAILS_PAGE, MANUAL_PAGE, FIRST_PAGE):
        (tmp_path / page.parent).mkdir(parents=True, exist_ok=True)
        shutil.copy(PROJECT / page, tmp_path / page)

    argv = [NAME, "--update-docs", f"--output={tmp_path}"]
    assert 0 == runner.run([default_cluster.PART], argv, project=tmp_path)

    old, new = ((folder / MANUAL_PAGE).read_text() for folder in (PROJECT, tmp_path))
    assert replace_section(old, NAME, "") == replace_section(new, NAME, "")
    rows = section_rows(new, NAME)
    assert ["Python", "Go", "Ratio to Go"] == rows["Measurement"]
    assert ["6 (6-6)", "3 (3-3)", "2x"] == rows["fast disk: `get` of 100 MB, s"]
    syncing = "slow disk: a folder of 2000 files, if Go's Kubos sync, s"
    assert ["6 (6-6)", "60", "0.100x"] == rows[syncing]
    readme = (tmp_path / FIRST_PAGE).read_text()
    assert f"| win | {syncing} | 6 (6-6) | 60 |" in readme
    assert "| loss | fast disk: `get` of 100 MB, s | 6 (6-6) | 3 (3-3) |" in readme
    assert [("Go", "slow disk", True)] == [each for each in clusters if each[-1]]


@pytest.mark.go
@pytest.mark.root
@pytest.mark.linux
@pytest.mark.timeout(120)
def test_peer_and_kubo_of_a_member_share_a_slow_disk_of_their_own(tmp_path, monkeypatch) -> None:
    if missing := missing_for_slow_disk():
        pytest.skip(missing)
    monkeypatch.setattr(plan, "CACHE", tmp_path)

    with content_cluster("Go", 2, kubos_sync=True, slow_sync_s=0.001) as cluster:
        of_peers, of_kubos = (
            [each.folder.stat().st_dev for each in group]
            for group in (cluster.peers, cluster.kubos)
        )
        assert of_peers == of_kubos
        assert 3 == len({*of_peers, tmp_path.stat().st_dev})
        assert '"sync": true' in cluster.kubos[0].run("config", "Datastore.Spec")

    assert [] == list(tmp_path.iterdir())
