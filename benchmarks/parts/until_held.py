"""The time from a client's first request until real Kubo daemons hold the content, or have dropped it."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby
from typing import Final, Literal

from benchmarks.content_cluster import CALLS, content_cluster
from benchmarks.daemon_cluster import CLUSTERS, GoDaemons
from benchmarks.loads import Loads, Prepared
from benchmarks.plan import Part, Plan
from benchmarks.results import OURS, Goal, Metric, Results
from benchmarks.steps import MEMORY, Steps, wait_until_idle
from benchmarks.validity import InvalidRun

_GO: Final = GoDaemons.name
_TENTH: Final = "A tenth of the work"
_MEDIAN: Final = "Median run"
_LIMIT_S: Final = 300.0
"""For a load of the usual size. A stalled pin begins again after two minutes, and must be timed."""
_RUNS_PER_ROUND: Final = 10
_STALL: Final = 3
"""A run that takes this many times as long as the median run has stalled."""


@dataclass(frozen=True, slots=True)
class _Load:
    title: str
    """Has a field for the size."""
    size: int
    goal: float
    """The highest ratio to Go's time."""
    prepare: Callable[[Loads, int], Prepared]
    cluster: Literal["usual", "apart", "drained"] = "usual"
    """Neighbours in ``_LOADS`` with the same value share a cluster."""

    def size_at(self, percent: int) -> int:
        return max(1, self.size * percent // 100)

    def metric(self, percent: int, goal: Goal) -> Metric:
        return Metric(self.title.format(self.size_at(percent)), "s", (goal,))


_small: Final = partial(Loads.uploads, size_bytes=10_000)
_LOADS: Final = {
    "serial": _Load("{} pins, 1 client", 300, 1, partial(Loads.pins, clients=1)),
    "parallel": _Load("{} pins, 32 clients", 1000, 0.8, Loads.pins),
    "remove": _Load("removing {} pins", 2000, 0.7, Loads.removal),
    "small": _Load("{} uploads, 1 client", 50, 2, _small),
    "crowd": _Load("{} uploads, 16 clients", 160, 1.3, partial(_small, clients=16)),
    "files": _Load("{} files in one request", 200, 0.7, Loads.files),
    "large": _Load("1 upload of {} MB", 100, 1, lambda loads, mb: loads.uploads(1, mb * 10**6)),
    "folder": _Load("a folder of {} files", 2000, 1, Loads.folder),
    "fetch": _Load("{} pins to fetch, 2 of 3", 1000, 1.1, Loads.fetch),
    "apart": _Load(
        "a folder of {} files, Kubo daemons apart", 2000, 1.3, Loads.folder_apart, "apart"
    ),
    "drain": _Load("draining {} pins", 500, 2, Loads.drain, "drained"),
}
_GROWING: Final = tuple(key for key in _LOADS if key != "large")
"""The part ``read`` has a larger file."""


def _selected(plan: Plan, keys: Sequence[str]) -> list[_Load]:
    return [_LOADS[key] for key in keys if key in (plan.steps or keys)]


def _run_round(
    name: str, metrics: Mapping[_Load, Metric], percent: int, results: Results, series: str
) -> dict[Metric, dict[str, float]]:
    """Run loads on new clusters of the contender ``name``. Return the details of each load."""
    details = {}
    for kind, group in groupby(metrics, lambda load: load.cluster):
        with content_cluster(
            name,
            are_apart=kind == "apart",
            # Shorter intervals could shorten our drain. Go's removal waits for no metric.
            has_default_intervals=(kind, name) == ("drained", OURS),
            repins=(kind, name) == ("drained", _GO),
        ) as cluster:
            steps = Steps(cluster.daemons, results, series, {CALLS: cluster.calls_to_kubo})
            loads = Loads(cluster, steps, _LIMIT_S * max(1, percent / 100))
            for load in group:
                try:
                    run, check = load.prepare(loads, load.size_at(percent))
                except InvalidRun as error:
                    results.fail(metrics[load], series, str(error))
                    print(f"  {series}, {metrics[load].name}: FAILED in the preparation: {error}")
                    continue
                wait_until_idle(cluster.daemons)
                if steps.run(metrics[load], run, with_writes=False, check=check):
                    details[metrics[load]] = steps.details[metrics[load]]
    return details


def _measure(plan: Plan, results: Results) -> None:
    percent = plan.content_percent
    metrics = {
        load: load.metric(percent, Goal("<=", load.goal, _GO))
        for load in _selected(plan, PART.steps)
    }
    for name in plan.turns(plan.selected(*CLUSTERS)):
        _run_round(name, metrics, percent, results, name)


def _measure_tenfold(plan: Plan, results: Results) -> None:
    """Measure our peers with the usual loads, and with ten times their sizes."""
    percents = {_TENTH: plan.content_percent, OURS: 10 * plan.content_percent}
    linear = Goal("<=", 10, _TENTH)
    metrics = {load: load.metric(percents[OURS], linear) for load in _selected(plan, _GROWING)}
    # A round takes many minutes, so this part has a third of the usual number.
    turns = replace(plan, rounds=max(1, plan.rounds // 3)).turns(list(percents))
    for series in turns if plan.selected(OURS) else ():
        details = _run_round(OURS, metrics, percents[series], results, series)
        for unit in (CALLS, MEMORY):
            for metric, figures in details.items():
                results.add(replace(metric, unit=unit), series, figures[unit])


def _measure_stalls(plan: Plan, results: Results) -> None:
    """Upload the folder to many new clusters, and compare the slowest run with the median one."""
    load, runs = _LOADS["folder"], _RUNS_PER_ROUND * plan.rounds
    metric, each = load.metric(plan.content_percent, Goal("<=", _STALL, _MEDIAN)), Results()
    for name in replace(plan, rounds=runs).turns(plan.selected(OURS)):
        _run_round(name, {load: metric}, plan.content_percent, each, name)
    slowest = replace(metric, name=f"{metric.name}, the slowest of {runs} runs")
    if times := each.values.get(metric, {}).get(OURS):
        results.add(slowest, OURS, max(times))
        results.add(slowest, _MEDIAN, statistics.median(times))
    for reason in each.failures.values():
        results.fail(slowest, OURS, reason)
    results.values |= {
        detail: {OURS: [max(v[OURS])]} for detail, v in each.values.items() if detail.is_detail
    }


PART: Final = Part(
    "until-held",
    "Until Kubo holds or drops the content, with {plan.content_percent} % of the loads",
    _measure,
    beside=_GO,
    steps=tuple(_LOADS),
    headlines=[load.title.format(load.size) for load in _LOADS.values()],
)
TENFOLD: Final = Part(
    "tenfold-loads",
    "Python peers with {plan.content_percent}0 % of the loads",
    _measure_tenfold,
    beside=_TENTH,
    steps=_GROWING,
    is_optional=True,
)
STALLS: Final = Part(
    "stalls",
    "Many uploads of a folder, with {plan.content_percent} % of its files",
    _measure_stalls,
    beside=_MEDIAN,
    is_optional=True,
)
