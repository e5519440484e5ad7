"""The time from a client's first request until real Kubos hold the content, or have dropped it."""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from itertools import groupby
from typing import Final

from benchmarks.content_cluster import CALLS, content_cluster
from benchmarks.daemon_cluster import CLUSTERS, GoDaemons
from benchmarks.loads import Load, Loads
from benchmarks.plan import Part, Plan
from benchmarks.results import OURS, Metric, Results

_GO: Final = GoDaemons.name
_HELD_PINS: Final = 5000
_LOADS: Final = {
    "serial": Load("{} pins, 1 client", 300, partial(Loads.pins, clients=1)),
    "parallel": Load("{} pins, 32 clients", 1000, Loads.pins),
    "remove": Load("removing {} pins", 1300, Loads.removal),
    "small": Load("{} uploads, 1 client", 50, Loads.uploads),
    "confirmed": Load("{} uploads, each until two copies", 50, partial(Loads.uploads, copies=2)),
    "crowd": Load("{} uploads, 16 clients", 160, partial(Loads.uploads, clients=16)),
    "files": Load("{} files in one request", 200, Loads.files),
    "large": Load("1 upload of {} MB", 100, Loads.large_upload),
    "folder": Load("a folder of {} files", 2000, Loads.folder),
    "fetch": Load("{} pins to fetch, 2 of 3", 1000, Loads.fetch),
    "apart": Load("a folder of {} files, Kubos apart", 2000, Loads.folder_apart),
    "drain": Load("draining {} pins", 500, Loads.drain),
}
_GROWING: Final = tuple(key for key in _LOADS if key not in {"large", "confirmed"})
"""The part ``read`` has a larger file, and ``small`` shows the growth of single uploads."""


def _run_round(
    name: str, keys: Iterable[str], plan: Plan, results: Results, held_pins: int = 0
) -> None:
    """Run loads on new clusters of the contender ``name``. Two loads get an empty one each."""
    selected = filter(plan.has_step, keys)
    for kind, group in groupby(selected, lambda key: key if key in {"apart", "drain"} else ""):
        with content_cluster(
            name,
            are_apart=kind == "apart",
            # Shorter intervals could shorten our drain. Go's removal waits for no metric.
            has_default_intervals=(kind, name) == ("drain", OURS),
            repins=(kind, name) == ("drain", _GO),
            held_pins=0 if kind else held_pins,
        ) as cluster:
            loads = Loads(cluster, plan, results)
            for key in group:
                loads.measure(_LOADS[key])


def _measure(plan: Plan, results: Results) -> None:
    for name in plan.turns(plan.selected(*CLUSTERS)):
        _run_round(name, _LOADS, plan, results, plan.size(_HELD_PINS))


def _measure_tenfold(plan: Plan, results: Results) -> None:
    """Record by which factor the time and the calls of each load grow at ten times its size."""
    plans = plan, replace(plan, content_percent=10 * plan.content_percent)
    # A round takes many minutes, so this part has a third of the usual number.
    for name in replace(plan, rounds=max(1, plan.rounds // 3)).turns(plan.selected(*CLUSTERS)):
        runs = [(size, Results()) for size in plans]
        for size, figures in runs:
            _run_round(name, _GROWING, size, figures)
        for load in (_LOADS[key] for key in filter(plan.has_step, _GROWING)):
            title = load.metric(plans[1]).name
            growth = Metric(title, "factor of the time")
            if reason := next(
                filter(None, (r.failures.get((load.metric(p), name)) for p, r in runs)), ""
            ):
                results.fail(growth, name, reason)
                continue
            times, calls = [], []
            for size, figures in runs:
                step = load.metric(size)
                times += figures.values[step][name]
                calls += figures.values[Metric(step.name, CALLS, is_detail=True)][name]
                results.add(Metric(step.name, "s", is_detail=True), name, times[-1])
                results.add(Metric(step.name, CALLS, is_detail=True), name, calls[-1])
            results.add(growth, name, times[1] / times[0])
            results.add(replace(growth, unit="factor of the calls"), name, calls[1] / calls[0])


PART: Final = Part(
    "until-held",
    "Until Kubo holds or drops the content, with {plan.content_percent} % of the loads",
    _measure,
    beside=_GO,
    steps=tuple(_LOADS),
)
TENFOLD: Final = Part(
    "tenfold-loads",
    "From {plan.content_percent} % to {plan.content_percent}0 % of the loads",
    _measure_tenfold,
    beside=_GO,
    steps=_GROWING,
    is_optional=True,
)
