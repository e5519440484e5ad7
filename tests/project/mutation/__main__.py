"""Breaks each condition in the given files or functions, and prints which quick test then fails."""

import argparse
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.project.mutation import places
from tests.project.mutation.probes import Probes
from tests.project.mutation.trials import Trials

# pytest's timeouts are off. One would take SIGALRM from ``Trials``, and a fork would lose the other's thread.
_OPTIONS = ("-qq", "--tb=native", "--assert=plain", "-otimeout=0", "-ofaulthandler_timeout=0")


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.project.mutation", description=__doc__)
    add = parser.add_argument
    add("places", nargs="*", metavar="PLACE", help="FILE, FILE::function, or a list (*.txt)")
    add("--tests", nargs="+", metavar="PATH", help="use these tests, and not those of the lists")
    add("--limit", type=float, default=2, metavar="S", help="processor time for each fault")
    earlier = parser.add_mutually_exclusive_group().add_argument
    earlier("--survivors", type=Path, metavar="REPORT", help="skip what REPORT lists as caught")
    earlier("--confirm", type=Path, metavar="REPORT", help="begin with the test that REPORT names")
    options = parser.parse_args()

    wanted, tests = places.read(options.places or places.LISTS)
    try:
        probes = Probes(wanted)
        results = _results(options.survivors or options.confirm)
    except (LookupError, OSError) as error:
        parser.error(str(error))
    sys.meta_path.insert(0, probes)
    trials = Trials(probes, options.limit, results, only_survivors=bool(options.survivors))
    with TemporaryDirectory() as folder:
        paths = options.tests or tests or ["tests/unit"]
        return pytest.main([*_OPTIONS, f"--basetemp={folder}", *paths], plugins=[trials])


def _results(report: Path | None) -> dict[str, list[str]]:
    rows = [line.split("\t") for line in report.read_text().splitlines()] if report else []
    return {row[2]: [row[0], row[3]] for row in rows if len(row) >= 4}


if __name__ == "__main__":
    sys.exit(main())
