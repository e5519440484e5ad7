"""Three peers on this machine: each a folder and a process, driven by commands and the HTTP API."""

import os
import random
import secrets
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeAlias

import httpx
import trio
from processes import RAFT_NODE, DaemonProcess, DemoFailed, run_command

from node.kubo.program import find_program, install_program, locked

Status: TypeAlias = dict[str, Any]
"""The JSON object that ``GET /raft/status`` answers."""

_SETTINGS = {"CLUSTER_MDNSINTERVAL": "0s"}  # No search for peers in the local network.
_CACHE = Path(__file__).resolve().parents[2] / ".cache" / "kubo"
_PEERS = 3
_POLL_S = 0.1


@dataclass(slots=True)
class DemoPeer:
    """One peer: its folder and, while it runs, its daemon's process."""

    name: str
    folder: Path
    url: str
    http: httpx.AsyncClient = field(repr=False)
    daemon: DaemonProcess
    """``raft-node daemon``, which starts and stops its own Kubo."""

    async def status(self) -> Status | None:
        """Return the peer's view of the cluster, or None while it does not answer."""
        try:
            response = await self.http.get("/raft/status", params={"digest": "true"})
        except httpx.TransportError:
            return None
        return response.json() if response.is_success else None


@dataclass(slots=True)
class DemoCluster:
    """All peers, whether they run or not."""

    peers: list[DemoPeer]

    async def leader(self, *, within_s: float, after_term: int = 0) -> tuple[DemoPeer, int]:
        """Wait for a leader of a later term than ``after_term``; return the peer and its term."""
        with trio.move_on_after(within_s):
            while True:
                for peer in self.peers:
                    status = await peer.status() if peer.daemon.is_running else None
                    if status and status["role"] == "Leader" and status["term"] > after_term:
                        return peer, status["term"]
                self._check_processes()
                await trio.sleep(_POLL_S)
        logs = "\n".join(peer.daemon.last_log_lines() for peer in self.peers)
        raise DemoFailed(f"there is no leader after {within_s:g} s\n{logs}")

    async def wait_until(
        self,
        peer: DemoPeer,
        condition: Callable[[Status], object],
        failure: str,
        *,
        within_s: float,
    ) -> Status:
        """Return the status of ``peer`` once ``condition`` is true of it. Else report ``failure``."""
        with trio.move_on_after(within_s):
            while True:
                status = await peer.status()
                if status and condition(status):
                    return status
                self._check_processes()
                await trio.sleep(_POLL_S)
        raise DemoFailed(
            f"{peer.name} {failure} within {within_s:g} s\n{peer.daemon.last_log_lines()}"
        )

    async def start(self, *, within_s: float) -> None:
        """Start all peers, and return when they are the voters of one cluster."""
        for peer in self.peers:
            await peer.daemon.start()
        for peer in self.peers:
            await self.wait_until(
                peer, lambda status: status["leader"], "found no leader", within_s=within_s
            )

    async def wait_stored(self, asked: DemoPeer, cid: str, *, within_s: float) -> None:
        """Return when the peer ``asked`` reports that every peer stores ``cid``."""
        states: list[str] = []
        with trio.move_on_after(within_s):
            while states != ["pinned"] * len(self.peers):
                self._check_processes()
                await trio.sleep(_POLL_S)
                with suppress(httpx.HTTPError):
                    answer = (await asked.http.get(f"/pins/{cid}")).raise_for_status().json()
                    states = [copy["status"] for copy in answer["peer_map"].values()]
            return
        raise DemoFailed(f"after {within_s:g} s, the copies of {cid} are {states}")

    def _check_processes(self) -> None:
        for peer in self.peers:
            peer.daemon.check()


def shared_kubo() -> Path:
    """Return one ``ipfs`` for all peers, which would each download their own. Raises ``NodeError``."""
    _CACHE.mkdir(parents=True, exist_ok=True)
    with locked(_CACHE):
        return find_program(_CACHE) or install_program(_CACHE, lambda text: print(text, flush=True))


@asynccontextmanager
async def new_cluster(folder: Path, *, ipfs: Path | None) -> AsyncIterator[DemoCluster]:
    """Create three peers in ``folder``; on exit, stop those that still have a process."""
    peers = await _create_peers(folder, ipfs)
    try:
        yield DemoCluster(peers)
    finally:
        with trio.CancelScope(shield=True):
            async with trio.open_nursery() as nursery:
                for peer in peers:
                    nursery.start_soon(peer.http.aclose)
                    nursery.start_soon(peer.daemon.stop)


async def _create_peers(folder: Path, ipfs: Path | None) -> list[DemoPeer]:
    ports = _free_ports(2 * _PEERS)
    swarm_ports, api_ports = ports[:_PEERS], ports[_PEERS:]
    path = {"PATH": os.pathsep.join([str(ipfs.parent), *os.get_exec_path()])} if ipfs else {}
    # The secret goes through the environment: other users could read a command's arguments.
    environment = {"CLUSTER_SECRET": secrets.token_hex(32), **path}
    addresses = [f"/ip4/127.0.0.1/tcp/{port}" for port in swarm_ports]
    peers = []
    for index in range(_PEERS):
        name = f"node-{index + 1}"
        raft_node = (*RAFT_NODE, "-c", str(folder / name))
        command = [
            *(*raft_node, "init", "--peername", name, "--founders", ",".join(addresses)),
            *("--listen", addresses[index], "--pinning-listen", "none"),
            *("--api-listen", f"/ip4/127.0.0.1/tcp/{api_ports[index]}"),
            *("--ipfs", "managed" if ipfs else "none"),
        ]
        await run_command(command, folder=folder, environment=environment)
        url = f"http://127.0.0.1:{api_ports[index]}"
        http = httpx.AsyncClient(base_url=url, timeout=30, trust_env=False)
        daemon = DaemonProcess([*raft_node, "daemon"], folder / f"{name}.log", _SETTINGS | path)
        peers.append(DemoPeer(name, folder / name, url, http, daemon))
    return peers


def _free_ports(count: int) -> list[int]:
    """Return ports that are free, and stay free while a peer restarts.

    They are below those that systems use for outgoing connections.
    """
    found: list[int] = []
    for port in random.sample(range(10_000, 32_000), 1_000):
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            found.append(port)
        if len(found) == count:
            return found
    raise DemoFailed("no free ports were found on 127.0.0.1")
