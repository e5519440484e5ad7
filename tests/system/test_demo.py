"""`make run`: the demo as a process, from its first line to its exit code."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

from tests.interop.go_build import build_ipfs, go_command

DEMO = Path(__file__).parents[2] / "examples" / "demo"
pytestmark = [pytest.mark.slow, pytest.mark.timeout(180, func_only=True)]


def _command(*arguments: str) -> list[str]:
    return [sys.executable, str(DEMO), "--files", "60", *arguments]


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def _wait_gone(pid: int) -> bool:
    deadline = time.monotonic() + 30
    while _is_alive(pid) and time.monotonic() < deadline:
        time.sleep(0.05)
    return not _is_alive(pid)


@pytest.fixture
def without_ipfs(tmp_path: Path) -> dict[str, str]:
    return {**os.environ, "TMPDIR": str(tmp_path), "PATH": ""}


@pytest.fixture
def with_ipfs(without_ipfs: dict[str, str]) -> dict[str, str]:
    if go_command() is None:
        pytest.skip("go is not installed: no Kubo for the demo")
    return {**without_ipfs, "PATH": str(build_ipfs().parent)}


@pytest.fixture(params=["without_ipfs", pytest.param("with_ipfs", marks=pytest.mark.go)])
def environment(request: pytest.FixtureRequest) -> dict[str, str]:
    return request.getfixturevalue(request.param)


def test_demo_succeeds_and_can_keep_its_cluster(
    tmp_path: Path, without_ipfs: dict[str, str]
) -> None:
    ran = subprocess.run(
        _command("--keep"), capture_output=True, text=True, env=without_ipfs, timeout=170
    )
    stop = re.search(r"kill ((?:\d+ ?){3})", ran.stdout)
    assert stop is not None, ran.stdout + ran.stderr
    try:
        asked = subprocess.run(
            [sys.executable, "-m", "node.cli.main", "-c", str(next(tmp_path.glob("*/node-1"))), "status"],
            capture_output=True, text=True,
        )  # fmt: skip
    finally:
        for pid in stop[1].split():
            os.kill(int(pid), signal.SIGTERM)

    assert ran.returncode == 0
    assert re.search(r"node-2 became a voter after \d+\.\d s", ran.stdout)
    assert re.search(r"node-3 became a voter after \d+\.\d s", ran.stdout)
    assert re.search(r"it received a snapshot up to entry \d+", ran.stdout)
    digests = re.findall(
        r"node-\d +(?:Leader|Follower) +(\d+) pins +digest ([0-9a-f]{16})", ran.stdout
    )
    assert len(digests) == 3
    assert len(set(digests)) == 1
    acknowledged = int(re.search(r"(\d+) pins acknowledged in", ran.stdout)[1])  # type: ignore[index]
    assert int(digests[0][0]) == acknowledged > 50
    assert re.search(r"killed node-\d, the leader", ran.stdout)
    assert re.search(r"no pin was acknowledged for \d+\.\d s", ran.stdout)
    assert f"the pinsets are equal and contain all {acknowledged} acknowledged pins" in ran.stdout
    assert "Left out: storing files on IPFS, because `ipfs` is not on the PATH" in ran.stdout
    assert asked.returncode == 0
    assert "quorum  2 of 3 voters" in asked.stdout
    assert all(_wait_gone(int(pid)) for pid in stop[1].split())


@pytest.mark.go
def test_demo_with_ipfs_fetches_a_file_after_its_peer_is_gone(
    tmp_path: Path, with_ipfs: dict[str, str]
) -> None:
    ran = subprocess.run(_command(), capture_output=True, text=True, env=with_ipfs, timeout=170)

    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert re.search(r"ipfs --repo-dir ipfs-3 cat Qm\w+\s+Hello from three peers!", ran.stdout)
    assert "each of the three IPFS daemons holds the content of all pins" in ran.stdout
    assert "Left out" not in ran.stdout
    assert list(tmp_path.iterdir()) == []


def test_interrupted_demo_stops_its_daemons(tmp_path: Path, environment: dict[str, str]) -> None:
    with tempfile.TemporaryFile() as out:
        demo = subprocess.Popen(_command(), stdout=out, stderr=out, env=environment)
        pids: list[str] = []
        deadline = time.monotonic() + 60
        while len(pids) < 3 and time.monotonic() < deadline:
            time.sleep(0.1)
            # The demo shares the file's position, and would overwrite its output after a seek.
            so_far = os.pread(out.fileno(), os.fstat(out.fileno()).st_size, 0)
            pids = re.findall(r"pid (\d+)$", so_far.decode(), re.MULTILINE)
        demo.send_signal(signal.SIGINT)
        code = demo.wait(60)
        out.seek(0)
        said = out.read().decode()

    assert code == 1
    assert "error: interrupted; the three peers were stopped" in said
    assert "Traceback" not in said
    assert len(pids) == 3
    processes = subprocess.run(["ps", "-eo", "args"], capture_output=True, text=True, check=True)
    assert str(tmp_path) not in processes.stdout
    assert list(tmp_path.iterdir()) == []
