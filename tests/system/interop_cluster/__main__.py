"""``python -m tests.system.interop_cluster [--rewrite] [pytest's arguments]``: all cases, counted.

``--rewrite`` writes down what ``ipfs-cluster-ctl`` prints now. Run it for Go peers first (``-k go+go+go``),
and then for Python peers, whose answers go to the differences that a transcript names.
"""

import os
import sys
from pathlib import Path

import pytest

from tests.system.case_count import CaseCount


def main(arguments: list[str]) -> int:
    """Run the cases and return pytest's exit code. A case that cannot run here has failed."""
    os.environ["CI"] = "true"
    if "--rewrite" in arguments:
        os.environ["INTEROP_REWRITE"] = "1"
        arguments = [argument for argument in arguments if argument != "--rewrite"]
    count = CaseCount()
    # A traceback of all threads, which pytest prints after a while, reads their frames without a lock,
    # and can crash Python.
    options = ["-o", "faulthandler_timeout=0"]
    code = pytest.main([str(Path(__file__).parent), *options, *arguments], plugins=[count])
    sys.stdout.write(f"\n{count}\n")
    return int(code)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
