"""If make cannot build its environment, it names the cure, and the next try starts afresh."""

import os
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from tests.support.paths import PROJECT

pytestmark = pytest.mark.timeout(180)

PYTHON = Path(sys.executable).resolve()
REACHED_THE_DOWNLOAD = "No matching distribution found"


@pytest.fixture
def clone(tmp_path):
    for name in ("requirements", "packaging/stand_ins"):
        shutil.copytree(PROJECT / name, tmp_path / name)
    for name in ("Makefile", "pyproject.toml"):
        shutil.copy(PROJECT / name, tmp_path)
    return tmp_path


def failed_make(clone, python=PYTHON, **variables):
    """Return the errors of ``make run`` on a machine without uv and without a package index."""
    tools = clone / "tools"
    if not tools.exists():
        tools.mkdir()
        for name in ("make", "find", "rm"):
            (tools / name).symlink_to(shutil.which(name))
    environment = {"PATH": str(tools), "PIP_NO_INDEX": "1", "PIP_CONFIG_FILE": os.devnull}
    ran = subprocess.run(
        ["make", "run", f"PYTHON={python}"],
        cwd=clone,
        env=environment | variables,
        capture_output=True,
        text=True,
    )
    assert 0 != ran.returncode
    return ran.stderr


def test_missing_python_is_named(clone):
    said = failed_make(clone, "python9")

    assert "python9 is missing, or is older than 3.11. Name another Python" in said
    assert not (clone / ".venv").exists()


def test_python_without_ensurepip_names_debians_package_and_works_with_it(clone):
    (clone / "ensurepip.py").write_text("raise ModuleNotFoundError")

    said = failed_make(clone, PYTHONPATH=str(clone))
    (clone / "ensurepip.py").unlink()

    assert f"sudo apt install python3.{sys.version_info.minor}-venv" in said
    assert REACHED_THE_DOWNLOAD in failed_make(clone)


def test_environment_that_has_lost_pip_is_repaired(clone):
    venv.create(clone / ".venv", symlinks=True)
    (clone / ".venv/.run").touch()

    assert REACHED_THE_DOWNLOAD in failed_make(clone)


def test_try_after_a_failed_download_may_name_another_python(clone):
    other = clone / "other-python"
    other.write_text(f'#!/bin/sh\necho "$@" >> calls\nexec {PYTHON} "$@"\n')
    other.chmod(0o755)

    assert "After a failed download or a full disk, run make again" in failed_make(clone)
    assert REACHED_THE_DOWNLOAD in failed_make(clone, other)
    assert "-m venv .venv" in (clone / "calls").read_text()
