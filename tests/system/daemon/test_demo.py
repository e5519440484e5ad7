"""`make run`: the demo as a process, from its first line to its exit code."""

import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.processes.go_build import build_ipfs, go_command
from tests.support.rattler_stand_in import copy_demo, write_stand_in
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(180, func_only=True)


@pytest.fixture
def command(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    return [sys.executable, str(copy_demo(tmp_path_factory.mktemp("project"))), "--files", "60"]


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


@pytest.fixture
def without_ipfs(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """The PATH has only an `ipfs` that is too old, and conda-forge is out of reach."""
    tools = tmp_path_factory.mktemp("tools")
    (tools / "fail").touch()
    (tools / "ipfs").write_text("#!/bin/sh\necho ipfs version 0.12.2\n")
    (tools / "ipfs").chmod(0o755)
    # The demo must not pass the user's settings on to its peers.
    settings = {"CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS": "no address"}
    places = {"TMPDIR": str(tmp_path), "PATH": str(tools)}
    return {**os.environ, **write_stand_in(tools), **settings, **places}


@pytest.fixture
def with_ipfs(without_ipfs: dict[str, str]) -> dict[str, str]:
    if go_command() is None:
        pytest.skip("go is not installed: no Kubo for the demo")
    return {**without_ipfs, "PATH": str(build_ipfs().parent)}


@pytest.fixture(
    params=[
        "without_ipfs",
        pytest.param("with_ipfs", marks=pytest.mark.go),
    ]
)
def environment(request: pytest.FixtureRequest) -> dict[str, str]:
    return request.getfixturevalue(request.param)


@pytest.mark.long
def test_demo_goes_on_without_kubo_and_can_keep_its_cluster(
    tmp_path: Path, command: list[str], without_ipfs: dict[str, str]
) -> None:
    ran = subprocess.run(
        [*command, "--keep"], capture_output=True, text=True, env=without_ipfs, timeout=170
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
    assert "The cause: OSError: no route to conda-forge\nThe demo goes on" in ran.stdout
    digests = re.findall(
        r"node-\d +(?:Leader|Follower) +(\d+) pins +digest ([0-9a-f]{16})", ran.stdout
    )
    assert len(digests) == 3
    assert len(set(digests)) == 1
    assert digests[0][0] == "2"
    assert re.search(r"killed node-\d", ran.stdout)
    assert "Left out: the upload, the healing and the download" in ran.stdout
    assert asked.returncode == 0
    assert "quorum  2 of 3 voters" in asked.stdout
    until(lambda: not any(_is_alive(int(pid)) for pid in stop[1].split()), within_s=30)


@pytest.mark.go
def test_demo_with_ipfs_heals_a_block_and_reads_its_folder_back(
    tmp_path: Path, command: list[str], with_ipfs: dict[str, str]
) -> None:
    ran = subprocess.run(command, capture_output=True, text=True, env=with_ipfs, timeout=170)

    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert re.search(r"healed +1 copy", ran.stdout)
    assert "all 60 files are equal to the originals" in ran.stdout
    assert "conda-forge" not in ran.stdout
    assert "Left out" not in ran.stdout
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_interrupted_demo_stops_its_daemons(
    tmp_path: Path, command: list[str], environment: dict[str, str]
) -> None:
    with tempfile.TemporaryFile() as out:
        demo = subprocess.Popen(command, stdout=out, stderr=out, env=environment)

        def started() -> list[str]:
            # The demo shares the file's position, and would overwrite its output after a seek.
            so_far = os.pread(out.fileno(), os.fstat(out.fileno()).st_size, 0)
            return re.findall(r"pid (\d+)$", so_far.decode(), re.MULTILINE)

        try:
            pids = until(started, lambda pids: len(pids) >= 3, within_s=60, every_s=0.1)
        finally:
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
