"""A command that ends early exits with "not done" only if it has certainly changed nothing."""

import os
import signal
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.node.cli_runner import Ran, Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, Request, ndjson
from tests.support.node.fakes import CID_V0, CID_V1
from tests.support.processes.launcher import RAFT_NODE, launch
from tests.support.waiting import PATIENCE_S
from tests.unit.node.client.content_daemon import CID, serve_file

_PEER = "12D3KooWRzo1oFtNVkxTALSgrM6mLx6UdXraBGTiWpDtJWBm5EQt"
_NOTHING = "aborted: nothing was changed\n"
_SENT = "a change was sent, and may be done"
_CONFIRMED = "each change that the daemon has confirmed is done"
_REFUSED = Answer(b'{"code":404,"message":"no such pin","outcome":"not-done"}', 404)
_NEEDS_FULL_DEVICE = pytest.mark.skipif(sys.platform != "linux", reason="needs /dev/full")


@pytest.fixture(autouse=True)
def _removes_first_pin(daemon: FakeDaemon) -> None:
    daemon.answers[f"DELETE /pins/{CID_V0}"] = daemon.answers[f"POST /pins/{CID_V0}"]


def _interrupted_at(daemon: FakeDaemon, request: str, command: str, folder: Path) -> Ran:
    """Run ``command`` as a process, and send it SIGINT while the daemon holds ``request``."""
    has_arrived, has_ended = threading.Event(), threading.Event()

    def hold(_: Request) -> Answer:
        has_arrived.set()
        has_ended.wait(PATIENCE_S)
        return Answer()

    daemon.answers[request] = hold
    (folder / "list").write_text(f"{CID_V0}\n")
    with (folder / "out").open("w") as out, (folder / "err").open("w") as err:
        process = launch([*RAFT_NODE, "--host", daemon.url, *command.split()], out, err, cwd=folder)
    try:
        assert has_arrived.wait(PATIENCE_S), (folder / "err").read_text()
        process.send_signal(signal.SIGINT)
        code = process.wait(PATIENCE_S)
    finally:
        has_ended.set()
        process.kill()
    return Ran(code, (folder / "out").read_text(), (folder / "err").read_text())


def _ctrl_c(*_: object, **__: object) -> None:
    signal.raise_signal(signal.SIGINT)


def _raising(error: BaseException) -> Callable[..., None]:
    def fail(*_: object, **__: object) -> None:
        raise error

    return fail


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "held", "code", "said"),
    [
        (f"pin add {CID_V0}", f"POST /pins/{CID_V0}", 3, f"{_SENT}, partly done or not done. Check with `raft-node pin ls`"),
        (f"pin rm {CID_V0}", f"DELETE /pins/{CID_V0}", 3, _SENT),
        (f"pin add {CID_V0} {CID_V1}", f"GET /pins/{CID_V0}", 3, _CONFIRMED),
        (f"pin add --wait {CID_V0}", f"GET /pins/{CID_V0}", 3, "only the wait has ended"),
        ("pin import list", "POST /pins", 3, "pin import list --skip 0\n"),
        ("add --name a list", "POST /add", 3, _SENT),
        ("leader transfer", "POST /raft/leader/transfer", 3, "Check with `raft-node status`"),
        ("ipfs gc", "POST /ipfs/gc", 3, "Run the command again"),
        (f"peers drain {_PEER}", f"POST /raft/drain/{_PEER}", 3, f"do not remove {_PEER} yet"),
        ("pin rebalance", "POST /raft/rebalance", 3, _SENT),
        ("pin rebalance --dry-run", "GET /raft/rebalance", 1, _NOTHING),
        (f"peers rm {_PEER}", f"GET /raft/drain/{_PEER}", 1, _NOTHING),
        ("id", "GET /id", 1, _NOTHING),
    ],
)  # fmt: skip
def test_sigint_exits_with_not_done_only_before_a_change_is_sent(
    daemon: FakeDaemon, tmp_path: Path, *, command: str, held: str, code: int, said: str
) -> None:
    ran = _interrupted_at(daemon, held, command, tmp_path)

    assert code == ran.code
    assert said in ran.err


