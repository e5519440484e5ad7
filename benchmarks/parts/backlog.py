"""What dead pins cost, and how long they delay live ones. Nobody provides the content of a dead pin."""

import time
from dataclasses import replace
from functools import partial
from typing import Final

from benchmarks.content_cluster import content_cluster
from benchmarks.daemon_cluster import CLUSTERS, GoDaemons
from benchmarks.loads import IDLE_LOADS, Load, Loads
from benchmarks.plan import Part, Plan
from benchmarks.results import OURS, Results

_GO: Final = GoDaemons.name
_WITHOUT: Final = "Without dead pins"
_TENTH: Final = "A tenth of the dead pins"
_STUCK_S: Final = 2.0
"""Each of Go's ten workers waits two minutes for a dead pin, so a longer wait would show no more."""
_SETTLING_LOADS: Final = 1.5
"""In multiples of ``Plan.seconds``."""
_LONG_LOADS: Final = 15
"""In multiples of ``Plan.seconds``. A large backlog settles for so long, and is measured as long."""
_DEAD: Final = Load("{} dead pins, 64 clients", 5000, partial(Loads.dead_pins, clients=64))
_MORE: Final = Load(
    "{} more at a follower, 1 client", 500, partial(Loads.dead_pins, clients=1, peer=1)
)
_LIVE: Final = {
    "serial": Load("{} pins, 1 client", 20, partial(Loads.pins, clients=1)),
    "fetch": Load("{} pins to fetch", 200, Loads.fetch_for_all),
    "small": Load("{} uploads, 1 client", 20, Loads.uploads),
    "mixed": Load("{} pins among new dead ones", 200, Loads.among_dead),
}


def _run_round(name: str, plan: Plan, results: Results) -> None:
    live = [_LIVE[key] for key in filter(plan.has_step, _LIVE)]
    with content_cluster(name, has_default_intervals=True) as cluster:
        if name == OURS:
            without = Loads(cluster, plan, results, _WITHOUT)
            without.uploads(1).run()  # The first upload is slower, which would flatter the ratio.
            for load in live:
                without.measure(
                    replace(load, prepare=Loads.pins) if load is _LIVE["mixed"] else load
                )
        loads = Loads(cluster, plan, results)
        loads.measure(_DEAD)
        loads.measure(_MORE)
        if plan.has_step("idle"):
            time.sleep(_SETTLING_LOADS * plan.seconds)
            loads.measure_idle(IDLE_LOADS * plan.seconds)
        cluster.wait_for_metrics()
        for load in live:
            loads.measure(load, stuck_after_s=_STUCK_S if name == _GO else 0)


def _measure(plan: Plan, results: Results) -> None:
    for name in plan.turns(plan.selected(*CLUSTERS)):
        _run_round(name, plan, results)


def _measure_tenfold(plan: Plan, results: Results) -> None:
    seconds = _LONG_LOADS * plan.seconds
    # A round takes minutes, so this part has a third of the usual number.
    for name in replace(plan, rounds=max(1, plan.rounds // 3)).turns(plan.selected(OURS)):
        # A peer records an error for each dead pin after ``pin_timeout``. The short timeout
        # ends that work before the idle cost is measured.
        with content_cluster(
            name, has_default_intervals=True, pin_timeout_s=seconds * 2 / 3
        ) as cluster:
            for series, more in ((_TENTH, _DEAD.size), (OURS, 9 * _DEAD.size)):
                loads = Loads(cluster, plan, results, series)
                _DEAD.prepare(loads, plan.size(more)).run()
                time.sleep(seconds)
                loads.measure_idle(seconds)


PART: Final = Part(
    "backlog",
    "A backlog of dead pins, with {plan.content_percent} % of the loads",
    _measure,
    beside=_GO,
    steps=("idle", *_LIVE),
)
TENFOLD: Final = Part(
    "tenfold-backlog",
    "Idle Python peers with {plan.content_percent}0 % of the backlog",
    _measure_tenfold,
    beside=_TENTH,
    is_optional=True,
)
