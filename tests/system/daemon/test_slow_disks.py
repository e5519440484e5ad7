"""Real daemons with the timeouts of ``init``, whose syncs strace delays."""

import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.long_cases import first_in_ci
from tests.support.processes.daemons import Daemon, made_peers, start_together
from tests.support.waiting import until

pytestmark = [
    pytest.mark.alone,
    pytest.mark.root,
    pytest.mark.timeout(180),
    pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace (a Debian package)"),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root may trace any process"),
]


@contextmanager
def slow_syncs(seconds: float, *daemons: Daemon) -> Iterator[None]:
    calls = "fsync,fdatasync"
    command = ["strace", "-f", "-qq", "-o", "/dev/null", "-e", f"trace={calls}"]
    command += ["-e", f"inject={calls}:delay_enter={round(seconds * 1e6)}"]
    pids = [daemon.process.pid for daemon in daemons]
    with subprocess.Popen([*command, *(f"-p{pid}" for pid in pids)]) as tracer:
        try:
            until(Path(f"/proc/{pids[-1]}/status").read_text, lambda s: "TracerPid:\t0" not in s)
            yield
        finally:
            tracer.kill()


def pin(daemon: Daemon) -> int:
    with daemon.http() as http:
        return http.post(f"/pins/{cid_text(raw_sha256_cid(os.urandom(8)))}").status_code


def started(daemons: list[Daemon]) -> list[Daemon]:
    """Start the daemons, and return them with the leader first."""
    start_together(*daemons)
    for daemon in daemons:
        daemon.wait_until(lambda status: status["leader"])
    assert {200} == set(map(pin, daemons))
    return sorted(daemons, key=lambda daemon: daemon.status()["role"] != "Leader")


@pytest.mark.parametrize("voters", first_in_ci(1, [3, 1, 2, 5]))
def test_slow_disks_fail_no_write_and_are_named(tmp_path: Path, voters: int) -> None:
    with made_peers(tmp_path, voters) as daemons:
        leader, *_ = started(daemons)
        term = leader.status()["term"]

        with slow_syncs(1.5, *daemons), ThreadPoolExecutor(8) as pool:
            assert {200} == set(pool.map(pin, (daemons * 24)[:24]))
            shown = daemons[-1].command("status").stdout

        assert term == leader.status()["term"]
        assert voters == shown.count(": the disk is slow") == shown.count("  slow  "), shown
        assert all(": the disk is slow" in daemon.said() for daemon in daemons)


def test_leader_with_a_hanging_disk_gives_way(tmp_path: Path) -> None:
    with made_peers(tmp_path, 3) as daemons:
        leader, other, _ = started(daemons)

        with slow_syncs(100, leader):
            began = time.monotonic()
            other.wait_until(
                lambda s: pin(other) == 200 and s["leader"] not in {None, leader.peer_id}
            )
            assert time.monotonic() - began < 15
            assert f"{leader.name}: the disk is slow" in other.command("status").stdout
            leader.wait_for(f"because the disk of {leader.name} was too slow")
            next(d for d in daemons if d.status()["role"] == "Leader").wait_for("its disk hangs")
