"""Runs the examples with the commands that their first lines give."""

import subprocess
import sys
from pathlib import Path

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
