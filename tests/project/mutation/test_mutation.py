"""The tool that breaks conditions, and its lists of places."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.project.mutation import places
from tests.project.mutation.probes import Probes
from tests.support.paths import PROJECT

RULES = """
def drop(copies, is_allowed, log):
    while is_allowed and len(copies) > 1:
        copies.pop()
    log.append("done")

def unlisted(copies):
    copies.clear()
"""
FIRST_TESTS = """
import pytest
from rules import drop

def test_last():
    drop(copies := [1, 2], True, [])
    assert copies == [1]

def test_broken():
    drop([], False, [])
    assert False

runs = []

def test_passes_only_once():
    drop([], True, runs)
    runs.append("test")
    assert len(runs) == 2

@pytest.mark.slow
def test_slow():
    drop([], True, log := [])
    assert log
"""
LATER_TESTS = """
from rules import drop

def test_refusal():
    drop(copies := [1, 2], False, [])
    assert copies == [1, 2]
"""


def _run(folder: Path, *options: str) -> dict[str, tuple[str, str]]:
    """Write the report into ``folder``, and return the verdict and the test for each fault."""
    report = subprocess.check_output(
        [sys.executable, "-m", "tests.project.mutation", "rules.py::drop", *options],
        cwd=folder,
        env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(PROJECT)},
        text=True,
    )
    (folder / "report").write_text(report)
    rows = [line.split("\t") for line in report.splitlines() if "\t" in line]
    return {name.partition(": ")[2]: (verdict, test) for verdict, _, name, test in rows}


@pytest.mark.slow
def test_report_names_the_catching_tests_and_a_rerun_tries_only_survivors(tmp_path) -> None:
    for name, text in {"rules": RULES, "test_a": FIRST_TESTS, "test_b": LATER_TESTS}.items():
        (tmp_path / f"{name}.py").write_text(text)
    expected = {
        "`is_allowed` is true": ("unreached", "no test gives it another value"),
        "`is_allowed` is false": ("caught", "test_a.py::test_last"),
        "`len(copies) > 1` is true": ("caught", "test_a.py::test_last"),
        "`len(copies) > 1` is false": ("caught", "test_a.py::test_last"),
        "`copies.pop()` is dropped": ("hung", "test_a.py::test_last"),
        "`log.append('done')` is dropped": ("survived", "1 of 1 tests"),
    }
    assert expected == _run(tmp_path, "--tests", "test_a.py")
    counts = "6 faults: 3 caught, 1 hung, 1 survived, 1 unreached"
    assert counts in (tmp_path / "report").read_text()

    expected["`is_allowed` is true"] = ("caught", "test_b.py::test_refusal")
    assert expected == _run(tmp_path, "--survivors", "report", "--tests", "test_b.py")


@pytest.mark.parametrize("file", places.LISTS, ids=os.path.basename)
def test_each_listed_place_exists(file, monkeypatch) -> None:
    monkeypatch.chdir(PROJECT)
    listed, tests = places.read([file])

    assert Probes(listed).faults
    assert [] == [path for path in tests if not Path(path).exists()]


def test_place_that_names_no_function_is_refused() -> None:
    with pytest.raises(LookupError, match="has no function renamed"):
        Probes([f"{__file__}::renamed"])
