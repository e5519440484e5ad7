"""The time from a client's first request until three real Kubo daemons hold the content."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from typing import Final

from benchmarks.daemon_cluster import CLUSTERS, DaemonCluster, GoDaemons
from benchmarks.http_calls import FORM, call, form_of, port_of
from benchmarks.kubos import running_kubos
from benchmarks.plan import LeftOut, Part, Plan, scratch_folder
from benchmarks.results import Goal, Metric, Results
from benchmarks.steps import Steps, wait_until_idle
from benchmarks.validity import InvalidRun
from tests.interop.kubo import Kubo
from tests.system.daemons import Daemon, made_peers

_HELD_S: Final = 120.0
_POLL_S: Final = 0.01


class _Job:
    """The loads on one cluster. Each ends when all Kubo daemons list its pins."""

    def __init__(self, leader: Daemon, kubos: Sequence[Kubo], steps: Steps) -> None:
        self._port = port_of(leader.url)
        self._kubos = [port_of(kubo.api_multiaddr) for kubo in kubos]
        self._steps = steps
        self._content: dict[str, bytes] = {}

    def store_blocks(self, count: int) -> list[str]:
        """Give each Kubo the same new blocks without pins, so that a pin needs no transfer."""
        files = [os.urandom(16) for _ in range(count)]
        for port in self._kubos:
            answer = call(port, "POST /api/v0/add?pin=false", form_of(files), FORM)
        added = {int(line["Name"]): line["Hash"] for line in map(json.loads, answer.splitlines())}
        self._content |= {cid: files[number] for number, cid in added.items()}
        return list(added.values())

    def pin(self, cids: Sequence[str], clients: int) -> None:
        with ThreadPoolExecutor(clients) as threads:
            list(threads.map(lambda cid: self._write(f"POST /pins/{cid}"), cids))
        self._wait_until_held(cids)

    def upload(self, forms: Mapping[bytes, bytes]) -> None:
        """Upload files one after another. ``forms`` has the body of each file's request."""
        cids = []
        for file, form in forms.items():
            answer = self._write("POST /add?stream-channels=false", form, FORM)
            cids.append(json.loads(answer)[-1]["cid"])
            self._content[cids[-1]] = file
        self._wait_until_held(cids)

    def _write(
        self, request: str, body: bytes | None = None, headers: Mapping[str, str] | None = None
    ) -> bytes:
        return self._steps.writes.timed(partial(call, self._port, request, body, headers))

    def _wait_until_held(self, cids: Sequence[str]) -> None:
        """Wait until each Kubo lists all ``cids``. Between two lists, ask only for one of them."""
        deadline = time.monotonic() + _HELD_S
        for port in self._kubos:
            while missing := _not_listed(port, cids):
                while not _is_pinned(port, missing[-1]):
                    if time.monotonic() > deadline:
                        raise InvalidRun(f"a Kubo lacks {len(missing)} pins after {_HELD_S:g} s")
                    time.sleep(_POLL_S)

    def check_content(self) -> None:
        """Raise ``InvalidRun`` unless each Kubo has all content after a garbage collection."""
        for port in self._kubos:
            call(port, "POST /api/v0/repo/gc")
            for cid, file in self._content.items():
                if call(port, f"POST /api/v0/cat?offline=true&arg={cid}") != file:
                    raise InvalidRun(f"a Kubo has other content for {cid}")
        self._content.clear()


def _not_listed(port: int, cids: Sequence[str]) -> list[str]:
    listed = json.loads(call(port, "POST /api/v0/pin/ls?type=recursive")).get("Keys") or {}
    return [cid for cid in cids if cid not in listed]


def _is_pinned(port: int, cid: str) -> bool:
    try:
        return bool(call(port, f"POST /api/v0/pin/ls?type=recursive&arg={cid}"))
    except InvalidRun:
        return False


def _start(cluster: DaemonCluster) -> None:
    """Start the daemons, and wait until the leader has the metrics that an allocation needs."""
    for daemon in cluster.daemons:
        with daemon.settings() as service:  # With the defaults, Go needs up to 30 s for this.
            service["cluster"]["monitor_ping_interval"] = "3s"
            service["cluster"]["pubsub"]["heartbeat_interval"] = "1s"
            for informer in ("disk", "tags"):
                service["informer"][informer]["metric_ttl"] = "8s"
    cluster.start()
    leader = cluster.wait_for_leader()
    for name in ("ping", "freespace", "tag:group"):
        cluster.wait_until(leader, partial(_has_all_metrics, name))


def _has_all_metrics(name: str, daemon: Daemon) -> bool:
    return len(json.loads(call(port_of(daemon.url), f"GET /monitor/metrics/{name}")) or ()) == 3


def _run_round(name: str, plan: Plan, results: Results) -> None:
    with ExitStack() as stack:
        folder = stack.enter_context(scratch_folder())
        kubos = stack.enter_context(running_kubos(folder, 3))
        ipfs = tuple(kubo.api_multiaddr for kubo in kubos)
        cluster = CLUSTERS[name](stack.enter_context(made_peers(folder, 3, ipfs=ipfs)))
        _start(cluster)
        steps = Steps(cluster, results, name)
        job = _Job(cluster.known_leader, kubos, steps)
        for key, (title, bound, prepare) in _loads(job, plan.content_percent).items():
            if key in (plan.steps or PART.steps):
                action = prepare()
                wait_until_idle(cluster)
                metric = Metric(title, "s", (Goal("<=", bound, GoDaemons.name),))
                steps.run(metric, action, with_writes=False, check=job.check_content)


def _loads(
    job: _Job, percent: int
) -> dict[str, tuple[str, float, Callable[[], Callable[[], None]]]]:
    """Return the title, the goal and a function that prepares each load."""

    def pins(count: int, clients: int) -> Callable[[], None]:
        return partial(job.pin, job.store_blocks(count), clients)

    def uploads(count: int, size_bytes: int) -> Callable[[], None]:
        files = [os.urandom(size_bytes) for _ in range(count)]
        return partial(job.upload, {file: form_of([file]) for file in files})

    few, many, small, size_mb = (max(1, full * percent // 100) for full in (300, 1000, 50, 100))
    return {
        "serial": (f"{few} pins, 1 client", 1, partial(pins, few, 1)),
        "parallel": (f"{many} pins, 32 clients", 0.8, partial(pins, many, 32)),
        "small": (f"{small} uploads of 10 kB", 2, partial(uploads, small, 10_000)),
        "large": (f"1 upload of {size_mb} MB", 1, partial(uploads, 1, size_mb * 10**6)),
    }


def _measure(plan: Plan, results: Results) -> None:
    if sys.platform != "linux":
        raise LeftOut("measuring memory needs Linux")
    for name in plan.turns(plan.selected(*CLUSTERS)):
        _run_round(name, plan, results)


PART: Final = Part(
    "until-held",
    "Until three Kubo daemons hold the content, with {plan.content_percent} % of the loads",
    _measure,
    beside=GoDaemons.name,
    steps=("serial", "parallel", "small", "large"),
)
