"""A set-up on a read-only, noexec or full disk fails with an error that names the cause and the cure."""

import os
import subprocess
import sys

import pytest

from tests.support.kubo.stand_in import config_of
from tests.support.processes.daemons import made_peers
from tests.support.rattler_stand_in import write_stand_in

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(os.geteuid() != 0, reason="mounts a file system"),
]

START = """
import sys, pathlib, node.kubo.program, tests.support.rattler_stand_in as stand_in
from node.errors import NodeError
from node.kubo.repository import prepare_start, set_up
from tests.support.kubo.stand_in import config_of
node.kubo.program.BUILDS = stand_in.BUILDS
try:
    set_up(config := config_of(pathlib.Path(sys.argv[1])), str)
    prepare_start(config)
except NodeError as error:
    print(error)
"""


@pytest.fixture
def disk(tmp_path):
    (tmp_path / "disk").mkdir()
    return tmp_path / "disk"


@pytest.fixture
def failure_after(tmp_path, disk):
    """Run a script with the disk as ``$0``, and return the error of a start in the same mount namespace."""
    tools = tmp_path / "tools"
    variables = [f"{name}={value}" for name, value in write_stand_in(tools).items()]
    start = ["env", *variables, f"PATH={tools}", sys.executable, "-c", START, tmp_path / "peer"]
    return lambda script: subprocess.check_output(
        ["unshare", "--mount", "sh", "-ec", f'{script}; exec "$@"', disk, *start], text=True
    )


@pytest.mark.parametrize("moved", ["kubo", "kubo/repo"])
def test_read_only_disk_is_named_with_the_setting_of_systemd(tmp_path, disk, failure_after, moved):
    assert "" == failure_after(":")
    (tmp_path / "peer" / moved).rename(disk / "moved")
    (tmp_path / "peer" / moved).symlink_to(disk / "moved")

    said = failure_after('mount --bind "$0" "$0"; mount -o remount,bind,ro "$0"')

    assert f"cannot write to {disk}/moved" in said
    assert "ReadWritePaths=" in said
    assert "" == failure_after(":")


@pytest.mark.parametrize(
    ("script", "named"),
    [
        ('mount -t tmpfs -o noexec none "$0"', "its disk is mounted with noexec"),
        (
            'mount -t tmpfs -o size=4k none "$0"; echo > "$0/ballast"',
            "No space left on device. Make room for 300 MB",
        ),
    ],
)
def test_download_names_the_fault_of_its_disk(tmp_path, disk, failure_after, script, named):
    config_of(tmp_path / "peer").folder.kubo.symlink_to(disk)

    said = failure_after(script)

    assert named in said
    assert "Check the network" not in said


@pytest.mark.parametrize("command", ["init --force --ipfs none", "daemon"])
def test_read_only_folder_of_a_peer_is_named_with_the_setting_of_systemd(tmp_path, command):
    script = 'mount --bind "$0" "$0"; mount -o remount,bind,ro "$0"; exec "$@"'
    with made_peers(tmp_path) as [daemon]:
        program = [*daemon.program, "-c", daemon.folder, *command.split()]
        ran = subprocess.run(
            ["unshare", "--mount", "sh", "-ec", script, daemon.folder, *program],
            capture_output=True,
            text=True,
        )

    assert 2 == ran.returncode
    assert "Read-only file system. Under systemd, add its folder to ReadWritePaths=" in ran.stderr
