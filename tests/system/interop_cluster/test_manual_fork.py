"""A majority returns from older images, and the operator runs the commands that the third member prints."""

import re
import shlex
import shutil
import signal
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from node.pinset.limits import WRITE_INTERVAL_S
from tests.support.processes.cluster import Cluster, open_cluster
from tests.support.waiting import until
from tests.system.interop_cluster.manual import Files, follows, run, start, stored_pin

pytestmark = pytest.mark.ipfs_cluster


def _is_stopped(pid: int) -> bool:
    threads = Path(f"/proc/{pid}/task").iterdir()
    with suppress(FileNotFoundError, ProcessLookupError):  # A thread may just have ended.
        return all("State:\tT" in (thread / "status").read_text() for thread in threads)
    return False


def fork(cluster: Cluster, tmp_path: Path, leader: str) -> tuple[Files, str]:
    """Restore all members but the first, which stays down. Return the files, and the CID that only it has."""
    witness, *restored = cluster.members
    files = Files(cluster)
    files.add(witness)
    for member in restored:
        member.process.send_signal(signal.SIGSTOP)
        # A thread stops only after its system call, so it could rename a file during the copy.
        until(partial(_is_stopped, member.process.pid), within_s=30)
        image = tmp_path / f"{member.name}.image"
        shutil.copytree(member.folder, image, ignore=shutil.ignore_patterns("*.sock"))
        member.process.send_signal(signal.SIGCONT)
    late = files.add(witness, name="late")
    # Only its database tells a restarted peer what is committed.
    time.sleep(3 * WRITE_INTERVAL_S)
    for member in cluster.members:
        member.kill()
    for member in restored:
        shutil.rmtree(member.folder)
        (tmp_path / f"{member.name}.image").rename(member.folder)
    start(*restored, leader=leader)
    return files, late


@follows("Machines restored from older images")
@pytest.mark.parametrize("others", ["python", pytest.param("go", marks=pytest.mark.long)])
def test_member_with_proof_of_a_fork_returns_with_its_pins(
    network: None, tmp_path: Path, others: str
) -> None:
    with open_cluster(tmp_path, f"python python {others}", leader="python") as cluster:
        witness, *restored = cluster.members
        files, late = fork(cluster, tmp_path, others)

        said = run(witness, "daemon", code=2)

        assert "log has forked" in run(witness, "daemon", code=2)
        assert "log has forked" in witness.command("migrate", "to-go").stderr
        said = said.replace("pins.json", str(tmp_path / "pins.json"))
        said = said.replace("ADDRESS", restored[0].multiaddr)
        lines = re.findall(r"(?m)^ +raft-node (.+)$", said)
        export, cleanup, remove, daemon, import_ = (shlex.split(c, comments=True) for c in lines)
        run(witness, *export)
        run(witness, *cleanup, "--force")
        run(restored[0], *remove)
        witness.arguments = tuple(daemon[1:])
        start(witness)
        cluster.wait_until_ready()
        files.collect_garbage(cluster.members)
        assert late in run(witness, "pin", "leftovers")
        run(witness, *import_)
        files.read_back()
        assert "late" == stored_pin(restored[1], late)["name"]


@pytest.mark.long
def test_member_that_never_meets_the_fork_returns_with_its_pins(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(tmp_path, "python python python") as cluster:
        witness, other, _ = cluster.members
        files, _ = fork(cluster, tmp_path, "python")

        run(witness, "state", "export", "-f", export := str(tmp_path / "pins.json"))
        run(other, "pin", "import", export)
        run(witness, "state", "cleanup", "--force")
        run(other, "peers", "rm", witness.peer_id)
        witness.arguments = ("--bootstrap", other.multiaddr)
        start(witness)

        cluster.wait_until_ready()
        cluster.wait_until_settled()
        files.read_back()
