"""The daemon as a process: SIGHUP, a closed terminal, and its log as JSON."""

import json
import os
import pty
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import httpx
import pytest

from node.config import ServiceJSON
from tests.support.processes.daemons import Daemon, made_peers


def _set_log_level(daemon: Daemon, level: str) -> None:
    service = ServiceJSON.read(daemon.folder / "service.json")
    service.set(("consensus", "raft_node"), "log_level", level)
    service.write()


def test_sighup_reloads_the_configuration_and_the_daemon_goes_on(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        daemon.start()
        daemon.wait_for("leader: ")
        _set_log_level(daemon, "debug")
        assert daemon.process is not None
        daemon.process.send_signal(signal.SIGHUP)
        daemon.wait_for("reloaded; changed settings: consensus.raft_node.log_level")
        answered = daemon.status()["leader"]
        code = daemon.stop()

    assert (daemon.peer_id, 0) == (answered, code)


def test_new_password_ends_the_watches_that_began_without_it(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon], daemon.http() as http:
        daemon.start()
        daemon.wait_for("leader: ")
        with http.stream("GET", "/raft/watch") as watch:
            with daemon.settings() as service:
                service["api"]["restapi"]["basic_auth_credentials"] = {"ann": "secret"}
            daemon.process.send_signal(signal.SIGHUP)

            with pytest.raises(httpx.RemoteProtocolError):
                watch.read()
        assert 401 == http.get("/raft/watch").status_code


def test_every_line_of_the_json_log_is_an_object(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        daemon.arguments = ("--log-format", "json")
        daemon.start()
        daemon.wait_for("leader: ")
        second = Daemon(daemon.folder, "", "", arguments=daemon.arguments)
        second.start()
        refused = second.wait()
        daemon.stop()
        lines = [json.loads(line) for line in daemon.said().splitlines()]

    assert 2 == refused
    [error] = [line["text"] for line in lines if line["level"] == "error"]
    assert "another peer, Python or Go, is running on this folder" in error
    assert {"time", "level", "component", "text"} == set().union(*lines)


def _log_in(terminal: int) -> None:
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # The tests themselves may run under nohup.
    os.login_tty(terminal)


def test_closing_its_terminal_stops_the_daemon(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        terminal, inside = pty.openpty()
        daemon.log.touch()
        daemon.process = subprocess.Popen(
            [
                "sh",
                "-c",
                'exec "$0" -m node.cli.main -c "$1" daemon 2> "$2"',
                sys.executable,
                daemon.folder,
                daemon.log,
            ],
            env=os.environ | {"CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS": ""},
            preexec_fn=partial(_log_in, inside),  # noqa: PLW1509 - no other thread runs
        )
        os.close(inside)
        daemon.wait_for("leader: ")

        os.close(terminal)
        code = daemon.wait()

    assert 0 == code
