"""Parses the command line."""

import argparse
from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path

from benchmarks.pages import PUBLISHED
from benchmarks.plan import QUICK, Part, Plan


@dataclass(frozen=True, slots=True)
class Arguments:
    parts: Sequence[Part]
    plan: Plan
    updates_docs: bool


def parse_arguments(parts: Sequence[Part], argv: Sequence[str] | None) -> Arguments:
    by_name = {part.name: part for part in parts}
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks",
        description="Without arguments, measures the published parts and updates the documentation.",
        argument_default=argparse.SUPPRESS,
    )
    add = parser.add_argument
    add("parts", nargs="*", default=[], metavar="PART", help=", ".join(by_name))
    add("--quick", action="store_true", help="one short round with small sizes")
    add("--only", choices=["python", "go", "pysyncobj"], help="leave out the other contenders")
    steps = list(dict.fromkeys(step for part in parts for step in part.steps))
    add("--steps", nargs="+", choices=steps, help="leave out the other steps")
    add("--rounds", type=int, help="number of rounds")
    add("--seconds", type=float, help="measured time of each load")
    add("--in-flight", type=int, nargs="+", metavar="N", help="numbers of clients")
    add("--pins", type=int, help="size of the large pinset")
    add("--content-percent", type=int, metavar="N", help="size of the loads on real Kubos")
    add("--round-trips-ms", type=int, nargs="+", metavar="MS", help="simulated round trips")
    add("--limits", action="store_true", help="add Go in memory, and PySyncObj's defaults")
    add("--private-network", action="store_true", help="give plain Raft peers a cluster secret")
    add("--output", type=Path, help="folder for results and charts")
    add("--update-docs", action="store_true", help="write the selected parts to the documentation")
    given = vars(parser.parse_args(argv))

    if unknown := [name for name in given["parts"] if name not in by_name]:
        parser.error(f"there is no part {unknown[0]}; choose from {', '.join(by_name)}")
    changes = {field.name: given[field.name] for field in fields(Plan) if field.name in given}
    plan = replace(QUICK if "quick" in given else Plan(), **changes)
    if min(plan.rounds, plan.seconds, plan.pins, plan.content_percent, *plan.in_flight) <= 0:
        parser.error("--rounds, --seconds, the sizes and --in-flight must be greater than 0")
    if "update_docs" in given and not _is_complete(plan):
        parser.error("--update-docs refuses --only, a single round, and other sizes")
    updates_docs = "update_docs" in given or (not given["parts"] and plan == Plan())
    if updates_docs and (unpublished := [n for n in given["parts"] if n not in PUBLISHED]):
        parser.error(f"the documentation has no table of {unpublished[0]}; leave out --update-docs")
    usual = [p for p in parts if (p.name in PUBLISHED if updates_docs else not p.is_optional)]
    return Arguments([by_name[name] for name in given["parts"]] or usual, plan, updates_docs)


def _is_complete(plan: Plan) -> bool:
    """Return whether ``plan`` has the sizes and contenders of a full run, and gives a range."""
    rounds, seconds = max(plan.rounds, 2), max(plan.seconds, Plan().seconds)
    return plan == Plan(rounds=rounds, seconds=seconds, limits=plan.limits, steps=plan.steps)
