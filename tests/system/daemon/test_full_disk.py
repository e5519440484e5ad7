"""What real daemons report while a small file system fills up, and when it has space again."""

import errno
import os
import shutil
from pathlib import Path

import pytest

from tests.support.processes.daemons import Daemon, made_peers
from tests.system.daemon.steps import pin_large

pytestmark = [
    pytest.mark.root,
    pytest.mark.timeout(240),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small file system"),
]

MOUNT = 'mkdir -p "$0" && mount -t tmpfs -o size=200m,mode=0755 none "$0"'
MOUNT += ' && mkdir "$0/lost+found" && exec "$@"'
"""Runs a command on a new volume."""


def start_on_small_disk(daemon: Daemon, folder: str) -> None:
    path = str(daemon.folder / folder)
    daemon.program = ("unshare", "--mount", "sh", "-c", MOUNT, path, *daemon.program)
    daemon.start()


def leave_free(daemon: Daemon, folder: str, mebibytes: int | None) -> None:
    """Fill the disk with a file, or with None remove that file."""
    disk = Path(f"/proc/{daemon.process.pid}/root{daemon.folder / folder}")
    if mebibytes is None:
        (disk / "ballast").unlink()
        return
    with (disk / "ballast").open("ab", buffering=0) as ballast:
        # The daemon takes space meanwhile, so measure again after each step.
        while (excess := shutil.disk_usage(disk).free - mebibytes * 2**20 - 2**18) > 0:
            try:
                ballast.write(bytes(min(excess, 2**20)))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise


def reported(daemon: Daemon, asked: Daemon) -> tuple[object, ...]:
    with daemon.http() as own, asked.http() as other:
        overview = other.get("/raft/overview").json()
        [member] = [each for each in overview["members"] if each["id"] == daemon.peer_id]
        metrics = own.get("/metrics").text
        return (
            member["disk"],
            [text.split(": ")[1].split(";")[0] for text in overview["problems"] if "disk" in text],
            own.get("/health/ready").json().get("reason"),
            [name for name in ("low", "full") if f"raft_disk_is_{name} 1.0" in metrics],
        )


def fill_and_free(daemon: Daemon, asked: Daemon, folder: str) -> None:
    for mebibytes, expected in (
        (20, ("ok", ["the disk is nearly full"], None, ["low"])),
        (0, ("full", ["the disk is full"], "disk-full", ["low", "full"])),
        (None, ("ok", [], None, [])),
    ):
        leave_free(daemon, folder, mebibytes)
        daemon.wait_until(lambda _, expected=expected: reported(daemon, asked) == expected)
        with asked.http() as http:  # On the full disk, the transaction of these pins fails.
            assert [pin_large(http, n)[1] for n in range(60)] == [200] * 60
        if mebibytes == 0:
            daemon.wait_for("database or disk is full")
            assert reported(daemon, asked) == expected
    for text in ("the disk is nearly full", "the disk is full", "the disk has space again"):
        daemon.wait_for(text)


def test_single_peer_reports_the_disk_of_its_database(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        daemon.start()
        daemon.wait_until(lambda status: status["leader"])
        daemon.stop()
        start_on_small_disk(daemon, "raft/pinset")
        daemon.wait_until(lambda status: status["leader"])

        fill_and_free(daemon, daemon, "raft/pinset")


@pytest.mark.long
def test_leader_and_follower_report_the_disk_of_their_logs(tmp_path: Path) -> None:
    with made_peers(tmp_path, 2) as daemons:
        for daemon in daemons:
            start_on_small_disk(daemon, "raft")
        for daemon in daemons:
            daemon.wait_until(lambda status: status["leader"])

        fill_and_free(*daemons, "raft")
        fill_and_free(*reversed(daemons), "raft")
