"""Runs many seeds of the simulation of a list of founders, or replays one."""

import argparse

from tests.simulation.core.many import cores
from tests.simulation.founders.seeds import run_seed, try_seed
from tests.simulation.server.__main__ import _run_many, _say, _seeds


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulation.founders", description=__doc__
    )
    parser.add_argument("--seeds", type=_seeds, default="200", help="a count, or FIRST-LAST")
    parser.add_argument("--jobs", type=int, default=cores(), help="processes")
    parser.add_argument("--seed", type=int, help="replay this seed, and print its events")
    arguments = parser.parse_args()
    if arguments.seed is None:
        count, violations = _run_many(try_seed, arguments.seeds, arguments.jobs)
    else:
        journal = run_seed(arguments.seed)
        _say("\n".join(journal.lines))
        count, violations = 1, int(journal.violation is not None)
    _say(f"founders: {count} seeds, {violations} violations")
    return 1 if violations else 0


if __name__ == "__main__":
    raise SystemExit(main())
