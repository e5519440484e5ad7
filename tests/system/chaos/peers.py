"""The peers of a run: daemons of this project, and Go peers with IPFS Cluster's consensus component.

Each peer runs in its own network namespace, with its own small file system. It can be killed, paused and
restarted. Requests to a peer that is down do not raise.
"""

from __future__ import annotations

import contextlib
import json
import os
import resource
import shutil
import signal
import struct
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import trio

from keys.identity import Identity
from node.config import Folder
from node.config.service_json import ServiceJSON
from node.maintenance.folder_setup import NewPeer, create_folder
from tests.support.processes.launcher import RAFT_NODE, Process, launch
from tests.support.processes.namespaces import Namespace
from tests.support.processes.peer_process import PeerError, PeerOptions, PeerProcess, id_of, seed_of
from tests.system.chaos.api_client import Answer, AnswerLost, Connection, NotSent

_SWARM_PORT: Final = 9096
_ASK_S: Final = 5.0
_READY_S: Final = 60.0
"""Two busy cores need about 10 s to start five daemons at the same time."""
_POLL_S: Final = 0.1
SECRET: Final = "5a" * 32

_RAFT: Final = {
    # Small, so that peers that were down get snapshots, and log segments are deleted.
    "trailing_logs": 100, "snapshot_threshold": 200, "snapshot_interval": "1s",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Member:
    """The name, ID and address of a peer. They are fixed before the peers start."""

    number: int
    language: str
    namespace: Namespace

    @property
    def name(self) -> str:
        return f"{self.language}{self.number}"

    @property
    def peer_id(self) -> str:
        return str(id_of(self.name))

    @property
    def listens(self) -> str:
        return f"/ip4/{self.namespace.address}/tcp/{_SWARM_PORT}"

    @property
    def multiaddr(self) -> str:
        return f"{self.listens}/p2p/{self.peer_id}"


def members_of(languages: Sequence[str], namespaces: Sequence[Namespace]) -> list[Member]:
    """Return the members, numbered from 1."""
    pairs = zip(languages, namespaces, strict=True)
    return [Member(number, language, at) for number, (language, at) in enumerate(pairs, start=1)]


@dataclass(frozen=True, slots=True)
class Standing:
    """The status that a peer reports."""

    role: str
    leader: str
    term: int
    applied_index: int
    voters: frozenset[str]


class Peer(ABC):
    """The process of a member. Faults that start, pause or end it hold ``process_lock``."""

    def __init__(self, member: Member, disk: Path) -> None:
        self.member = member
        self.number = member.number
        self.peer_id = member.peer_id
        self.disk = disk
        self.process_lock = trio.Lock()
        self.is_meant_to_run = False
        self.disk_faults = 0
        """The number of faults that keep the disk full."""
        self.had_full_disk = False
        """Whether a fault has kept files from growing since the start."""
        self.has_answered = False
        """Whether the peer has answered since the start."""

    @property
    @abstractmethod
    def is_up(self) -> bool:
        """Whether the process exists. It may be paused."""

    @abstractmethod
    async def start(self) -> None:
        """Start the process, and return when the peer answers or the process has ended."""

    @abstractmethod
    async def kill(self) -> None:
        """Send SIGKILL, and wait until the process has ended."""

    @abstractmethod
    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the process, if it exists."""

    @abstractmethod
    async def standing(self) -> Standing | None:
        """Return the peer's status, or None if the peer does not answer."""

    @abstractmethod
    async def pins(self) -> dict[str, str] | None:
        """Return the name of each pin in the peer's state, by CID, or None if the peer does not answer."""

    @abstractmethod
    async def add(self, member: Member) -> str | None:
        """Ask the peer to add ``member`` to the cluster. Return None on success, else the error."""

    @abstractmethod
    async def remove(self, member: Member) -> str | None:
        """Ask the peer to remove ``member`` from the cluster. Return None on success, else the error."""


class PythonPeer(Peer):
    """A ``raft-node`` daemon."""

    def __init__(self, member: Member, disk: Path, log: Path, clock: Path | None) -> None:
        super().__init__(member, disk)
        self.is_wiped = False
        """Whether the peer has lost its Raft folder, and has not caught up since."""
        self.joins = False
        """Whether the peer has the settings of ``init --join``, and not those of a founder."""
        self.environment: dict[str, str] = {}
        """Further variables for each start."""
        self._log = log
        self._log_start = 0
        self._clock = clock
        self._offset = log.with_suffix(".clock")
        self._process: Process | None = None
        self._ballast = disk / "ballast"
        self._sync_delays_s = [0.0]
        self.shift_clock(0.0)

    @property
    def folder(self) -> Path:
        return self.disk / "peer"

    def make_folder(self, members: Sequence[Member]) -> None:
        """Create the folder of a founding member of a cluster of ``members``."""
        create_folder(
            Folder(self.folder),
            NewPeer(
                peers=tuple(member.multiaddr for member in members),
                secret_hex=SECRET,
                peername=self.member.name,
                listen_multiaddrs=(self.member.listens,),
                ipfs_multiaddr="",
                identity=Identity(seed_of(self.member.name)),
            ),
        )
        service = ServiceJSON.read(Folder(self.folder).service_json)
        for key, value in _RAFT.items():
            service.set(("consensus", "raft"), key, value)
        # Otherwise Go would lead only for seconds, and few faults would meet a Go leader.
        service.set(("consensus", "raft_node"), "take_lead_from_go", value=False)
        service.write()

    def set_origin(self, others: Sequence[Member], *, joins: bool) -> None:
        """Write the settings of a peer that joined ``others``, or founded the cluster with them."""
        service = ServiceJSON.read(Folder(self.folder).service_json)
        founders = [] if joins else [self.peer_id, *(other.peer_id for other in others)]
        # The Go test peer lacks the method that a joining peer calls.
        addresses = [other.multiaddr for other in others if joins and other.language == "python"]
        service.set(("consensus", "raft"), "init_peerset", founders)
        service.set(("consensus", "raft_node"), "bootstrap", not joins)
        service.set(("consensus", "raft_node"), "join_multiaddresses", addresses)
        service.write()
        self.joins = joins

    def wipe(self, *, only_key_survives: bool) -> None:
        """Delete the Raft folder of the stopped peer, or everything but its key and its settings."""
        folder = Folder(self.folder)
        kept = {folder.identity_json, folder.service_json}
        for path in set(self.folder.iterdir()) - kept if only_key_survives else {folder.raft}:
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
        self.is_wiped = True

    def said(self) -> str:
        """Return the daemon's output since its last start."""
        return self._log.read_bytes()[self._log_start :].decode(errors="replace")

    @property
    def is_up(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def exit_code(self) -> int | None:
        return None if self._process is None else self._process.poll()

    async def start(self) -> None:
        self.had_full_disk, self.has_answered = self.disk_faults > 0, False
        self._process = self._spawn()
        self.is_meant_to_run = True
        with trio.move_on_after(_READY_S):
            while True:
                self.has_answered = await self.standing() is not None
                if self.has_answered or not self.is_up:
                    return
                await trio.sleep(_POLL_S)

    def _spawn(self) -> Process:
        environment = os.environ | self.environment
        if self._clock is not None:
            environment |= {"LD_PRELOAD": str(self._clock), "CHAOS_CLOCK": str(self._offset)}
        command = [*RAFT_NODE, "-c", self.folder, "daemon"]
        with self._log.open("ab") as log:
            self._log_start = log.tell()
            return launch(
                command,
                log,
                environment=environment,
                namespace=self.member.namespace,
                may_fork=False,
            )

    async def kill(self) -> None:
        self.is_meant_to_run = False
        process = self._process
        if process is None:
            return
        process.kill()
        await trio.to_thread.run_sync(process.wait)

    def signal(self, number: signal.Signals) -> None:
        if self._process is not None and self.is_up:
            self._process.send_signal(number)

    async def ask(
        self, method: str, target: str, body: bytes = b"", within_s: float = _ASK_S
    ) -> Any:
        """Return the decoded JSON response (a list for NDJSON), or None if the request failed."""
        answer = await self._answer(method, target, body, within_s)
        if isinstance(answer, str) or answer.status >= 300:
            return None
        if answer.headers.get("content-type") == "application/json" and target.startswith("/allo"):
            return [json.loads(line) for line in answer.body.splitlines()]
        return answer.json() if answer.body else {}

    async def _answer(
        self, method: str, target: str, body: bytes = b"", within_s: float = _ASK_S
    ) -> Answer | str:
        """Return the response, or the reason why there is none."""
        with contextlib.closing(self.connection()) as connection:
            try:
                return await connection.request(method, target, within_s=within_s, body=body)
            except NotSent as error:
                return f"not sent: {error}"
            except AnswerLost as error:
                return f"no answer: {error}"

    def connection(self) -> Connection:
        """Return a new connection to the peer's API."""
        return Connection(self.member.namespace.make_socket)

    async def standing(self) -> Standing | None:
        said = await self.ask("GET", "/raft/status")
        if said is None:
            return None
        voters = frozenset(m["id"] for m in said["members"] if m["suffrage"] == "voter")
        return Standing(
            said["role"], said["leader"] or "", said["term"], said["applied_index"], voters
        )

    async def pins(self, *, is_linearizable: bool = False) -> dict[str, str] | None:
        query = "?consistency=linearizable&timeout=4s" if is_linearizable else ""
        listed = await self.ask("GET", f"/allocations{query}")
        return None if listed is None else {pin["cid"]: pin["name"] for pin in listed or ()}

    async def change(self, method: str, target: str, body: bytes = b"") -> str | None:
        """Request a change of the cluster. Return None on success, else the error."""
        separator = "&" if "?" in target else "?"
        answer = await self._answer(method, f"{target}{separator}timeout=4s", body)
        if isinstance(answer, str):
            return answer
        return None if answer.status < 300 else f"{answer.status} {answer.body.decode()}"

    async def add(self, member: Member) -> str | None:
        body = json.dumps({"peer_multiaddress": member.multiaddr}).encode()
        return await self.change("POST", "/peers", body)

    async def remove(self, member: Member) -> str | None:
        return await self.change("DELETE", f"/peers/{member.peer_id}")

    def shift_clock(self, seconds: float) -> None:
        """Shift the peer's wall clock by ``seconds`` from the real time."""
        self._tell_library(0, seconds)

    @contextlib.contextmanager
    def slow_syncs(self, seconds: float) -> Iterator[None]:
        """Delay each sync by ``seconds`` during the block, also after a restart."""
        self._sync_delays_s.append(seconds)
        self._tell_library(1, max(self._sync_delays_s))
        try:
            yield
        finally:
            self._sync_delays_s.remove(seconds)
            self._tell_library(1, max(self._sync_delays_s))

    def _tell_library(self, position: int, seconds: float) -> None:
        # Write in place, because the process has mapped the file.
        with self._offset.open("r+b" if self._offset.exists() else "w+b") as file:
            file.seek(8 * position)
            file.write(struct.pack("<q", round(seconds * 1e9)))

    def limit_files(self, most_bytes: int) -> None:
        """Make writes beyond ``most_bytes`` of a file fail with EFBIG. -1 removes the limit.

        Log segments are preallocated, so a full file system affects only new segments and snapshots. With
        this limit, writes to the current segment fail, too. The peer treats EFBIG as a full disk.
        """
        if self._process is not None and self.is_up:
            self.had_full_disk |= most_bytes >= 0
            with suppress(ProcessLookupError):  # the process has just ended
                _, hard = resource.prlimit(self._process.pid, resource.RLIMIT_FSIZE)
                resource.prlimit(self._process.pid, resource.RLIMIT_FSIZE, (most_bytes, hard))

    def fill_disk(self) -> None:
        """Fill the peer's file system."""
        self.disk_faults += 1
        self.had_full_disk = True
        left = os.statvfs(self.disk)
        with suppress(OSError), self._ballast.open("ab") as ballast:
            os.posix_fallocate(ballast.fileno(), ballast.tell(), left.f_bavail * left.f_frsize)

    def free_disk(self) -> None:
        """End one fault that fills the file system. After the last one, there is free space again."""
        self.disk_faults -= 1
        if self.disk_faults <= 0:
            self.disk_faults = 0
            self._ballast.unlink(missing_ok=True)


class GoPeer(Peer):
    """A Go test peer with IPFS Cluster's consensus component."""

    def __init__(
        self,
        member: Member,
        disk: Path,
        binary: Path,
        members: Sequence[Member],
        nursery: trio.Nursery,
    ) -> None:
        super().__init__(member, disk)
        options = PeerOptions(
            voters=sorted(id_of(member.name) for member in members),
            mode="cluster", secret=SECRET, log="error",
            heartbeat_timeout="1s", election_timeout="1s", leader_lease_timeout="500ms",
            commit_timeout="50ms", wait_for_leader_timeout="3s",
            # Go also retries operations with an unknown outcome, and so may write twice.
            commit_retries=0,
            # Go would keep a pin whose removal it has missed, and pass it on in its snapshots.
            replace_on_restore=True,
            trailing_logs=100, snapshot_threshold=200, snapshot_interval="1s",
        )  # fmt: skip
        self._process = PeerProcess(
            member.name, [str(binary)], disk / "peer", nursery, options, namespace=member.namespace
        )
        self._process.addresses = [member.multiaddr]
        self._others = [other for other in members if other.number != member.number]
        self._nursery = nursery
        self._is_up = False

    @property
    def is_up(self) -> bool:
        return self._is_up and not self._process.has_ended

    async def start(self) -> None:
        await self._process.kill()
        try:
            await self._process.start()
        except PeerError:
            await self._process.kill()
            return
        self._is_up = self.is_meant_to_run = True
        for other in self._others:
            self._nursery.start_soon(self._connect, other)

    async def _connect(self, other: Member) -> None:
        with suppress(PeerError):
            await self._process.connect(id_of(other.name), other.multiaddr)

    async def kill(self) -> None:
        self._is_up = self.is_meant_to_run = False
        await self._process.kill()

    def signal(self, number: signal.Signals) -> None:
        if self.is_up:
            if number is signal.SIGSTOP:
                self._process.pause()
            else:
                self._process.resume()

    async def ask(self, command: str, timeout_s: float = _ASK_S, **arguments: Any) -> Any:
        """Return the result of a command, or None if it failed."""
        if not self.is_up:
            return None
        try:
            return await self._process.ask(command, timeout_s, **arguments)
        except PeerError:
            return None

    async def change(self, command: str, member: Member) -> str | None:
        """Request a change of the cluster. Return None on success, else the error."""
        if not self.is_up:
            return "it does not run"
        try:
            await self._process.ask(command, _ASK_S, peer=member.peer_id)
        except PeerError as error:
            return str(error).partition("\n")[0]
        return None

    async def add(self, member: Member) -> str | None:
        return await self.change("add_peer", member)

    async def remove(self, member: Member) -> str | None:
        return await self.change("rm_peer", member)

    async def standing(self) -> Standing | None:
        said = await self.ask("status")
        if said is None:
            return None
        voters = frozenset(s["id"] for s in said["configuration"] if s["suffrage"] == "Voter")
        return Standing(said["state"], said["leader"], said["term"], said["applied_index"], voters)

    async def pins(self) -> dict[str, str] | None:
        said = await self.ask("pinset")
        return None if said is None else {pin["cid"]: pin["pin"]["name"] for pin in said["pins"]}

    async def pin(self, cid: str, name: str, timeout_s: float) -> bool:
        """Log a pin. Return True on success. Otherwise, the outcome is unknown."""
        factors = {"replication_factor_min": -1, "replication_factor_max": -1}
        pin = {"cid": cid, "name": name, **factors}
        return await self.ask("log_pin", timeout_s, pin=pin) is not None