def test_ctrl_c_while_connecting_changes_nothing(run: Run, daemon: FakeDaemon, monkeypatch) -> None:
    monkeypatch.setattr(socket, "create_connection", _ctrl_c)

    ran = run("--host", daemon.url, "pin", "rm", CID_V0)

    assert (1, f"\n{_NOTHING}") == (ran.code, ran.err)


@pytest.mark.parametrize(
    ("items", "answer", "code", "said"),
    [
        ([CID_V1], _REFUSED, 1, _NOTHING),
        ([CID_V0, CID_V1], _REFUSED, 3, _CONFIRMED),
        ([CID_V1], Answer(b'{"code":504,"message":"late","outcome":"unknown"}', 504), 3, _SENT),
    ],
)
def test_ctrl_c_after_a_failure_is_not_done_only_if_all_was_refused(
    run: Run, daemon: FakeDaemon, monkeypatch, *, items, answer, code, said
) -> None:
    daemon.answers[f"DELETE /pins/{CID_V1}"] = answer
    monkeypatch.setattr("node.cli.advice.add_advice", _ctrl_c)

    ran = run("--host", daemon.url, "pin", "rm", *items)

    assert (code, True) == (ran.code, said in ran.err)


def test_ctrl_c_before_the_retry_of_a_partly_done_list_is_unknown(
    run: Run, daemon: FakeDaemon, monkeypatch
) -> None:
    daemon.answers["POST /pins"] = ndjson(
        {"cid": CID_V0, "error": ""}, {"cid": CID_V1, "error": "no leader", "outcome": "no-leader"}
    )
    monkeypatch.setattr("node.client.transport.BlockingTransport.sleep", _ctrl_c)

    ran = run("--host", daemon.url, "pin", "import", "-", stdin=f"{CID_V0}\n{CID_V1}".encode())

    assert (3, True) == (ran.code, _SENT in ran.err)


def test_ctrl_c_before_the_end_of_an_upload_pins_nothing(
    run: Run, daemon: FakeDaemon, tmp_path: Path, monkeypatch
) -> None:
    """With one factor, the command first probes a Go daemon with a POST that changes nothing."""
    (tmp_path / "file").write_bytes(b"content")
    daemon.answers["POST /pins/bafkqaaa"] = Answer(b'{"code":500,"message":"expired"}', 500)

    @contextmanager
    def bar(*_: object, **__: object) -> Iterator[Callable[[int], None]]:
        yield lambda content_bytes: _ctrl_c() if content_bytes else None

    monkeypatch.setattr("node.cli.add.progress_bar", bar)

    ran = run("--host", daemon.url, "add", "--rmin", "2", str(tmp_path / "file"))

    assert "POST /pins/bafkqaaa" in [request.name for request in daemon.requests]
    assert (1, True) == (ran.code, "so nothing is pinned" in ran.err)


def test_ctrl_c_after_the_changed_files_of_a_folder_pins_nothing(
    run: Run, daemon: FakeDaemon, tmp_path: Path, monkeypatch
) -> None:
    (site := tmp_path / "site").mkdir()
    for name in "ab":
        (site / name).write_text(name)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr("node.api.upload._TICK_NS", 0)
    add = ("--host", daemon.url, "add", "-r", "--name", "a", "--skip-unchanged", str(site))
    daemon.answers["POST /add"] = ndjson([{"name": n, "cid": CID_V0} for n in ("site/a", "site")])
    assert 0 == run(*add).code
    daemon.take_uploads_as_python(ndjson([{"name": "0", "cid": CID_V0}]))
    monkeypatch.setattr("node.api.changed_files.folder_blocks", _ctrl_c)

    ran = run(*add)

    assert "POST /raft/keep-names/add" == daemon.requests[-1].name
    assert (1, True) == (ran.code, "nothing was changed" in ran.err)


