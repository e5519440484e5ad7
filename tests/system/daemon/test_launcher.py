"""A forked process behaves like one with a real start, and no process outlives its tests."""

import json
import os
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.paths import PROJECT
from tests.support.processes.daemons import made_peers
from tests.support.processes.launcher import RAFT_NODE, run
from tests.support.processes.namespaces import missing_for_namespaces, open_namespace
from tests.support.waiting import until

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="forks on Linux"),
]

_KILLED_TESTS = """
import os
from tests.support.processes.launcher import launch
print(launch(["sleep", "100"], open(os.devnull, "w")).pid, flush=True)
os.kill(os.getpid(), 9)
"""


@pytest.mark.parametrize("argument", ["--version", "--no-such-option"])
def test_fork_has_the_output_and_the_exit_code_of_a_real_start(argument: str) -> None:
    command = [*RAFT_NODE, argument]

    assert vars(subprocess.run(command, capture_output=True, text=True)) == vars(run(command))


def test_each_fork_has_its_own_folder_variables_input_and_key(tmp_path: Path) -> None:
    for name in ("a", "b"):
        command = [*RAFT_NODE, "-c", name, "init", "--ipfs", "none", "--custom-secret"]
        environment = os.environ | {"CLUSTER_PEERNAME": name}
        run(command, f"{name * 64}\n", cwd=tmp_path, environment=environment).check_returncode()

        cluster = json.loads((tmp_path / name / "service.json").read_text())["cluster"]
        assert (name, name * 64) == (cluster["peername"], cluster["secret"])
    assert 2 == len({path.read_text() for path in tmp_path.glob("*/identity.json")})


@pytest.mark.parametrize(
    ("may_fork", "environment", "is_forked"),
    [(True, {}, True), (False, {}, False), (True, {"PYTHONHASHSEED": "77"}, False)],
)
def test_daemon_is_forked_unless_it_needs_a_real_start(
    tmp_path: Path, may_fork: bool, environment: dict[str, str], is_forked: bool
) -> None:
    with made_peers(tmp_path) as [daemon]:
        daemon.may_fork, daemon.environment = may_fork, environment
        daemon.start()
        command = Path(f"/proc/{daemon.process.pid}/cmdline")
        until(lambda: daemon.said() or str(daemon.folder) in command.read_text())

        assert is_forked == ("fork_server" in command.read_text())
        assert -signal.SIGKILL == daemon.stop(signal.SIGKILL) == daemon.process.poll()


@pytest.mark.root
def test_process_is_in_the_given_network_or_in_that_of_its_thread() -> None:
    if missing := missing_for_namespaces():
        pytest.skip(missing)
    command = ["readlink", "-n", "/proc/self/ns/net"]
    with closing(open_namespace("10.77.0.1")) as namespace:
        with namespace.entered():
            inside = run(command).stdout

        assert f"net:[{os.fstat(namespace.fd).st_ino}]" == inside
        assert inside == run(command, namespace=namespace).stdout != run(command).stdout


def test_process_ends_when_its_tests_are_killed() -> None:
    command = [sys.executable, "-c", _KILLED_TESTS]

    killed = subprocess.run(command, stdout=subprocess.PIPE, cwd=PROJECT)

    assert -signal.SIGKILL == killed.returncode
    until(lambda: not Path(f"/proc/{int(killed.stdout)}").exists())
