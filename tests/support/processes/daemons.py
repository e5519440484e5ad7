"""Daemons as processes, for tests: started, asked, and ended by their own process IDs."""

from __future__ import annotations

import json
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from threading import Event, Thread
from typing import Any, Final

import httpx

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from node.config import Folder
from node.maintenance.folder_setup import NewPeer, create_folder
from pinstate.cid import cid_text, raw_sha256_cid

PATIENCE_S = 40.0
"""For a loaded machine; nothing here waits so long otherwise."""
_PAUSE_S: Final = 0.03
"""Between two pins of a writer: without one a starting Go daemon never reaches the log's end."""


@dataclass
class Daemon:
    """One peer's folder, and its process while it runs."""

    folder: Path
    url: str
    peer_id: str
    multiaddr: str = ""
    """Where other peers reach it, with its ID."""
    arguments: tuple[str, ...] = ()
    program: tuple[str, ...] = (sys.executable, "-m", "node")
    """``ipfs-cluster-service`` takes the same arguments."""
    pinning_port: int = field(default_factory=lambda: free_ports(1)[0])
    """Where the pinning service API listens on 127.0.0.1."""
    environment: dict[str, str] = field(default_factory=dict)
    process: subprocess.Popen[bytes] | None = field(default=None, repr=False)
    started_ns: int = 0
    """When :meth:`start` was last called, since 1970."""

    @property
    def log(self) -> Path:
        return self.folder.with_suffix(".log")

    @property
    def is_go(self) -> bool:
        return self.program[-1].endswith("ipfs-cluster-service")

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
            self.process = subprocess.Popen(
                [*self.program, "-c", str(self.folder), "daemon", *self.arguments],
                env=os.environ | environment | self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def wait(self) -> int:
        """Return the exit code of a daemon that ends by itself."""
        assert self.process is not None
        return self.process.wait(PATIENCE_S)

    def stop(self, number: int = signal.SIGTERM) -> int:
        assert self.process is not None
        self.process.send_signal(number)
        return self.process.wait(PATIENCE_S)

    def said(self) -> str:
        return self.log.read_text(errors="replace")

    def command(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run ``raft-node -c FOLDER`` with ``arguments``, as its operator."""
        return subprocess.run(
            [sys.executable, "-m", "node", "-c", str(self.folder), *arguments],
            capture_output=True,
            text=True,
        )

    def status(self) -> dict[str, Any]:
        with self.http() as http:
            return http.get("/raft/status").json()

    def wait_until(self, holds: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        """Wait until it answers and ``holds`` of its status, and return that."""
        deadline = time.monotonic() + PATIENCE_S
        status: dict[str, Any] = {}
        while not status or not holds(status):
            assert time.monotonic() < deadline, (status, self.said())
            time.sleep(0.05)
            assert self.process is None or self.process.poll() is None, self.said()
            with suppress(httpx.TransportError):  # it listens a moment before it answers
                status = self.status()
        return status

    def wait_for(self, text: str) -> None:
        """Wait until the daemon says ``text``."""
        deadline = time.monotonic() + PATIENCE_S
        while text not in self.said():
            assert self.process is not None
            assert self.process.poll() is None, self.said()
            assert time.monotonic() < deadline, self.said()
            time.sleep(0.05)

    def http(self) -> httpx.Client:
        # Loading the certificates of the system takes 40 ms of processor time, and this is polled.
        return httpx.Client(base_url=self.url, timeout=PATIENCE_S, verify=False)  # noqa: S501


def start_together(*daemons: Daemon) -> None:
    """Start ``daemons``. Go daemons that are no majority start after all Python daemons respond.

    A Go daemon shuts down if it finds no leader within 15 s. On a busy machine, the imports of a
    Python daemon can take as long.
    """
    go = [daemon for daemon in daemons if daemon.is_go]
    python = [daemon for daemon in daemons if not daemon.is_go]
    for daemon in python:
        daemon.start()
    if 0 < len(go) <= len(python):
        for daemon in python:
            daemon.wait_until(bool)
    for daemon in go:
        daemon.start()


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
            if daemon.process is not None and daemon.process.poll() is None:
                daemon.process.kill()
                daemon.process.wait()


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
