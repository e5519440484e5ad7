"""Daemons as processes, for tests: started, asked, and ended by their own process IDs."""

from __future__ import annotations

import json
import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from threading import Event, Thread
from typing import TYPE_CHECKING, Any, Final

import httpx

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from node.config import Folder
from node.maintenance.folder_setup import NewPeer, create_folder
from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.go_build import build_cluster_ctl, build_cluster_daemon
from tests.support.processes.launcher import RAFT_NODE, Process, launch, run
from tests.support.processes.namespaces import Namespace
from tests.support.waiting import PATIENCE_S, until

if TYPE_CHECKING:
    from tests.support.processes.kubo import Kubo

_GO_COMMAND_S: Final = 60
_PAUSE_S: Final = 0.03
"""The pause between two pins of a writer. Without it, a starting Go daemon never reaches the log's end."""


@dataclass(eq=False)
class Daemon:
    """The folder of a Go or Python peer, and its process while it runs."""

    folder: Path
    url: str
    peer_id: str
    multiaddr: str = ""
    """Where other peers reach it, with its ID."""
    arguments: tuple[str, ...] = ()
    program: tuple[str, ...] = RAFT_NODE
    """``ipfs-cluster-service`` takes the same arguments."""
    pinning_port: int = field(default_factory=lambda: free_ports(1)[0])
    """Where the pinning service API listens on 127.0.0.1."""
    environment: dict[str, str] = field(default_factory=dict)
    kubo: Kubo | None = None
    """The peer's IPFS daemon. ``made_cluster`` sets it."""
    namespace: Namespace | None = None
    """The peer's network namespace. None means that of the thread that calls :meth:`start`."""
    may_fork: bool = True
    """Whether the peer may start as a fork. A fork shares memory and skips imports, so it distorts measurements."""
    process: Process | None = field(default=None, repr=False)
    started_ns: int = 0
    """When :meth:`start` was last called, since 1970."""

    @property
    def name(self) -> str:
        return self.folder.name

    @property
    def log(self) -> Path:
        return self.folder.with_suffix(".log")

    @property
    def is_go(self) -> bool:
        return any(word.endswith("ipfs-cluster-service") for word in self.program)

    def set_language(self, language: str) -> None:
        """Choose the program that :meth:`start` runs: "go" or "python"."""
        self.program = RAFT_NODE if language == "python" else (str(build_cluster_daemon()),)

    def set_join(self, *members: Daemon) -> None:
        """Let this peer ask ``members`` to add it, from the next start on."""
        addresses = [member.multiaddr for member in members]
        if self.is_go:
            self.arguments = ("--bootstrap", ",".join(addresses))
            return
        with self.settings() as service:
            service["consensus"]["raft_node"]["join_multiaddresses"] = addresses

    def set_secrets(self, secret: str, previous: str = "") -> None:
        """Change the cluster's secret, from the next start on."""
        with self.settings() as service:
            service["cluster"]["secret"] = secret
            service["consensus"]["raft_node"]["previous_secret"] = previous

    @contextmanager
    def settings(self) -> Iterator[dict[str, Any]]:
        """Yield the content of ``service.json``, and write it back."""
        path = self.folder / "service.json"
        service = json.loads(path.read_text())
        yield service
        path.write_text(json.dumps(service))

    def start(self) -> None:
        pinning_service = f"/ip4/127.0.0.1/tcp/{self.pinning_port}"
        environment = {
            "CLUSTER_MDNSINTERVAL": "0s",
            "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS": pinning_service,
        }
        self.started_ns = time.time_ns()
        with self.log.open("ab") as log:
            self.process = launch(
                [*self.program, "-c", str(self.folder), "daemon", *self.arguments],
                log,
                environment=os.environ | environment | self.environment,
                namespace=self.namespace,
                may_fork=self.may_fork,
            )

    def wait(self) -> int:
        """Return the exit code of a daemon that ends by itself."""
        assert self.process is not None
        return self.process.wait(PATIENCE_S)

    def stop(self, number: int = signal.SIGTERM) -> int:
        assert self.process is not None
        self.process.send_signal(number)
        return self.process.wait(PATIENCE_S)

    def kill(self) -> None:
        """End the process with SIGKILL if it runs."""
        if self.process is not None:
            self.stop(signal.SIGKILL)

    def said(self) -> str:
        return self.log.read_text(errors="replace")

    def command(self, *arguments: str, **options: Any) -> subprocess.CompletedProcess[str]:
        """Run ``raft-node -c FOLDER`` with ``arguments``. ``options`` are those of ``launcher.run``."""
        return run([*RAFT_NODE, "-c", self.folder, *arguments], may_fork=self.may_fork, **options)

    def ctl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run ``ipfs-cluster-ctl`` against this peer."""
        host = f"/ip4/127.0.0.1/tcp/{self.url.rpartition(':')[2]}"
        return subprocess.run(
            [str(build_cluster_ctl()), "--host", host, *arguments],
            capture_output=True,
            text=True,
            timeout=_GO_COMMAND_S,
        )

    def service(self, *arguments: str) -> str:
        """Run ``ipfs-cluster-service`` in the folder of this peer, and return its output."""
        done = subprocess.run(
            [str(build_cluster_daemon()), "-c", str(self.folder), *arguments],
            capture_output=True,
            text=True,
            timeout=_GO_COMMAND_S,
        )
        assert 0 == done.returncode, done.stderr
        return done.stdout

    def get(self, path: str) -> list[Any]:
        """Return the values in the answer to ``GET path``; none if the peer does not respond."""
        try:
            with self.http() as http:
                answer = http.get(path)
        except httpx.TransportError:
            return []
        if answer.is_error:
            return []
        values = [json.loads(line) for line in answer.text.splitlines()]
        return values[0] or [] if values and not isinstance(values[0], dict) else values

    def holds(self, *cids: str) -> bool:
        """Tell whether the IPFS daemon of this peer has pinned all of ``cids``."""
        return self.kubo.post("pin/ls", type="recursive").get("Keys", {}).keys() >= set(cids)

    def pins(self) -> set[str]:
        """Return the CIDs in this peer's copy of the pinset."""
        return {pin["cid"] for pin in self.get("/allocations")}

    def status(self) -> dict[str, Any]:
        with self.http() as http:
            return http.get("/raft/status").json()

    def wait_until(self, holds: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        """Wait until it answers and ``holds`` of its status, and return that."""

        def answer() -> dict[str, Any] | None:
            assert self.process is None or self.process.poll() is None, self.said()
            with suppress(httpx.TransportError):  # it listens a moment before it answers
                return self.status()
            return None

        return until(answer, lambda status: status and holds(status), explain=self.said)

    def wait_for(self, text: str) -> None:
        """Wait until the daemon says ``text``."""
        until(lambda: text in self.said() or self.process.poll() is not None, explain=self.said)
        assert text in self.said(), self.said()

    def http(self) -> httpx.Client:
        # Loading the certificates of the system takes 40 ms of processor time, and this is polled.
        return httpx.Client(base_url=self.url, timeout=PATIENCE_S, verify=False)  # noqa: S501


def let_go_lead(*daemons: Daemon) -> None:
    """Keep ``daemons`` from taking the lead from a Go leader, from their next start on."""
    for daemon in daemons:
        daemon.environment = daemon.environment | {"CLUSTER_RAFTNODE_TAKELEADFROMGO": "false"}


def start_together(*daemons: Daemon, leader: str = "") -> None:
    """Start ``daemons``. If there are Go and Python peers, wait until the language ``leader`` leads."""
    go = [daemon for daemon in daemons if daemon.is_go]
    python = [daemon for daemon in daemons if not daemon.is_go]
    if not (go and python):
        for daemon in daemons:
            daemon.start()
        return
    assert leader in {"go", "python"}, "choose the leader of a mixed cluster"
    if leader == "go":
        let_go_lead(*daemons)
    # Python starts first, because a Go daemon shuts down if it finds no leader within 15 s.
    start_together(*python)
    elects_alone = leader == "python" and len(python) > len(go)
    for daemon in python:
        daemon.wait_until(lambda status: status["leader"] or not elects_alone)
    start_together(*go)
    python[0].wait_until(lambda status: _steer(status["leader"], leader, python[0], go))


def _steer(leader_id: str | None, language: str, python: Daemon, go: list[Daemon]) -> bool:
    """Tell whether the leader has ``language``. If not, try once to replace it."""
    if not leader_id:
        return False
    go_leader = next((daemon for daemon in go if daemon.peer_id == leader_id), None)
    if (go_leader is not None) == (language == "go"):
        return True
    if go_leader is None:
        with python.http() as http:  # The leader refuses until it has heard from the target.
            http.post("/raft/leader/transfer", params={"to": go[0].peer_id})
    else:  # A Go daemon has no command that hands its leadership over.
        go_leader.process.send_signal(signal.SIGSTOP)
        python.wait_until(lambda status: status["leader"] != leader_id)
        go_leader.process.send_signal(signal.SIGCONT)
    return False


def _candidates() -> Iterator[int]:
    """Yield ports that nothing else uses: neither outgoing connections nor the other test processes."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    ports = range(10_000 + 2_500 * (worker % 8), 12_500 + 2_500 * (worker % 8))
    start = random.randrange(len(ports))
    return cycle([*ports[start:], *ports[:start]])


_CANDIDATES: Final = _candidates()


def free_ports(count: int) -> list[int]:
    """Return ports that are free, and stay free while a daemon restarts."""
    found: list[int] = []
    while len(found) < count:
        port = next(_CANDIDATES)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            found.append(port)
    return found


@contextmanager
def made_peers(
    folder: Path,
    count: int = 1,
    *,
    secrets: tuple[str, ...] = (),
    founders: int | None = None,
    address: str = "127.0.0.1",
    ipfs: tuple[str, ...] = (),
    keys: tuple[Identity, ...] = (),
) -> Iterator[list[Daemon]]:
    """Make folders of ``count`` peers that know of one another; ends what is left running.

    With ``founders`` the peers beyond so many wait to be added to the cluster. ``ipfs`` has the API
    of each peer's IPFS daemon. The peers are sorted by their IDs, unless ``keys`` are given.
    """
    founding = count if founders is None else founders
    ports = free_ports(2 * count)
    identities = keys or sorted(
        (Identity.generate() for _ in range(count)), key=lambda i: str(i.peer_id)
    )
    listens = [f"/ip4/{address}/tcp/{port}" for port in ports[:count]]
    peers = tuple(f"{a}/p2p/{i.peer_id}" for a, i in zip(listens, identities, strict=True))
    shared = ClusterSecret.generate().reveal_hex()
    daemons = []
    for number, identity in enumerate(identities):
        path = folder / f"node-{number + 1}"
        create_folder(
            Folder(path),
            NewPeer(
                peers=peers[:founding] if number < founding else (),
                is_waiting=number >= founding,
                secret_hex=secrets[number] if secrets else shared,
                peername=path.name,
                listen_multiaddrs=(listens[number],),
                api_listen_multiaddrs=(f"/ip4/127.0.0.1/tcp/{ports[count + number]}",),
                pinning_listen_multiaddrs=(),
                ipfs_multiaddr=ipfs[number] if ipfs else "",
                identity=identity,
            ),
        )
        url = f"http://127.0.0.1:{ports[count + number]}"
        daemons.append(Daemon(path, url, str(identity.peer_id), peers[number]))
    try:
        yield daemons
    finally:
        for daemon in daemons:
            daemon.kill()


def pins_of(daemon: Daemon) -> set[str]:
    """Return the CIDs that ``daemon`` lists: at a Go peer those that it has applied, else all."""
    with daemon.http() as http:
        listed = http.get("/allocations?consistency=linearizable").text
    return {json.loads(line)["cid"] for line in listed.splitlines()}


@contextmanager
def writing(daemon: Daemon) -> Iterator[set[str]]:
    """Pin through ``daemon`` until the block ends; yields what was acknowledged."""
    acknowledged: set[str] = set()
    is_over = Event()

    def write(name: str) -> None:
        number = 0
        with daemon.http() as http:
            while not is_over.wait(_PAUSE_S):
                number += 1
                cid = cid_text(raw_sha256_cid(f"{name} {number}".encode()))
                if http.post(f"/pins/{cid}").status_code == 200:
                    acknowledged.add(cid)

    writers = [Thread(target=write, args=(name,)) for name in ("a", "b")]
    for writer in writers:
        writer.start()
    try:
        yield acknowledged
    finally:
        is_over.set()
        for writer in writers:
            writer.join()
