"""After Ctrl-C, the exit code and the printed commands agree with the pinset of a real daemon."""

import os
import pty
import select
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.node.fake_daemon import Answer, Request, fake_daemon
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.processes.launcher import RAFT_NODE, launch
from tests.support.waiting import PATIENCE_S

_A, _B, _C = (cid_text(raw_sha256_cid(bytes([number]))) for number in range(3))
_IN_TERMINAL = (
    "import fcntl, termios; fcntl.ioctl(0, termios.TIOCSCTTY, 0);"
    "from node.__main__ import main; main()"
)


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Daemon]:
    with made_peers(tmp_path) as [daemon]:
        daemon.start()
        daemon.wait_for("leader: ")
        assert 0 == daemon.command("pin", "add", "--no-status", _A, _B, _C).returncode
        yield daemon


@contextmanager
def _proxy(daemon: Daemon, held: str) -> Iterator[tuple[str, threading.Event]]:
    """Yield the URL of a proxy that withholds the answer to ``held``, and an event for that moment."""
    is_holding, has_ended = threading.Event(), threading.Event()

    def forward(request: Request) -> Answer:
        with daemon.http() as http:
            answer = http.request(*request.name.split(), params=request.query, content=request.body)
        if request.name == held:
            is_holding.set()
            has_ended.wait(PATIENCE_S)
        return Answer(answer.content, answer.status_code)

    with fake_daemon() as proxy:
        proxy.answer = forward
        try:
            yield proxy.url, is_holding
        finally:
            has_ended.set()


@pytest.mark.parametrize(
    ("command", "held", "code", "left"),
    [
        (f"pin rm {_A} {_B} {_C}", f"DELETE /pins/{_B}", 3, {_C}),
        (f"pin rm --wait {_A}", f"GET /allocations/{_A}", 1, {_A, _B, _C}),
        (f"pin rm --wait {_A}", f"GET /pins/{_A}", 3, {_B, _C}),
        ("pin rm -", "DELETE /pins", 3, {_A}),
    ],
    ids=["in flight", "before sending", "waiting", "list"],
)
def test_sigint_exits_with_not_done_only_if_the_pinset_is_unchanged(
    daemon: Daemon, tmp_path: Path, *, command: str, held: str, code: int, left: set[str]
) -> None:
    (pins := tmp_path / "list").write_text(f"{_B}\n{_C}\n")
    said = tmp_path / "said"
    with _proxy(daemon, held) as (url, is_holding), said.open("w") as out, pins.open() as given:
        process = launch([*RAFT_NODE, "--host", url, *command.split()], out, stdin=given)
        assert is_holding.wait(PATIENCE_S), said.read_text()
        process.send_signal(signal.SIGINT)

        assert (code, left) == (process.wait(PATIENCE_S), daemon.pins())


def test_ctrl_c_in_a_terminal_prints_the_undo_of_the_confirmed_removals(daemon: Daemon) -> None:
    ours, theirs = pty.openpty()
    shown = b""
    with (
        _proxy(daemon, f"DELETE /pins/{_B}") as (url, is_holding),
        os.fdopen(ours, "r+b", 0) as terminal,
    ):
        arguments = [sys.executable, "-c", _IN_TERMINAL, "--host", url, "pin", "rm", _A, _B, _C]
        with subprocess.Popen(
            arguments, stdin=theirs, stdout=theirs, stderr=theirs, start_new_session=True
        ) as process:
            os.close(theirs)
            assert is_holding.wait(PATIENCE_S)
            terminal.write(b"\x03")
            with suppress(OSError):  # Linux reports the end of a terminal's output as an error.
                while select.select([ours], [], [], PATIENCE_S)[0] and (part := terminal.read(999)):
                    shown += part
    [undo] = [line for line in shown.decode().splitlines() if line.startswith("  echo ")]

    assert (3, {_C}) == (process.returncode, daemon.pins())
    assert 0 == daemon.command("pin", "add", "-", stdin=undo.split("'")[1]).returncode
    assert {_A, _C} == daemon.pins()
