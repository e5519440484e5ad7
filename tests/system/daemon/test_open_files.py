"""A real daemon that may open few files, and clients that hold more connections than that."""

import socket
from contextlib import ExitStack
from pathlib import Path

from tests.support.node.fakes import CID_V0
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.waiting import until

_CONNECTIONS = 800
_SNAPSHOT_FILES = 8
"""The number of extra files that the daemon may have open for snapshots and new log segments."""


def _start_with_few_files(daemon: Daemon, most: int) -> None:
    daemon.program = ("sh", "-c", f'ulimit -n {most} && exec "$@"', "sh", *daemon.program)
    daemon.start()


def _snapshot_often(daemon: Daemon) -> None:
    """Have new files opened all the time: snapshots, and the log's segments behind them."""
    with daemon.settings() as service:
        service["consensus"]["raft"] |= {
            "snapshot_threshold": 5,
            "snapshot_interval": "100ms",
            "trailing_logs": 1,
        }


def _hold_connections(daemon: Daemon, held: ExitStack) -> None:
    """Connect to the API and to the swarm, and say nothing."""
    api_port = int(daemon.url.rpartition(":")[2])
    swarm_port = int(daemon.multiaddr.split("/")[4])
    for number in range(_CONNECTIONS):
        port = swarm_port if number % 4 == 0 else api_port
        held.enter_context(socket.create_connection(("127.0.0.1", port), timeout=10))


def _count_open_files(daemon: Daemon) -> int:
    assert daemon.process is not None
    return len(list(Path(f"/proc/{daemon.process.pid}/fd").iterdir()))


def test_idle_connections_leave_a_daemon_the_files_for_its_log_and_snapshots(
    tmp_path: Path,
) -> None:
    with made_peers(tmp_path) as [daemon], ExitStack() as held:
        _snapshot_often(daemon)
        _start_with_few_files(daemon, 256)
        daemon.wait_for("leader: ")
        before, idle_files = daemon.status(), _count_open_files(daemon)
        _hold_connections(daemon, held)
        open_files = _count_open_files(daemon)
        with daemon.http() as http:
            pinned = {http.post(f"/pins/{CID_V0}?name={n}").status_code for n in range(50)}
        daemon.wait_until(lambda status: status["snapshot_index"] > before["last_index"])
        held.close()
        # Until the daemon has closed its ends, it may refuse a new connection with status 503.
        until(lambda: _count_open_files(daemon), lambda now: now <= idle_files + _SNAPSHOT_FILES)
        after = daemon.status()
        code = daemon.stop()

    assert {200} == pinned
    assert open_files < 256 - 64
    assert before["term"] == after["term"]
    assert 0 == code
    assert "Traceback" not in daemon.said()


def test_a_daemon_that_may_open_too_few_files_says_how_to_allow_more(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        _start_with_few_files(daemon, 100)
        code = daemon.wait()

    assert 2 == code
    assert "LimitNOFILE=" in daemon.said()
