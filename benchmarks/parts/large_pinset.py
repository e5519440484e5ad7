"""Three daemons with a large pinset: starting, joining, listing and searching, beside a writer."""

import json
import statistics
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from time import perf_counter
from typing import Final

from benchmarks.daemon_cluster import CLUSTERS, DaemonCluster, GoDaemons
from benchmarks.fake_ipfs import fake_ipfs
from benchmarks.http_calls import call, count_in, port_of, stream
from benchmarks.plan import CACHE, LeftOut, Part, Plan, scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.results import OURS, Metric, Results
from benchmarks.steps import ELECTIONS, FAILED_WRITES, MEMORY, SLOWEST_WRITE, Steps
from benchmarks.validity import InvalidRun
from tests.support.processes.daemons import Daemon, made_peers

_GO: Final = GoDaemons.name
_TENTH: Final = "A tenth of the pins"
_MAX_HALVINGS: Final = 3
_SAMPLES: Final = 20
_SINGLE_WRITES: Final = 200
_SEARCH_PAUSE_S: Final = 0.1
"""Between two searches at a peer that builds its indexes. More searches would slow that work."""
_PINNED: Final = b'"status":"pinned"'
_READS: Final = ("ls", "local", "errors", "status", "newest", "name", "search")
_METRICS: Final = {
    "start": Metric("first start of two peers", "s"),
    "join": Metric("a new peer answers by CID", "s"),
    "indexes": Metric("a new peer answers a search", "s"),
    "write": Metric("a single write", "p50 ms"),
    "ls": Metric("`pin ls`", "s"),
    "local": Metric("status of one peer", "s"),
    "errors": Metric("status, errors only", "s"),
    "status": Metric("status of all peers", "s"),
    "newest": Metric("pinning service: newest 10", "s"),
    "name": Metric("pinning service: by name", "s"),
    "search": Metric("search by name", "p50 ms"),
    "restart": Metric("restart", "s"),
    "backup": Metric("a snapshot is saved", "s"),
    SLOWEST_WRITE: Metric("slowest write during the reads", "s"),
    FAILED_WRITES: Metric("failed writes", "count"),
    ELECTIONS: Metric("elections", "count"),
    MEMORY: Metric("peak resident memory of a peer", "MB"),
}
_STEPS: Final = ("write", *_READS, "restart", "backup")
"""The steps that ``--steps`` selects from. The peers always start and join."""


