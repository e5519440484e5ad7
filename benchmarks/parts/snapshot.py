"""Python daemons with a large pinset: memory, throughput, snapshots and restarts."""

from __future__ import annotations

import math
import os
import shutil
import signal
import statistics
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from time import perf_counter
from typing import Final

from benchmarks.daemon_cluster import PythonDaemons
from benchmarks.plan import LeftOut, Part, Plan, scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.process_memory import peak_bytes, reset_peak, resident_bytes
from benchmarks.results import OURS, Goal, Metric, Results
from tests.interop.python_peer.load_meter import LoadMeter
from tests.system.daemons import Daemon, made_peers

_FULL, _EMPTY, _DURING, _BEFORE, _COPY = "all pins", "no pins", "during", "before", "file copy"
_THROUGHPUT: Final = Metric("64 connections", "pins/s", (Goal(">=", 0.9, _EMPTY),), _FULL)
_MEMORY: Final = Metric("memory per pin", "bytes", (Goal("<=", 400),))
_DURATION: Final = Metric("snapshot: duration", "s")
_P99: Final = Metric("snapshot: writes", "p99 ms", (Goal("<=", 2, _BEFORE),), _DURING)
_STALL: Final = Metric("snapshot: longest stall", "ms", (Goal("<=", 10),), _DURING)
_PEAK: Final = Metric("snapshot: memory", "MB", (Goal("<=", 1.3, _BEFORE),), _DURING)
_RESTART: Final = Metric("restart", "s", (Goal("<=", 5),))
_INSTALL: Final = Metric("install on an empty peer", "s", (Goal("<=", 1.5, _COPY),))
_TIMEOUT_S: Final = 180


def _measure(plan: Plan, results: Results) -> None:
    if sys.platform != "linux":
        raise LeftOut("measuring memory needs Linux")
    if not plan.selected(OURS):
        return
    pinset = PreparedPinset(plan.pins)
    empty_bytes = 0.0
    for series in plan.turns((_EMPTY, _FULL)):
        with scratch_folder() as folder, made_peers(folder, 4, founders=3) as [*voters, new]:
            cluster = PythonDaemons(voters, pinset.pins if series == _FULL else 0)
            if series == _FULL:
                pinset.store(voters)
            cluster.start()
            resident = statistics.median(map(resident_bytes, voters))
            figures = cluster.load(cluster.leader(), 64, LoadMeter(plan.warm_up_s, plan.seconds))
            results.add(_THROUGHPUT, series, figures["commits_per_s"])
            if series == _EMPTY:
                empty_bytes = resident
            else:
                results.add(_MEMORY, OURS, (resident - empty_bytes) / pinset.pins)
                _snapshot_under_writes(cluster, plan, results)
                results.add(_RESTART, OURS, _restart_s(cluster))
                results.add(_INSTALL, OURS, _install_s(cluster, new))
                results.add(_INSTALL, _COPY, _copy_s(next(new.folder.rglob("state.bin")), folder))
            cluster.check()


def _snapshot_under_writes(cluster: PythonDaemons, plan: Plan, results: Results) -> None:
    leader = cluster.leader()
    before = cluster.load(leader, 1, LoadMeter(plan.warm_up_s, plan.seconds))
    reset_peak(leader)
    before_bytes = resident_bytes(leader)
    with leader.http() as http, ThreadPoolExecutor() as threads:
        meter = LoadMeter(0, math.inf)
        writes = threads.submit(cluster.load, leader, 1, meter)
        try:
            # The headers arrive when the snapshot is durable and verified. The body is not read.
            with http.stream("GET", "/raft/snapshot", timeout=_TIMEOUT_S) as response:
                response.raise_for_status()
        finally:
            meter.end = perf_counter()
    results.add(_DURATION, OURS, meter.end - meter.start)
    for series, figures, size in (
        (_DURING, writes.result(), peak_bytes(leader)),
        (_BEFORE, before, before_bytes),
    ):
        results.add(_P99, series, figures["p99_us"] / 1000)
        results.add(_STALL, series, figures["max_us"] / 1000)
        results.add(_PEAK, series, size / 1e6)


def _restart_s(cluster: PythonDaemons) -> float:
    follower = cluster.follower()
    follower.stop(signal.SIGKILL)
    began = perf_counter()
    cluster.launch(follower)
    cluster.wait_until(follower, cluster.is_ready)
    return perf_counter() - began


def _install_s(cluster: PythonDaemons, new: Daemon) -> float:
    cluster.launch(new)
    cluster.wait_until(new, Daemon.status)
    with cluster.leader().http() as http:
        began = perf_counter()
        body = {"peer_multiaddress": new.multiaddr}
        http.post(f"/peers?timeout={_TIMEOUT_S}s", json=body, timeout=_TIMEOUT_S).raise_for_status()
    cluster.wait_until(new, cluster.is_ready)
    cluster.daemons.append(new)
    return perf_counter() - began


def _copy_s(source: Path, folder: Path) -> float:
    began = perf_counter()
    with shutil.copyfile(source, folder / "copy").open("rb") as copy:
        os.fsync(copy)
    return perf_counter() - began


PART: Final = Part("snapshot", "Three Python daemons with {plan.pins} pins", _measure)
