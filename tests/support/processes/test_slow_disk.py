"""The slow disk leaves no mount and no loop device on the machine."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import PROJECT
from tests.support.processes.slow_disk import missing_for_slow_disk, slow_disk
from tests.support.waiting import until

pytestmark = [pytest.mark.linux, pytest.mark.root]

USER_OF_A_DISK = """
import pathlib, sys
from tests.support.processes.slow_disk import slow_disk
with slow_disk(pathlib.Path(sys.argv[1]), 0):
    print(flush=True)
    sys.stdin.read()
"""


@pytest.fixture(autouse=True)
def _needs_a_slow_disk() -> None:
    if missing := missing_for_slow_disk():
        pytest.skip(missing)


class LoopDevice:
    """The loop device on which the ext4 in ``folder`` is mounted."""

    def __init__(self, folder: Path) -> None:
        device = folder.stat().st_dev
        # This number changes with the device's content, so another user of the device does not matter.
        self._sequence = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/diskseq")
        self._first = self._sequence.read_text()

    def is_released(self) -> bool:
        return self._sequence.read_text() != self._first


def test_failure_in_the_block_leaves_no_mount_and_no_loop_device(tmp_path) -> None:
    with pytest.raises(LookupError), slow_disk(tmp_path / "disk", 0) as disk:  # noqa: PT012
        device = LoopDevice(disk)
        raise LookupError

    assert [] == list(tmp_path.iterdir())
    until(device.is_released)


def test_killed_user_leaves_no_mount_and_no_loop_device(tmp_path) -> None:
    disk, pipe = tmp_path / "disk", subprocess.PIPE
    command = [sys.executable, "-c", USER_OF_A_DISK, disk]
    with subprocess.Popen(command, cwd=PROJECT, stdin=pipe, stdout=pipe) as user:
        user.stdout.readline()
        device = LoopDevice(disk)
        assert disk.is_mount()
        user.kill()

    until(lambda: not disk.is_mount())
    disk.rmdir()  # A mount namespace of another test may have a copy of the mount.
    until(device.is_released)


def test_failed_mount_leaves_nothing(tmp_path, monkeypatch) -> None:
    (tools := tmp_path / "tools").mkdir()
    (tools / "mkfs.ext4").symlink_to("/bin/true")
    monkeypatch.setenv("PATH", f"{tools}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("TMPDIR", str(tmp_path))

    with pytest.raises(OSError, match="cannot mount"), slow_disk(tmp_path / "disk", 0):
        pass

    assert [tools] == list(tmp_path.iterdir())
