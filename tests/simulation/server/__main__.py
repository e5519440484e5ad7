"""Runs many seeds of the server simulation, or replays one."""

import argparse
import multiprocessing
import sys
from collections.abc import Callable

from tests.simulation.core.many import cores
from tests.simulation.server.seeds import run_seed, try_seed

_HUNG_S = 300
"""Real time after which a seed counts as hung: the mock clock cannot end a busy or shielded task."""


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def _seeds(text: str) -> range:
    first, _, last = text.partition("-")
    return range(int(first), int(last) + 1) if last else range(int(first))


def _run_many(try_seed: Callable[[int], str], seeds: range, jobs: int) -> tuple[int, int]:
    """Return the number of seeds that ran, and that of the violations."""
    violations = 0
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
    return len(seeds), violations


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.server", description=__doc__)
    parser.add_argument("--seeds", type=_seeds, default="200", help="a count, or FIRST-LAST")
    parser.add_argument("--jobs", type=int, default=cores(), help="processes")
    parser.add_argument("--seed", type=int, help="replay this seed, and print its events")
    parser.add_argument("--messages", action="store_true", help="print its messages, too")
    arguments = parser.parse_args()
    if arguments.seed is None:
        count, violations = _run_many(try_seed, arguments.seeds, arguments.jobs)
    else:
        journal = run_seed(arguments.seed, has_messages=arguments.messages)
        _say("\n".join(journal.lines))
        count, violations = 1, int(journal.violation is not None)
    _say(f"server: {count} seeds, {violations} violations")
    return 1 if violations else 0


if __name__ == "__main__":
    raise SystemExit(main())
