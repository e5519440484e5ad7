"""Tests the programs in ``examples/``. Most tests run the command in the program's docstring."""

import runpy
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from tests.support.paths import PROJECT
from tests.support.processes.daemons import made_peers


def run(*command: str) -> str:
    """Run Python with these arguments and return its standard output. Standard error must be empty."""
    ran = subprocess.run(
        [sys.executable, *command],
        cwd=PROJECT,
        capture_output=True,
        text=True,
        timeout=50,
        check=False,
    )
    assert (0, "") == (ran.returncode, ran.stderr), ran.stdout
    return ran.stdout


def test_embed_example_pins_a_cid() -> None:
    out = run("examples/embed.py")

    assert "QmY7Yh4UquoXHLPFo2XbhXkhBvFoPwmQUSa92pxnxjQuPU is in the pinset" in out


def test_example_with_three_peers_reads_the_same_pin_from_all() -> None:
    lines = run("examples/embed_three_peers.py").splitlines()

    assert 4 == len(lines)
    assert 1 == len({line.partition(" holds ")[2] for line in lines[1:]})


def test_pin_over_http_example_pins_a_file(tmp_path: Path) -> None:
    (tmp_path / "hello.txt").write_text("hello")
    with made_peers(tmp_path) as [daemon]:
        daemon.start()
        daemon.wait_for("leader: ")
        out = run("examples/pin_over_http.py", str(tmp_path / "hello.txt"), daemon.url)

    assert "bafkreibm6jg3ux5qumhcn2b3flc3tyu6dmlb4xa7u5bf44yegnrjhc4yeq hello.txt\n" == out


@pytest.mark.parametrize(
    ("needs_s", "within_s"), [([3600, 1], 15), (4 * [59], 140)], ids=["stalled", "slow"]
)
async def test_small_cluster_repeats_a_stalled_fetch_soon_and_lets_a_slow_one_finish(
    needs_s: list[int], within_s: int, autojump_clock
) -> None:
    tracker = runpy.run_path(str(PROJECT / "examples/small_cluster.py"))["Tracker"]("", None, None)
    durations_s = iter(needs_s)

    async def fetch() -> None:
        await trio.sleep(next(durations_s))

    await tracker.retry("the fetch", fetch)

    assert trio.current_time() < within_s
