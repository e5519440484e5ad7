"""Run the tests on other releases of Python, Kubo and the dependencies: ``make test-versions``.

The programs come from conda-forge, PyPI and Go modules, so this needs the network and ``go``. Without
arguments, all runs happen, one after another. The last line counts them.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from node.errors import NodeError
from node.kubo.program import install_program
from tests.support.conda_forge import CACHE, PYTHONS, install, python_of
from tests.support.paths import PROJECT
from tests.support.processes.go_build import NEWER_GO_TAG, GoBuildError, build_go_program

_PIN_TESTS: Final = ("tests/unit/node/ipfs/test_ipfs.py", "tests/system/interop/test_kubo.py")
_ALL_KUBO_TESTS: Final = (
    *_PIN_TESTS,
    "tests/system/interop/test_kubo_healing.py",
    "tests/system/interop/test_kubo_contract.py",
    "tests/system/daemon/test_formerly_public_kubo.py",
)
_MANAGED_TESTS: Final = (
    *_ALL_KUBO_TESTS,
    "tests/system/interop/test_kubo_walks.py",
    "tests/system/interop/test_capacity.py",
    "tests/system/daemon/test_managed_kubo.py",
)


def _from_conda_forge(package: str, version: str, program: str) -> Path:
    return install([f"{package}=={version}"], CACHE / f"{package}-{version}") / program


def _built_kubo(version: str) -> Path:
    """Build a release in its own module, so that it has the dependencies that it was released with."""
    download = ["go", "mod", "download", "-json", f"github.com/ipfs/kubo@v{version}"]
    module = json.loads(subprocess.check_output(download, cwd=PROJECT, timeout=600))
    return build_go_program(module["Dir"], "./cmd/ipfs", flags=[NEWER_GO_TAG])


def _managed_kubo() -> Path:
    """Download Kubo as a peer does. Each run downloads anew, and so notices a withdrawn package."""
    folder = CACHE / "managed-kubo"
    folder.mkdir(parents=True, exist_ok=True)
    return install_program(folder, str)


def _lowest_bounds() -> int:
    """Run the unit tests with the lowest release of each dependency that pyproject.toml allows."""
    uv = Path(sys.executable).with_name("uv")
    with tempfile.TemporaryDirectory(prefix="lowest-") as folder:
        python = Path(folder, "bin/python")
        subprocess.check_call([uv, "venv", "--quiet", "--python", sys.executable, folder])
        install_with = [uv, "pip", "install", "--python", python]
        install_with += ["--overrides", "requirements/stand-ins.txt"]
        for arguments in (
            ["--resolution=lowest-direct", "-r", "pyproject.toml", "--group=test"],
            ["--no-deps", "--no-build-isolation", "--editable", "."],
        ):
            subprocess.check_call([*install_with, *arguments], cwd=PROJECT, timeout=1800)
        # The slow tests are included, because most tests of the command line are among them.
        tests = ["-q", "-n", "2", "-m", "not (go or root or long or alone)", "tests/unit"]
        return subprocess.call([python, "-m", "pytest", *tests], cwd=PROJECT)


def _quick_tests(version: str) -> int:
    # Without an empty ARGS, pytest would get the ARGS of ``make test-versions``.
    variables = [
        f"PYTHON={python_of(version)}",
        f"VENV=.venv/python-{version}",
        "ARGS=",
        "CC=false",
    ]
    return subprocess.call(["make", "--no-print-directory", "test", *variables], cwd=PROJECT)


def _kubo_tests(get_binary: Callable[[], Path], files: tuple[str, ...] = _ALL_KUBO_TESTS) -> int:
    environment = os.environ | {"TEST_IPFS": str(get_binary())}
    command = [sys.executable, "-m", "pytest", "-q", "-m", "go", *files]
    return subprocess.call(command, cwd=PROJECT, env=environment)


_RUNS: Final[dict[str, Callable[[], int]]] = {
    **{f"python-{version}": partial(_quick_tests, version) for version in PYTHONS},
    "lowest": _lowest_bounds,
    "kubo-managed": partial(_kubo_tests, _managed_kubo, _MANAGED_TESTS),
    # The oldest release on conda-forge, under Kubo's former name. It pins, but cannot be healed.
    "kubo-0.12": partial(
        _kubo_tests, partial(_from_conda_forge, "go-ipfs", "0.12.2", "ipfs"), _PIN_TESTS
    ),
    "kubo-0.39": partial(_kubo_tests, partial(_built_kubo, "0.39.0")),
    "kubo-0.42": partial(_kubo_tests, partial(_built_kubo, "0.42.0")),
}


def _passes(name: str) -> bool:
    sys.stdout.write(f"\n{name}\n")
    sys.stdout.flush()
    try:
        return _RUNS[name]() == 0
    except (GoBuildError, NodeError, OSError, subprocess.SubprocessError) as error:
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