class _Job:
    """The steps on one cluster. Each raises ``InvalidRun`` if an answer is wrong."""

    def __init__(self, cluster: DaemonCluster, pinset: PreparedPinset, steps: Steps) -> None:
        self._cluster = cluster
        self._pinset = pinset
        self._steps = steps
        self._is_ours = cluster.name == OURS
        self._samples = range(pinset.pins - 1, -1, -max(1, pinset.pins // _SAMPLES))

    def start(self, founders: list[Daemon]) -> None:
        for daemon in founders:
            self._cluster.add(daemon)
        for daemon in founders:
            self._wait_for_pins(daemon)
            self._wait_for_search(daemon)
        self._cluster.wait_for_leader()

    def join(self, daemon: Daemon, record_search_s: Callable[[float], None]) -> float:
        """Return the seconds until ``daemon`` answers by CID. Return only when it has its indexes."""
        began = perf_counter()
        self._cluster.join(daemon)
        self._wait_for_pins(daemon)
        took_s = perf_counter() - began
        if self._is_ours:
            self._wait_for_search(daemon)
            record_search_s(perf_counter() - began)
        return took_s

    def actions(self) -> dict[str, Callable[[], float | None]]:
        """Return the steps after the join by their keys, without those that Go lacks."""
        actions: dict[str, Callable[[], float | None]] = {
            "write": self._write,
            "ls": partial(self._list, "/allocations", 0),
            "local": partial(self._list, "/pins?local=true", 1),
            "errors": self._list_errors,
            "status": partial(self._list, "/pins", 3),
            "newest": self._newest,
            "name": self._by_name,
            "search": self._search,
            "restart": self._restart,
            "backup": self._back_up,
        }
        return {k: v for k, v in actions.items() if self._is_ours or k not in {"search", "backup"}}

    def _wait_for_pins(self, daemon: Daemon) -> None:
        for number in self._samples:
            self._cluster.wait_until(daemon, partial(self._get_pin, number))

    def _wait_for_search(self, daemon: Daemon) -> None:
        """Wait while a Python peer refuses to search. Its first answer must be right."""
        number, answers = self._samples[0], list[list[str]]()

        def has_answered(_: Daemon) -> bool:
            answers.append(self._hits(daemon, number))
            return True

        if self._is_ours:
            self._cluster.wait_until(daemon, has_answered, pause_s=_SEARCH_PAUSE_S)
            self._check_hit(number, answers[0])

    def _get_pin(self, number: int, daemon: Daemon) -> bytes:
        return call(port_of(daemon.url), f"GET /allocations/{self._pinset.cid(number)}")

    def _get(self, path: str, *, is_service: bool = False) -> Iterator[bytes]:
        leader = self._cluster.known_leader
        port = leader.pinning_port if is_service else port_of(leader.url)
        return stream(port, f"GET {path}", limit_s=self._cluster.patience_s)

    def _write(self) -> float:
        writes = self._steps.writes
        for _ in range(_SINGLE_WRITES):
            writes.send(port_of(self._cluster.known_leader.url))
        return statistics.median(writes.took_s) * 1000

    def _list(self, path: str, statuses_per_pin: int) -> None:
        texts = [b"\n", _PINNED] if statuses_per_pin else [b"\n"]
        lines, *pinned = count_in(self._get(path), texts)
        self._check_count(path, lines)
        if pinned and pinned[0] < statuses_per_pin * self._pinset.pins:
            raise InvalidRun(f"{path} has only {pinned[0]} statuses 'pinned' in {lines} lines")

    def _check_count(self, what: str, count: int) -> None:
        least, most = self._pinset.pins, self._pinset.pins + self._steps.sent_pins + 1
        if not least <= count <= most:
            raise InvalidRun(f"{what} has {count} pins, and not {least} to {most}")

    def _list_errors(self) -> None:
        if lines := count_in(self._get("/pins?filter=error"), [b"\n"])[0]:
            raise InvalidRun(f"a healthy cluster lists {lines} errors")

    def _newest(self) -> None:
        answer = json.loads(b"".join(self._get("/pins?limit=10", is_service=True)))
        self._check_count("the pinning service", answer["count"])
        cids = [result["pin"]["cid"] for result in answer["results"]]
        if len(set(cids)) != 10:
            raise InvalidRun(f"the pinning service lists {len(set(cids))} pins, and not 10")
        newest = {self._pinset.cid(self._pinset.pins - 1 - age) for age in range(10)}
        # Go lists any ten pins.
        if self._is_ours and any(cid in self._pinset and cid not in newest for cid in cids):
            raise InvalidRun(f"the pinning service lists old pins as the newest: {cids}")

    def _by_name(self) -> None:
        number = self._pinset.pins // 3
        path = f"/pins?name={self._pinset.name(number)}"
        answer = json.loads(b"".join(self._get(path, is_service=True)))
        self._check_hit(number, [result["pin"]["cid"] for result in answer["results"]])

    def _search(self) -> float:
        leader = self._cluster.known_leader
        return statistics.median(self._find(leader, number) for number in self._samples) * 1000

    def _find(self, daemon: Daemon, number: int) -> float:
        """Search for a pin by its name, and return the seconds that it took."""
        began = perf_counter()
        self._check_hit(number, self._hits(daemon, number))
        return perf_counter() - began

    def _hits(self, daemon: Daemon, number: int) -> list[str]:
        request = f"GET /raft/search?name={self._pinset.name(number)}&limit=10"
        answer = call(port_of(daemon.url), request, limit_s=self._cluster.patience_s)
        return [hit["pin"]["cid"] for hit in json.loads(answer)["hits"]]

    def _check_hit(self, number: int, cids: list[str]) -> None:
        if cids != [self._pinset.cid(number)]:
            raise InvalidRun(f"a search for {self._pinset.name(number)} finds {cids[:3]}")

    def _restart(self) -> float:
        follower = self._cluster.follower()
        self._cluster.remove(follower)
        began = perf_counter()
        self._cluster.add(follower)
        self._wait_for_pins(follower)
        self._wait_for_search(follower)
        return perf_counter() - began

    def _back_up(self) -> None:
        size = sum(map(len, self._get("/raft/snapshot")))
        if size < self._pinset.snapshot.stat().st_size:
            raise InvalidRun(f"the snapshot has only {size} bytes")


@contextmanager
def _made_peers(name: str, pinset: PreparedPinset) -> Iterator[list[Daemon]]:
    """Yield two voters with the pinset and an empty peer. Each has a stand-in for Kubo."""
    with ExitStack() as stack:
        ipfs = tuple(stack.enter_context(fake_ipfs(pinset)) for _ in range(3))
        folder = stack.enter_context(scratch_folder())
        daemons = stack.enter_context(made_peers(folder, 3, founders=2, ipfs=ipfs))
        pinset.store(daemons[:2], is_go=name == _GO)
        yield daemons


def _run_round(name: str, plan: Plan, results: Results) -> None:
    pinset = PreparedPinset.cached(plan.pins, CACHE)
    cluster = CLUSTERS[name]([], patience_s=60 + plan.pins / 4000)
    steps = Steps(cluster, results, name)
    job = _Job(cluster, pinset, steps)
    for key in ("start", "join"):  # The row of the search is measured first, and must follow these.
        results.values.setdefault(_METRICS[key], {})
    with _made_peers(name, pinset) as [*founders, new]:
        steps.run(_METRICS["start"], partial(job.start, founders), with_writes=False)
        record_search_s = partial(results.add, _METRICS["indexes"], name)
        steps.run(_METRICS["join"], partial(job.join, new, record_search_s))
        for key, action in job.actions().items():
            if key in (plan.steps or _STEPS):
                steps.run(_METRICS[key], action, with_writes=key != "write")
    reads = [_METRICS[key] for key in _READS]
    for unit, total in (
        (SLOWEST_WRITE, max),
        (FAILED_WRITES, sum),
        (ELECTIONS, sum),
        (MEMORY, max),
    ):
        if values := [
            details[unit]
            for step, details in steps.details.items()
            if unit in details and (unit != SLOWEST_WRITE or step in reads)
        ]:
            results.add(_METRICS[unit], name, total(values))


def _run(names: list[str], plan: Plan, results: Results) -> None:
    if sys.platform != "linux":
        raise LeftOut("measuring memory needs Linux")
    # A round takes many minutes, so this part has a third of the usual number.
    for name in replace(plan, rounds=max(1, plan.rounds // 3)).turns(plan.selected(*names)):
        _run_round(name, plan, results)


def _compare(plan: Plan, results: Results) -> None:
    """Measure both programs. If Go fails, repeat both with half the pins, until Go survives."""
    for halvings in range(_MAX_HALVINGS + 1):
        pins, figures = max(1, plan.pins >> halvings), Results()
        _run(list(CLUSTERS), replace(plan, pins=pins), figures)
        for metric, values in figures.values.items():
            sized = replace(metric, name=f"{pins:,} pins: {metric.name}")
            results.values[sized] = values
            if reason := figures.failures.get((metric, OURS)):
                results.fail(sized, OURS, reason)
            if (metric, _GO) in figures.failures:
                results.excused[sized, _GO] = "failed"
        if not any(series == _GO for _, series in figures.failures):
            return


def _measure_tenfold(plan: Plan, results: Results) -> None:
    """Measure our peers with all pins, and then with a tenth of them."""
    for series, pins in ((OURS, plan.pins), (_TENTH, max(1, plan.pins // 10))):
        figures = Results()
        _run([OURS], replace(plan, pins=pins), figures)
        if reasons := list(figures.failures.values()):
            raise InvalidRun(reasons[0])
        for metric, values in figures.values.items():
            for value in values[OURS]:
                results.add(metric, series, value)


PART: Final = Part(
    "large-pinset",
    "Three daemons with {plan.pins} pins",
    _compare,
    beside=_GO,
    steps=_STEPS,
)
TENFOLD: Final = Part(
    "tenfold",
    "Three Python daemons with {plan.pins} pins, and with a tenth of them",
    _measure_tenfold,
    beside=_TENTH,
    steps=_STEPS,
    is_optional=True,
)
