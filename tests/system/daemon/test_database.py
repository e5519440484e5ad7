"""A real daemon whose database is killed in a write, is damaged, or fills its disk."""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import httpx
import pytest

from tests.support.processes.daemons import Daemon, made_peers, pins_of
from tests.system.daemon.steps import pin_large

pytestmark = pytest.mark.timeout(180)

WITHOUT_CHECK_AT_START = """
from node.pinset import limits
from node.cli.main import main
limits.MAX_VERIFIED_BYTES = 0  # as for a large database
main()
"""


def lead(daemon: Daemon) -> None:
    daemon.wait_until(lambda status: status["role"] == "Leader")


def first_run(daemon: Daemon, pins: int) -> Path:
    """Run ``daemon`` until it has some pins, and return the file of its database."""
    daemon.start()
    lead(daemon)
    with daemon.http() as http:
        assert all(pin_large(http, number)[1] == 200 for number in range(pins))
    assert daemon.stop() == 0
    [path] = (daemon.folder / "raft/pinset").iterdir()
    return path


def test_damage_in_a_large_database_is_repaired_while_the_daemon_runs(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        path = first_run(daemon, 20)
        daemon.program = (sys.executable, "-c", WITHOUT_CHECK_AT_START)
        path.write_bytes(path.read_bytes().replace(b"x" * 1000, b"y" * 1000, 1))

        daemon.start()
        daemon.wait_for("listening")
        with suppress(httpx.TransportError, ValueError, KeyError):
            assert not pins_of(daemon)  # A listing that breaks off raises an error.
        daemon.wait_for("built the database of the pinset: 20 pins")
        lead(daemon)

        assert "a pin has a wrong checksum" in daemon.said()
        with daemon.http() as http:
            listed = http.get("/allocations").text
        assert (listed.count("\n"), listed.count("yyyy")) == (20, 0)
        assert daemon.stop() == 0


@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace (a Debian package)")
def test_a_daemon_that_is_killed_in_a_transaction_keeps_each_pin(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        path, program = first_run(daemon, 1), daemon.program
        strace = "strace", "--daemonize=grandchild", "-f", "-qq", "-o", "/dev/null"
        kill = (
            "-P",
            f"{path}-wal",
            "-e",
            "trace=pwrite64",
            "-e",
            "inject=pwrite64:signal=KILL:when=21",
        )
        daemon.program = (*strace, *kill, *program)
        daemon.start()
        lead(daemon)
        done = set()
        with daemon.http() as http, suppress(httpx.TransportError):
            while (answer := pin_large(http, len(done)))[1] == 200:
                done.add(answer[0])
        assert daemon.wait() == -signal.SIGKILL
        daemon.program = program
        daemon.start()
        lead(daemon)

        assert pins_of(daemon) >= done
        assert path.exists()


@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small file system")
def test_a_database_on_a_full_disk_loses_no_pin(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        folder = daemon.folder / "raft/pinset"
        first_run(daemon, 0)
        mount = 'mount -t tmpfs -o size=1m none "$0" && exec "$@"'
        daemon.program = ("unshare", "--mount", "sh", "-c", mount, str(folder), *daemon.program)
        daemon.start()
        lead(daemon)
        done = set()
        with daemon.http() as http:
            while (answer := pin_large(http, len(done)))[1] == 200:
                done.add(answer[0])
                assert len(done) < 2000
            assert answer[1] in {503, 504}
            assert http.get("/allocations").text.count("\n") == len(done)
        assert "database or disk is full" in daemon.said()

        enter = ["nsenter", "--mount", f"--target={daemon.process.pid}"]
        subprocess.run([*enter, "mount", "-o", "remount,size=100m", folder], check=True)
        lead(daemon)

        assert pins_of(daemon) - {answer[0]} == done
        with daemon.http() as http:
            assert pin_large(http, 2000)[1] == 200
