"""Runs clusters of real peers under faults."""

import faulthandler
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.processes.go_build import build_go_peer
from tests.support.processes.namespaces import missing_for_namespaces
from tests.system.chaos.checking import build_checker

pytestmark = [pytest.mark.go, pytest.mark.root, pytest.mark.usefixtures("_built")]

_MOST_S = 1000
"""Two minutes on an idle machine, and the time that `run.py` allows for elections and recovery."""
_LAST_LINE = re.compile(r"chaos: (\d+) operations, (\d+) faults, (\d+) violations, (\d+) lost")


@pytest.fixture
def _built() -> None:
    missing = missing_for_namespaces()
    if missing is None and shutil.which("go") is None:
        missing = "go is not installed"
    if missing is not None:
        pytest.skip(missing)
    build_checker()
    build_go_peer()


@pytest.mark.timeout(_MOST_S + 100, func_only=True)
def test_mixed_cluster_under_each_kind_of_fault_stays_linearisable(tmp_path: Path) -> None:
    _check_run(tmp_path / "chaos", "--cluster", "40:2+1", "--seed", "2", fewest_faults=10)


@pytest.mark.long
@pytest.mark.timeout(_MOST_S + 100, func_only=True)
def test_clusters_under_faults_stay_linearisable_and_lose_nothing(tmp_path: Path) -> None:
    clusters = ("--cluster", "60:5+0", "--cluster", "40:2+1")
    _check_run(tmp_path / "chaos", *clusters, "--seed", "1", fewest_faults=21)


def _check_run(folder: Path, *arguments: str, fewest_faults: int) -> None:
    # The test takes minutes, and pytest's faulthandler_timeout must not end it.
    faulthandler.cancel_dump_traceback_later()

    run = subprocess.run(
        [sys.executable, "-m", "tests.system.chaos", *arguments, "--folder", str(folder)],
        capture_output=True,
        text=True,
        timeout=_MOST_S,
    )

    assert 0 == run.returncode, run.stdout + run.stderr
    found = _LAST_LINE.fullmatch(run.stdout.splitlines()[-1])
    assert found is not None, run.stdout
    operations, faults, violations, lost = map(int, found.groups())
    assert (0, 0) == (violations, lost)
    # Two shared cores reach about 4 500 operations and 40 faults in 100 s. Far fewer would test nothing.
    assert operations > 200, run.stdout
    assert faults >= fewest_faults, run.stdout
    for report in run.stdout.split(" Go peers, seed ")[1:]:
        assert re.search(r"wipe.* of the .*ready under", report), run.stdout
    assert not folder.exists()
