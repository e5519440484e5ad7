"""Runs many seeds of the content simulation, or replays one."""

import argparse
import math
import multiprocessing
import time
from contextlib import nullcontext

from tests.simulation.content.faults import FAULTS, try_fault
from tests.simulation.content.seeds import run_seed, try_seed
from tests.simulation.core.many import cores
from tests.simulation.server.__main__ import _HUNG_S, _say, _seeds


def _run_many(seeds: range, jobs: int, limit_s: float) -> tuple[int, int]:
    """Return the number of seeds that ran, and that of the violations."""
    count, violations, deadline = 0, 0, time.monotonic() + limit_s
    with multiprocessing.get_context("spawn").Pool(jobs) as pool:
        failures = pool.imap(try_seed, seeds)
        for count, seed in enumerate(seeds, 1):
            try:
                failure = failures.next(_HUNG_S)
            except multiprocessing.TimeoutError:
                _say(f"seed {seed} does not end")
                return count, violations + 1
            if failure:
                violations += 1
                _say(failure)
            if time.monotonic() > deadline:
                break
    return count, violations


def _run_faults() -> int:
    caught = 0
    for is_caught, report in map(try_fault, FAULTS):
        caught += is_caught
        _say(f"{'caught' if is_caught else 'MISSED'} {report}")
    _say(f"content: {caught} of {len(FAULTS)} seeded faults caught")
    return int(caught < len(FAULTS))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.content", description=__doc__)
    parser.add_argument("--seeds", type=_seeds, default="200", help="a count, or FIRST-LAST")
    parser.add_argument("--seconds", type=float, default=math.inf, help="stop after this time")
    parser.add_argument("--jobs", type=int, default=cores(), help="processes")
    parser.add_argument("--seed", type=int, help="replay this seed, and print its events")
    faults = {str(fault): fault for fault in FAULTS}
    parser.add_argument("--faults", action="store_true", help="run all seeded faults instead")
    parser.add_argument(
        "--fault", choices=faults, metavar="NAME", help="put this fault into --seed"
    )
    arguments = parser.parse_args()
    if arguments.fault and arguments.seed is None:
        parser.error("--fault needs --seed")
    if arguments.faults:
        return _run_faults()
    if arguments.seed is None:
        count, violations = _run_many(arguments.seeds, arguments.jobs, arguments.seconds)
    else:
        fault = faults.get(arguments.fault)
        with fault.seeded() if fault else nullcontext():
            journal = run_seed(arguments.seed, **(fault.world if fault else {}))
        _say("\n".join(journal.lines))
        count, violations = 1, int(journal.violation is not None)
    _say(f"content: {count} seeds, {violations} violations")
    return 1 if violations else 0


if __name__ == "__main__":
    raise SystemExit(main())
