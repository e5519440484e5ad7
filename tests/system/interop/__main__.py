"""``python -m tests.system.interop [--full] [--report FILE] [pytest's arguments]`` runs all interop tests.

``--full`` runs the matrix in all its settings. ``--patience 3`` makes the Raft timers of the matrix
three times as long, for a busy machine. The output ends with tables of the cases and their times, and
a line that counts the cases. ``--report`` also writes the tables to a file: ``.md``, or ``.json`` with
every test.
"""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

import pytest

from tests.system.case_count import CaseCount

if TYPE_CHECKING:
    from tests.system.interop.matrix.report import Outcome


_HERE: Final = Path(__file__).resolve().parent


def _outcomes(count: CaseCount) -> list[Outcome]:
    # Import only after pytest has started: it warns about modules that are imported too early to rewrite.
    from tests.system.interop.matrix.report import Outcome, parse_test_id

    return [
        Outcome(*parse_test_id(test_id), test_id not in count.failed, count.seconds[test_id])
        for test_id in sorted(count.passed | count.failed)
    ]


def main(arguments: list[str]) -> int:
    """Run the cases and return pytest's exit code. Without ``go``, the run fails."""
    parser = argparse.ArgumentParser(prog="tests.system.interop", allow_abbrev=False)
    parser.add_argument("--full", action="store_true", help="all settings of the matrix")
    parser.add_argument("--report", type=Path, help="write the tables here, too: .md or .json")
    parser.add_argument("--patience", default="1", help="how much longer Raft's timers are")
    options, rest = parser.parse_known_args(arguments)
    os.environ["CI"] = "true"  # tests that lack their tools fail instead of being skipped
    os.environ["INTEROP_PATIENCE"] = options.patience
    if options.full:
        os.environ["INTEROP_FULL"] = "1"
    count = CaseCount()
    code = pytest.main([str(_HERE), *rest], plugins=[count])
    outcomes = _outcomes(count)
    from tests.system.interop.matrix.report import as_json, as_markdown

    if options.report is not None:
        write = as_json if options.report.suffix == ".json" else as_markdown
        options.report.write_text(write(outcomes) + "\n")
    sys.stdout.write(f"{as_markdown(outcomes)}\n\n{count}\n")
    return int(code)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
