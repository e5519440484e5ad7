"""The wheel contains the four packages, which can be imported, the manual, and no tests."""

import os
import shutil
import subprocess
import sys
import sysconfig
import venv
import zipfile
from pathlib import Path

import pytest
from hatchling.builders.wheel import WheelBuilder

from tests.support.paths import PROJECT

ROOMS = ("keys", "node", "pinstate", "raft_over_libp2p")
TOP_PAGES = ("README.md", "CHANGELOG.md", "SECURITY.md")

pytestmark = pytest.mark.timeout(120)


def _build(source: Path, out: Path) -> Path:
    subprocess.run(
        [sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", out, source],
        check=True,
        capture_output=True,
    )
    (built,) = out.glob("*.whl")
    return built


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return _build(PROJECT, tmp_path_factory.mktemp("dist"))


@pytest.fixture(scope="module")
def clean_python(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A new environment with the wheel. It uses the dependencies of the current environment."""
    folder = tmp_path_factory.mktemp("clean")
    venv.create(folder, with_pip=False)
    python = folder / "bin" / "python"
    site = folder / "lib" / f"python{sys.version_info[0]}.{sys.version_info[1]}" / "site-packages"
    subprocess.run(
        [
            *(sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--no-deps"),
            *("--no-index", "--disable-pip-version-check", wheel),
        ],
        check=True,
        capture_output=True,
    )
    # Python ignores .pth files in a folder that is added in this way, so it does not find this checkout.
    (site / "dependencies.pth").write_text(sysconfig.get_paths()["purelib"] + "\n")
    return python


def test_the_wheel_holds_the_four_rooms_and_no_tests(wheel: Path) -> None:
    names = zipfile.ZipFile(wheel).namelist()
    tops = {name.partition("/")[0] for name in names if ".dist-info/" not in name}

    assert set(ROOMS) == tops


def test_every_room_is_marked_as_typed(wheel: Path) -> None:
    names = zipfile.ZipFile(wheel).namelist()

    assert {f"{room}/py.typed" for room in ROOMS} <= set(names)


def test_the_wheel_contains_the_files_of_the_web_page(wheel: Path) -> None:
    names = zipfile.ZipFile(wheel).namelist()
    files = (PROJECT / "node/http/page").glob("*.*")

    assert {str(file.relative_to(PROJECT)) for file in files} <= set(names)


def test_the_wheel_contains_the_manual_without_its_tools(wheel: Path) -> None:
    names = {name for name in zipfile.ZipFile(wheel).namelist() if name.startswith("node/manual/")}
    files = {
        str(file.relative_to(PROJECT))
        for file in PROJECT.glob("docs/**/[!.]*.*")
        if file.suffix not in {".py", ".pyc", ".css"} and file.name != "alerts_test.yml"
    }

    assert {f"node/manual/{name}" for name in (*files, *TOP_PAGES)} == names


def test_an_editable_install_gets_no_copy_of_the_manual(tmp_path: Path) -> None:
    [built] = WheelBuilder(str(PROJECT)).build(directory=str(tmp_path), versions=["editable"])

    assert [] == [name for name in zipfile.ZipFile(built).namelist() if name.startswith("node/")]


def test_the_wheel_is_the_same_bytes_built_elsewhere_at_another_time(
    wheel: Path, tmp_path: Path
) -> None:
    # Use another path, other modification times and file modes, and no git repository.
    source = tmp_path / "elsewhere"
    source.mkdir()
    for name in (*ROOMS, *TOP_PAGES, "docs", "packaging", "pyproject.toml", "LICENSE"):
        copy = shutil.copytree if (PROJECT / name).is_dir() else shutil.copyfile
        copy(PROJECT / name, source / name)
    for path in source.rglob("*"):
        path.chmod(0o700 if path.is_dir() else 0o600)
        os.utime(path, (1_000_000_000, 1_000_000_000))

    assert wheel.read_bytes() == _build(source, tmp_path / "dist").read_bytes()


@pytest.mark.parametrize("room", ROOMS)
def test_a_room_imports_in_a_clean_environment(clean_python: Path, room: str) -> None:
    script = f"import {room}; print({room}.__file__)"
    run = subprocess.run(
        [clean_python, "-I", "-c", script], capture_output=True, text=True, check=False
    )

    assert (0, "") == (run.returncode, run.stderr)
    assert str(PROJECT) not in run.stdout


def test_every_public_name_of_every_room_imports_in_a_clean_environment(clean_python: Path) -> None:
    script = "\n".join(
        f"import {room}\nfor name in {room}.__all__: getattr({room}, name)" for room in ROOMS
    )
    run = subprocess.run(
        [clean_python, "-I", "-W", "ignore", "-c", script],
        capture_output=True,
        text=True,
        check=False,
    )

    assert (0, "") == (run.returncode, run.stderr)


def test_the_console_command_runs_in_a_clean_environment(clean_python: Path) -> None:
    run = subprocess.run(
        [clean_python.with_name("raft-node"), "--help"],
        capture_output=True,
        text=True,
        check=False,
    )

    assert (0, True) == (run.returncode, "pin" in run.stdout)
