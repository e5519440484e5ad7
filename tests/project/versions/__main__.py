"""Run the tests on other releases of Python and Kubo: ``make test-versions``.

The programs come from conda-forge and from Go modules, so this needs the network and ``go``. Without
arguments, all runs happen, one after another. The last line counts them.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from tests.support.conda_forge import CACHE, install
from tests.support.paths import PROJECT
from tests.support.processes.go_build import GoBuildError, build_go_program

_PIN_TESTS: Final = ("tests/unit/node/ipfs/test_ipfs.py", "tests/system/interop/test_kubo.py")
_ALL_KUBO_TESTS: Final = (
    *_PIN_TESTS,
    "tests/system/interop/test_kubo_healing.py",
    "tests/system/interop/test_kubo_contract.py",
)


def _from_conda_forge(package: str, version: str, program: str) -> Path:
    return install([f"{package}=={version}"], CACHE / f"{package}-{version}") / program


def _built_kubo(version: str, *flags: str) -> Path:
    """Build a release in its own module, so that it has the dependencies that it was released with."""
    download = ["go", "mod", "download", "-json", f"github.com/ipfs/kubo@v{version}"]
    module = json.loads(subprocess.check_output(download, cwd=PROJECT, timeout=600))
    return build_go_program(module["Dir"], "./cmd/ipfs", flags=flags)


def _quick_tests(version: str) -> int:
    python = _from_conda_forge("python", version, "python")
    # Without an empty ARGS, pytest would get the ARGS of ``make test-versions``.
    variables = [f"PYTHON={python}", f"VENV=.venv/python-{version}", "ARGS="]
    return subprocess.call(["make", "--no-print-directory", "test", *variables], cwd=PROJECT)


def _kubo_tests(get_binary: Callable[[], Path], files: tuple[str, ...] = _ALL_KUBO_TESTS) -> int:
    environment = os.environ | {"TEST_IPFS": str(get_binary())}
    command = [sys.executable, "-m", "pytest", "-q", "-m", "go", *files]
    return subprocess.call(command, cwd=PROJECT, env=environment)


_RUNS: Final[dict[str, Callable[[], int]]] = {
    "python-3.12": partial(_quick_tests, "3.12.15"),
    "python-3.13": partial(_quick_tests, "3.13.16"),
    # The oldest release on conda-forge, under Kubo's former name. It pins, but cannot be healed.
    "kubo-0.12": partial(
        _kubo_tests, partial(_from_conda_forge, "go-ipfs", "0.12.2", "ipfs"), _PIN_TESTS
    ),
    # Without the tag, a hash table in this release refuses to compile with Go 1.26.
    "kubo-0.39": partial(_kubo_tests, partial(_built_kubo, "0.39.0", "-tags=untested_go_version")),
    "kubo-0.43": partial(_kubo_tests, partial(_built_kubo, "0.43.0")),
}


def _passes(name: str) -> bool:
    sys.stdout.write(f"\n{name}\n")
    sys.stdout.flush()
    try:
        return _RUNS[name]() == 0
    except (GoBuildError, OSError, subprocess.SubprocessError) as error:
        sys.stderr.write(f"error: {name} cannot be installed: {error}\n")
        return False


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.project.versions", description=__doc__)
    parser.add_argument("runs", nargs="*", metavar="RUN", help=", ".join(_RUNS))
    names = parser.parse_args().runs or list(_RUNS)
    if unknown := set(names) - _RUNS.keys():
        parser.error(f"there is no run {min(unknown)}; choose from {', '.join(_RUNS)}")
    failed = [name for name in names if not _passes(name)]
    for name in failed:
        sys.stdout.write(f"FAILED {name}\n")
    sys.stdout.write(f"versions: {len(names)} runs, {len(failed)} failed\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
