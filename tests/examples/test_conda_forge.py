"""The installer of conda-forge's packages, with a stand-in for py-rattler."""

from __future__ import annotations

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from demo.conda_forge import InstallFailed, install

from tests.examples.rattler_stand_in import write_stand_in

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _stand_in(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in write_stand_in(tmp_path).items():
        monkeypatch.setenv(name, value)


def calls(folder: Path) -> list[int]:
    return [int(pid) for pid in (folder / "calls").read_text().split()]


def wait_for_call(folder: Path) -> int:
    while not calls(folder):
        time.sleep(0.02)
    return calls(folder)[0]


def test_two_installs_at_once_download_once_and_other_packages_replace_them(tmp_path: Path) -> None:
    (tmp_path / "hold").touch()
    with ThreadPoolExecutor() as threads:
        runs = [threads.submit(install, ["a==1"], tmp_path / "a") for _ in range(2)]
        try:
            wait_for_call(tmp_path)
            with pytest.raises(InstallFailed, match="longer than 1 s"):
                install(["a==1"], tmp_path / "a", timeout_s=1)
        finally:
            (tmp_path / "hold").unlink()

    assert [tmp_path / "a/bin"] * 2 == [run.result() for run in runs]
    assert 1 == len(calls(tmp_path))
    assert "a==2" == (install(["a==2"], tmp_path / "a") / "program").read_text()


def test_killed_or_failed_install_is_repeated_from_the_start(tmp_path: Path) -> None:
    (tmp_path / "hold").touch()
    with ThreadPoolExecutor() as threads:
        killed = threads.submit(install, ["a==1"], tmp_path / "a")
        os.kill(wait_for_call(tmp_path), signal.SIGKILL)
    (tmp_path / "hold").rename(tmp_path / "fail")

    assert isinstance(killed.exception(), InstallFailed)
    with pytest.raises(InstallFailed, match=r"^OSError: no route to conda-forge$"):
        install(["a==1"], tmp_path / "a")
    (tmp_path / "fail").unlink()
    assert (install(["a==1"], tmp_path / "a") / "program").exists()
    assert 3 == len(calls(tmp_path))


def test_install_that_hangs_ends_at_its_time_limit_and_frees_the_folder(tmp_path: Path) -> None:
    (tmp_path / "hold").touch()
    with pytest.raises(InstallFailed, match="longer than 1 s"):
        install(["a==1"], tmp_path / "a", timeout_s=1)
    (tmp_path / "hold").unlink()

    assert (install(["a==1"], tmp_path / "a") / "program").exists()