def test_second_ctrl_c_keeps_the_exit_code(run: Run, daemon: FakeDaemon, monkeypatch) -> None:
    for printer in ("click.echo", "click.core.echo"):
        monkeypatch.setattr(printer, _ctrl_c)

    try:
        assert 3 == run("--host", daemon.url, "pin", "rm", CID_V0).code
    except KeyboardInterrupt:
        pytest.fail("the second Ctrl-C was not handled")


@pytest.mark.parametrize("error", [RuntimeError(), BaseExceptionGroup("", [KeyboardInterrupt()])])
def test_unexpected_error_after_a_change_is_unknown(
    run: Run, daemon: FakeDaemon, monkeypatch, error: BaseException
) -> None:
    monkeypatch.setattr("node.cli.peers.print_answer", _raising(error))
    daemon.answers["POST /raft/leader/transfer"] = ndjson({"leader": _PEER})
    with pytest.raises(type(error)):
        run("--host", daemon.url, "version")

    ran = run("--host", daemon.url, "leader", "transfer")

    assert (3, True) == (ran.code, "Traceback" in ran.err)


@pytest.mark.slow
@_NEEDS_FULL_DEVICE
@pytest.mark.parametrize("has_full_stderr", [False, True])
@pytest.mark.parametrize(("command", "code"), [(f"pin rm {CID_V0}", 3), ("version", 1)])
def test_output_on_a_full_disk_does_not_deny_a_change(
    daemon: FakeDaemon, command: str, code: int, *, has_full_stderr: bool
) -> None:
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    with Path("/dev/full").open("w") as full, Path(os.devnull).open("w") as null:
        arguments = [*RAFT_NODE, "--host", daemon.url, *command.split()]
        errors = full if has_full_stderr else null
        process = launch(arguments, full, errors, environment=environment, may_fork=False)

    assert code == process.wait(PATIENCE_S)


@pytest.mark.parametrize(
    ("command", "step", "code"),
    [
        ("init --force --custom-secret", "click.termui.hidden_prompt_func", 1),
        ("init --force", "node.cli.init.print_fields", 3),
        ("state cleanup", "click.termui.visible_prompt_func", 1),
        ("state cleanup --force", "node.cli.state.print_fields", 3),
        ("state import --force", "node.maintenance.state_reset.install", 3),
        ("state export -f pins", "node.maintenance.whole_file.RealFileSystem", 3),
        ("snapshot restore backup", "node.maintenance.recover.restore", 3),
        ("recover-cluster peers.json", "node.maintenance.recover.recover", 3),
        ("recover-cluster --dry-run peers.json", "node.maintenance.recover.recover", 1),
        ("migrate to-go", "node.migration.steps.resume", 3),
        ("reload", "node.daemon.reload_socket.request_reload", 3),
        ("daemon", "node.daemon.run.run_daemon", 1),
    ],
)
def test_ctrl_c_in_an_offline_command_is_not_done_only_before_it_writes(
    run: Run, tmp_path: Path, monkeypatch, *, command: str, step: str, code: int
) -> None:
    monkeypatch.chdir(tmp_path)
    assert 0 == run("init").code
    if not command.startswith("init"):
        assert 0 == run("state", "import", "--force").code
    monkeypatch.setattr(step, _ctrl_c)

    ran = run(*command.split())

    assert (code, True) == (ran.code, "aborted: " in ran.err)


def test_ctrl_c_after_get_has_saved_its_file_is_not_denied(
    run: Run, daemon: FakeDaemon, tmp_path: Path, monkeypatch
) -> None:
    serve_file(daemon, b"new")
    monkeypatch.setattr("node.cli.content.print_answer", _ctrl_c)

    ran = run("--host", daemon.url, "get", CID, "-o", str(tmp_path / "file"))

    assert (3, b"new") == (ran.code, (tmp_path / "file").read_bytes())
