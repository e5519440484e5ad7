"""Managed members, each on a disk of its own, and the failure of their power."""

import json
import os
import select
import signal
import socket
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import httpx

from tests.support.processes.cluster import TIMERS, Cluster
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.processes.pidfds import pidfd_open, pidfd_send_signal
from tests.support.waiting import PATIENCE_S, until
from tests.system.power.content import FORM, Content
from tests.system.power.disk import Disk, Kind, open_disk

_CREDENTIALS: Final = struct.Struct("iII")
_EMPTY_FOLDER: Final = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn"
"""Kubo pins it in each new repository."""


def build_gate(folder: Path) -> Path:
    """Compile the library that holds back a peer's syncs of blocks."""
    source, library = Path(__file__).with_name("sync_gate.c"), folder / "sync_gate.so"
    subprocess.run(["cc", "-std=c23", "-O2", "-shared", "-fPIC", "-o", library, source], check=True)
    return library


@dataclass(eq=False, repr=False)
class Member:
    """A peer with its Kubo and its disk."""

    daemon: Daemon
    disk: Disk

    def __repr__(self) -> str:
        return self.daemon.name

    @property
    def repository(self) -> Path:
        return self.daemon.folder / "kubo" / "repo"

    @property
    def gate(self) -> Path:
        return self.daemon.folder.with_suffix(".gate")

    def hold_syncs(self) -> None:
        """Let each sync of blocks wait until :meth:`release_syncs`, or until the power fails."""
        assert "SYNC_GATE" in self.daemon.environment
        self.gate.touch()

    def release_syncs(self) -> None:
        self.gate.unlink(missing_ok=True)

    def does_kubo_sync(self) -> bool:
        """Tell whether Kubo syncs each block itself, as it does where the peer distrusts ``syncfs``."""
        mounts = json.loads((self.repository / "config").read_text())["Datastore"]["Spec"]["mounts"]
        return any(mount.get("child", mount).get("sync") for mount in mounts)

    def upload(self, content: Content, options: str = "") -> str:
        """Return the CID of an acknowledged upload."""
        return self.send(content.form(), options)

    def send(self, body: bytes | Iterator[bytes], options: str = "") -> str:
        with self.daemon.http() as http:
            path = f"/add?stream-channels=false&raw-leaves=true&{options}"
            answer = http.post(path, content=body, headers=FORM)
        assert answer.is_success, answer.text
        return answer.json()[-1]["cid"]

    def pin(self, cid: str, options: str) -> None:
        with self.daemon.http() as http:
            answer = http.post(f"/pins/{cid}?{options}")
        assert answer.is_success, answer.text

    def status(self, cid: str) -> str:
        """Return what the member says about its own copy, or "" if it does not answer."""
        reports = self.daemon.get(f"/pins/{cid}?local=true")
        return reports[0]["peer_map"][self.daemon.peer_id]["status"] if reports else ""

    def read(self, cid: str, content: Content) -> Content:
        """Read the files that ``content`` names."""
        with self.daemon.http() as http:
            answers = {name: http.get(f"/ipfs/{cid}/{name}") for name in content.files}
        return Content({name: answer.content for name, answer in answers.items()})

    def ask_kubo(self, command: str, **options: Any) -> httpx.Response:
        with self._socket() as path:
            transport = httpx.HTTPTransport(uds=path, verify=False)
            with httpx.Client(transport=transport, timeout=PATIENCE_S) as http:
                return http.post(f"http://127.0.0.1/api/v0/{command}", **options).raise_for_status()

    def kubo_pins(self) -> set[str]:
        """Kubo lists a pin only after it has synced the record of it."""
        return set(self.ask_kubo("pin/ls?type=recursive").json().get("Keys") or ()) - {
            _EMPTY_FOLDER
        }

    def kubo_pid(self) -> int:
        with self._socket() as path, socket.socket(socket.AF_UNIX) as api:
            api.connect(path)
            credentials = api.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        return _CREDENTIALS.unpack(credentials)[0]

    def kill(self) -> None:
        """End the peer, Kubo and its guard, so that none of them reacts to the end of another."""
        if self.daemon.process is None:
            return
        self.daemon.process.send_signal(signal.SIGSTOP)
        with suppress(OSError):  # After a failure, Kubo may not run.
            guard = _parent_of(kubo := self.kubo_pid())
            if _parent_of(guard) == self.daemon.process.pid:  # An orphan's parent is not ours.
                _kill(kubo, guard)
        self.daemon.kill()
        self.daemon.process = None

    @contextmanager
    def _socket(self) -> Iterator[str]:
        """Yield a path of Kubo's socket that is short enough, wherever the folder is."""
        folder = os.open(self.repository.parent, os.O_RDONLY)
        try:
            yield f"/proc/self/fd/{folder}/api.sock"
        finally:
            os.close(folder)


def _parent_of(process_id: int) -> int:
    return int(Path(f"/proc/{process_id}/stat").read_text().rpartition(")")[2].split()[1])


def _kill(*process_ids: int) -> None:
    """Kill processes that are not children of this one, and wait until they have closed their files."""
    with ExitStack() as opened:
        pidfds = [pidfd_open(process_id) for process_id in process_ids]
        for pidfd in pidfds:
            opened.callback(os.close, pidfd)
            with suppress(ProcessLookupError):
                pidfd_send_signal(pidfd, signal.SIGKILL)
        for pidfd in pidfds:
            ending = select.poll()
            ending.register(pidfd, select.POLLIN)
            assert ending.poll(1000 * PATIENCE_S)


def cut_power(*members: Member) -> None:
    """Kill ``members`` together, and drop their unsynced writes. Call :func:`start` to run them again."""
    for member in members:
        member.daemon.process.send_signal(signal.SIGSTOP)
    for member in members:
        member.kill()  # A killed process leaves its unsynced files in the page cache.
        member.disk.cut_power()
        member.release_syncs()


def start(*members: Member) -> None:
    """Start ``members``, and wait until each has a leader and a Kubo."""
    for member in members:
        member.daemon.start()
    for daemon in (member.daemon for member in members):
        until(lambda daemon=daemon: _is_ready(daemon), explain=daemon.said)


def _is_ready(daemon: Daemon) -> bool:
    assert daemon.process.poll() is None, daemon.said()
    return any(health["ready"] for health in daemon.get("/health/ready"))


def wait_for_metrics(*members: Member) -> None:
    """Wait until each member would allocate pins to all."""
    Cluster([member.daemon for member in members]).wait_until_ready()


@contextmanager
def open_members(folder: Path, count: int, gate: Path, kind: Kind) -> Iterator[list[Member]]:
    """Run a cluster whose scrub is off. ``gate`` is the result of :func:`build_gate`.

    Only the last member can hold its syncs, because a peer with that library cannot start as a fork.
    """
    with ExitStack() as stack:
        disks = [
            stack.enter_context(open_disk(folder / f"node-{number + 1}", kind))
            for number in range(count)
        ]
        daemons = stack.enter_context(made_peers(folder, count, ipfs=("managed",) * count))
        members = list(map(Member, daemons, disks, strict=False))
        for member in members:
            stack.callback(member.kill)
            with member.daemon.settings() as service:
                service["consensus"]["raft_node"]["scrub_interval"] = "0s"
            member.daemon.environment = dict(TIMERS)
            member.disk.sync()  # The test has written the settings without a sync.
        gated = members[-1]
        gated.daemon.environment |= {"LD_PRELOAD": str(gate), "SYNC_GATE": str(gated.gate)}
        start(*members)
        wait_for_metrics(*members)
        yield members
