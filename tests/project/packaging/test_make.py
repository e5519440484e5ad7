"""Make lists its targets. If it cannot build its environment, it names the cure, and the next try starts afresh."""

import os
import re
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
INTERNAL = {"test-half-1", "test-half-2", "test-alone", "test-simulated", "test-rest", "always"}


@pytest.fixture
def clone(tmp_path):
    for name in ("requirements", "packaging"):
        shutil.copytree(PROJECT / name, tmp_path / name, ignore=shutil.ignore_patterns(".env"))
    for name in ("Makefile", "pyproject.toml"):
        shutil.copy(PROJECT / name, tmp_path)
    return tmp_path


def failed_make(clone, python=PYTHON, **variables):
    """Return the errors of ``make run`` on a machine without uv and without a package index."""
    tools = clone / "tools"
    if not tools.exists():
        tools.mkdir()
        for name in ("make", "find", "mkdir", "rm", "touch"):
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


def test_help_describes_each_target_for_users_and_sets_nothing_up(clone):
    makefile = (clone / "Makefile").read_text().replace("\\\n", "")
    targets = " ".join(re.findall(r"(?m)^\.PHONY:(.*)", makefile)).split()

    shown = subprocess.check_output(["make", "help"], cwd=clone, text=True)

    assert sorted(set(targets) - INTERNAL) == sorted(re.findall(r"(?m)^  (\S+) +\S", shown))
    assert not (clone / ".venv").exists()


def test_missing_python_is_named(clone):
    said = failed_make(clone, "python9")

    assert "python9 is missing, or is older than 3.14. Name another Python" in said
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


def test_environment_that_a_user_made_keeps_its_python(clone):
    venv.create(clone / ".venv", symlinks=True)
    before = (clone / ".venv/bin/python").lstat().st_ctime_ns

    assert REACHED_THE_DOWNLOAD in failed_make(clone, PYTHON)
    assert before == (clone / ".venv/bin/python").lstat().st_ctime_ns


def test_environment_of_another_clone_is_filled_again(clone):
    """The environment of these tests imports the project's own folder, as that of a copied clone does."""
    (clone / "keys").mkdir()
    (clone / "keys/__init__.py").touch()

    def planned(folder):
        command = ["make", "--dry-run", "run", f"VENV={sys.prefix}"]
        return subprocess.check_output(command, cwd=folder, text=True, env={"PATH": os.defpath})

    assert "prepare-venv.sh" in planned(clone)
    assert "prepare-venv.sh" not in planned(PROJECT)


def test_try_after_a_failed_download_may_name_another_python(clone):
    assert "After a failed download or a full disk, run make again" in failed_make(clone)
    own = clone / ".venv/bin/python"
    before = own.lstat().st_ctime_ns

    # This is the Python on the PATH of a user who has activated the environment.
    assert REACHED_THE_DOWNLOAD in failed_make(clone, own)
    assert before != own.lstat().st_ctime_ns
