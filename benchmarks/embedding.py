"""``python -m benchmarks.embedding`` compares a key-value store on ``Raft.serve`` with PySyncObj."""

import sys
from dataclasses import replace
from typing import Final

from benchmarks.contenders import PYSYNCOBJ, PYSYNCOBJ_DEFAULT, library
from benchmarks.parts.failover import measure_failover
from benchmarks.parts.raft import measure_throughput
from benchmarks.plan import Part, Plan
from benchmarks.results import Results
from benchmarks.runner import run

_OURS: Final = [
    library(f"Python {api}", "benchmarks.embedded_peer", f"--api={api}")
    for api in ("trio", "asyncio", "threads")
]
_THEIRS: Final = [PYSYNCOBJ, PYSYNCOBJ_DEFAULT]


def _measure(plan: Plan, results: Results) -> None:
    plan = replace(plan, in_flight=plan.in_flight or (1, 64))
    measure_throughput([*_OURS, *_THEIRS], plan, results)
    measure_failover([_OURS[0], *_THEIRS], plan, results)


if __name__ == "__main__":
    part = Part("embedding", "A key-value store in three processes", _measure)
    sys.exit(run([part], [part.name, *sys.argv[1:]]))
