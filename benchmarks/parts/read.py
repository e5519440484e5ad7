"""Reading a large file through the REST API, and pinning many CIDs from Python."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import IO, Final

from benchmarks.connection import transfer_s
from benchmarks.daemon_cluster import PythonDaemons
from benchmarks.http_calls import call, port_of
from benchmarks.kubos import running_kubos
from benchmarks.plan import PROJECT, LeftOut, Part, Plan, scratch_folder
from benchmarks.results import OURS, Metric, Results
from benchmarks.steps import wait_until_idle
from benchmarks.usage import peak_bytes, reset_peak
from benchmarks.validity import InvalidRun
from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo

_MB: Final = 10**6
_READERS: Final = 10
_READERS_S: Final = 10.0
_STALL_S: Final = 3.0
_ADD_S: Final = 900.0
_PIN_MANY: Final = """
import sys, node
with node.ClusterClient(sys.argv[1]) as client:
    for _ in client.pin_many(map(str.strip, open(sys.argv[2]))):
        pass
"""


class _File:
    """A file of numbered megabytes, whose bytes are cheap to check."""

    def __init__(self, kubo: Kubo, folder: Path, size_mb: int) -> None:
        self.size_mb = size_mb
        self._ipfs = [str(build_ipfs()), "--api", kubo.api_multiaddr]
        self._rest = os.urandom(_MB - 8)
        with (path := folder / "file").open("wb") as file:
            file.writelines(number.to_bytes(8) + self._rest for number in range(size_mb))
        self.cid = subprocess.check_output(
            [*self._ipfs, "add", "-Q", str(path)], text=True, timeout=_ADD_S
        ).strip()
        path.unlink()

    def check(self, body: IO[bytes] | HTTPResponse, numbers: Sequence[int]) -> None:
        for number in numbers:
            piece = body.read(_MB)
            if not (piece.startswith(number.to_bytes(8)) and piece.startswith(self._rest, 8)):
                raise InvalidRun(f"megabyte {number} of the file is wrong: {piece[:200]!r}")

    @contextmanager
    def opened(self, daemon: Daemon, **headers: str) -> Iterator[HTTPResponse]:
        with closing(HTTPConnection("127.0.0.1", port_of(daemon.url), timeout=120)) as http:
            http.request("GET", f"/ipfs/{self.cid}", headers=headers)
            yield http.getresponse()

    def cat(self) -> None:
        with subprocess.Popen([*self._ipfs, "cat", self.cid], stdout=subprocess.PIPE) as process:
            if process.stdout:
                self.check(process.stdout, range(self.size_mb))

    def read(self, daemon: Daemon) -> None:
        with self.opened(daemon) as body:
            self.check(body, range(self.size_mb))

    def read_range(self, daemon: Daemon) -> None:
        number = self.size_mb * 2 // 3
        with self.opened(daemon, Range=f"bytes={number * _MB}-{(number + 1) * _MB - 1}") as body:
            self.check(body, [number])

    def read_for(self, daemon: Daemon, seconds: float) -> None:
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            with self.opened(daemon) as body:
                for number in range(self.size_mb):
                    if time.monotonic() < until:
                        self.check(body, [number])

    def stall(self, daemon: Daemon) -> None:
        with self.opened(daemon) as body:
            self.check(body, [0])
            time.sleep(_STALL_S)
            self.check(body, range(1, self.size_mb // 20))


def _timed_s(action: Callable[[], object]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def _compare(results: Results, name: str, ours: float, **other: float) -> None:
    [(series, value)] = other.items()
    series = series.replace("_", " ")
    metric = Metric(name, "s")
    results.add(metric, OURS, ours)
    results.add(metric, series, value)


def _measure_times(file: _File, holder: Daemon, other: Daemon, results: Results) -> None:
    size, cat_s, own_s = (
        f"{file.size_mb} MB",
        _timed_s(file.cat),
        _timed_s(lambda: file.read(holder)),
    )
    _compare(results, f"{size} at a holder", own_s, ipfs_cat=cat_s)
    plain_s, other_s = transfer_s(file.size_mb), _timed_s(lambda: file.read(other))
    _compare(results, f"{size} at another member", other_s, plain_transfer=plain_s)
    for place, daemon in (("a holder", holder), ("another member", other)):
        range_s = _timed_s(partial(file.read_range, daemon))
        results.add(Metric(f"range of 1 MB at {place}", "s"), OURS, range_s)


def _measure_memory(
    file: _File, cluster: PythonDaemons, readers_s: float, results: Results
) -> None:
    def crowd(daemon: Daemon) -> None:
        with ThreadPoolExecutor(_READERS) as threads:
            list(threads.map(file.read_for, [daemon] * _READERS, [readers_s] * _READERS))

    for name, load in ((f"{_READERS} readers", crowd), ("1 stalled reader", file.stall)):
        for daemon in cluster.daemons:
            reset_peak(daemon)
        for daemon in cluster.daemons[:2]:
            load(daemon)
        metric = Metric(f"peak memory with {name}", "MB")
        results.add(metric, OURS, max(map(peak_bytes, cluster.daemons)) / _MB)


def _measure_pins(plan: Plan, results: Results) -> None:
    count = 100 * plan.content_percent
    metric = Metric(f"pin_many of {count} CIDs", "s")
    with scratch_folder() as folder, made_peers(folder, 3) as daemons:
        cluster, path = PythonDaemons(daemons), folder / "cids.txt"
        cluster.start()
        leader = cluster.wait_for_leader()
        commands = {
            OURS: [sys.executable, "-c", _PIN_MANY, leader.url, str(path)],
            "pin import": [*Daemon.program, "--host", leader.url, "pin", "import", str(path)],
        }
        for series in plan.turns(list(commands)):
            cids = (cid_text(raw_sha256_cid(os.urandom(16))) for _ in range(count))
            path.write_text("\n".join(cids) + "\n")
            wait_until_idle(cluster)
            began = time.monotonic()
            done = subprocess.run(commands[series], capture_output=True, cwd=PROJECT, check=False)
            results.add(metric, series, time.monotonic() - began)
            if done.returncode:
                raise InvalidRun(f"{series} failed: {done.stderr[-400:]!r}")
            cluster.pins += count
        cluster.check()


def _pin_at(holder: Daemon, cid: str) -> bool:
    port, copies = port_of(holder.url), "replication-min=1&replication-max=1"
    pin = json.loads(call(port, f"POST /pins/{cid}?{copies}&user-allocations={holder.peer_id}"))
    return bool(pin["allocations"] == [holder.peer_id])


def _measure(plan: Plan, results: Results) -> None:
    if sys.platform != "linux":
        raise LeftOut("measuring memory needs Linux")
    with ExitStack() as stack:
        folder = stack.enter_context(scratch_folder())
        [kubo] = stack.enter_context(running_kubos(folder, 1))
        file = _File(kubo, folder, 10 * plan.content_percent)
        ipfs = (kubo.api_multiaddr, "", "")
        cluster = PythonDaemons(stack.enter_context(made_peers(folder, 3, ipfs=ipfs)))
        cluster.start()
        holder, other, _ = cluster.daemons
        cluster.wait_until(holder, partial(_pin_at, cid=file.cid))
        wait_until_idle(cluster)
        term = cluster.term()
        for _ in plan.turns([OURS]):
            _measure_times(file, holder, other, results)
        _measure_memory(file, cluster, _READERS_S * plan.content_percent / 100, results)
        elections = Metric("all reads", "elections")
        results.add(elections, OURS, cluster.term() - term)
    _measure_pins(plan, results)


PART: Final = Part(
    "read", "Reads and bulk pins, with {plan.content_percent} % of the loads", _measure
)
