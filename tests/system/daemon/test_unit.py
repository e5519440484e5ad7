"""The commands of the systemd unit as plain processes, with the variables that systemd sets."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from configparser import ConfigParser
from pathlib import Path

import pytest

from tests.support.paths import PROJECT
from tests.support.processes.daemons import PATIENCE_S, Daemon, made_peers

_UNIT = ConfigParser(interpolation=None)
_UNIT.read(PROJECT / "packaging/raft-node.service")
_ON_LINUX = pytest.mark.skipif(sys.platform != "linux", reason="systemd needs Linux")


@pytest.fixture
def systemd(tmp_path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(str(tmp_path / "notify"))
        listener.settimeout(PATIENCE_S)
        yield listener


def _start(daemon: Daemon, systemd: socket.socket | None = None) -> None:
    """Start ``daemon`` with its log file in the place of the journal."""
    daemon.log.touch()
    log = daemon.log.stat()
    daemon.environment["JOURNAL_STREAM"] = f"{log.st_dev}:{log.st_ino}"
    if systemd is not None:
        daemon.environment["NOTIFY_SOCKET"] = systemd.getsockname()
    daemon.start()


def test_restarts_by_hand_cannot_reach_a_start_limit() -> None:
    assert "0" == _UNIT["Unit"]["StartLimitIntervalSec"]


def test_traceback_of_a_crash_reaches_the_journal_as_critical(tmp_path: Path) -> None:
    crash = (
        "import sys, types; from node.cli.main import main;"
        "sys.modules['node.daemon.run'] = types.SimpleNamespace(Daemon=dict, run_daemon=int); main()"
    )
    daemon = Daemon(tmp_path / "peer", "", "", program=(sys.executable, "-c", crash))
    _start(daemon)

    assert 1 == daemon.wait()
    assert {"<2>"} == {line[:3] for line in daemon.said().splitlines()}
    assert "\n<2>TypeError" in daemon.said()


@_ON_LINUX
def test_reload_returns_its_result_and_damaged_data_fails_the_unit(
    tmp_path: Path, systemd: socket.socket
) -> None:
    reload = _UNIT["Service"]["ExecReload"].partition("/var/lib/raft-node/peer")[2].split()
    with made_peers(tmp_path) as [daemon], daemon.http() as http:
        _start(daemon, systemd)
        assert b"READY=1" == systemd.recv(4096)
        service = daemon.folder / "service.json"
        good = service.read_text()

        service.write_text(good[:-20])
        refused = daemon.command(*reload)
        assert (1, 200) == (refused.returncode, http.get("/id").status_code)
        assert f"nothing was reloaded: {service}" in refused.stderr

        service.write_text(good)
        with daemon.settings() as settings:
            settings["api"]["restapi"]["basic_auth_credentials"] = {"ann": "secret"}
        done = daemon.command(*reload)
        assert (0, 401) == (done.returncode, http.get("/id").status_code)
        assert "changed settings: api.restapi.basic_auth_credentials" in done.stdout

        daemon.stop()
        assert b"STOPPING=1" == systemd.recv(4096)
        segment = min((daemon.folder / "raft/log").iterdir())
        segment.write_bytes(b"damaged" + segment.read_bytes()[7:])
        daemon.start()
        assert str(daemon.wait()) in _UNIT["Service"]["RestartPreventExitStatus"].split()
        assert str(segment) in systemd.recv(4096).decode()
        lines = daemon.said().splitlines()

    assert {"<3>", "<4>", "<6>"} == {line[:3] for line in lines}
    assert lines[-1].startswith(f"<3>error    daemon     {segment}")


@_ON_LINUX
@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="makes a network namespace")
def test_daemon_starts_with_its_latest_settings_when_its_address_appears(
    tmp_path: Path, systemd: socket.socket
) -> None:
    with made_peers(tmp_path, address="192.0.2.1") as [daemon]:
        in_own_network = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
        daemon.program = (*in_own_network, *daemon.program)
        with daemon.settings() as settings:
            settings["consensus"]["raft_node"]["log_level"] = "error"
        _start(daemon, systemd)
        assert "this machine has no address 192.0.2.1" in systemd.recv(4096).decode()

        with daemon.settings() as settings:  # The last line of this test needs the new level.
            settings["consensus"]["raft_node"]["log_level"] = "info"
        inside = ["nsenter", "--net", "--target", str(daemon.process.pid)]
        subprocess.run([*inside, "ip", "address", "add", "192.0.2.1/32", "dev", "lo"], check=True)

        assert [b"STATUS=", b"READY=1"] == [systemd.recv(4096), systemd.recv(4096)]
        daemon.wait_for(f"listening  {daemon.multiaddr}")
