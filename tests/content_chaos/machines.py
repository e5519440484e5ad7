"""The machines of a run. Each has a peer and a Kubo daemon.

Only the main thread starts processes, because a daemon ends with the thread that started it.
"""

from __future__ import annotations

import json
import shutil
import signal
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import httpx

from pinstate.cid import cid_text, parse_cid
from tests.content_chaos.disks import read_good
from tests.content_chaos.last_copies import Placement, Store
from tests.interop.kubo import Kubo
from tests.interop_cluster.cluster import ADDRESS, Member, open_cluster, running_kubo
from tests.system.daemons import Daemon, made_peers

COUNT: Final = 5
_PATIENCE_S: Final = 10.0
_TIMERS: Final = {
    # Ten daemons share the cores.
    "CLUSTER_RAFT_HEARTBEATTIMEOUT": "3s",
    "CLUSTER_RAFT_ELECTIONTIMEOUT": "3s",
    "CLUSTER_RAFT_LEADERLEASETIMEOUT": "3s",
    # With the defaults of 12 and 2 minutes, a short run would end before a failed pin is retried.
    "CLUSTER_PINRECOVERINTERVAL": "20s",
    "CLUSTER_IPFSHTTP_PINTIMEOUT": "20s",
}


class Failed(Exception):
    """A request got an error, or no answer."""


def _request(url: str, method: str, timeout_s: float, **more: Any) -> bytes:
    try:
        # Loading the certificates of the system takes 40 ms, and this is HTTP.
        with httpx.Client(timeout=timeout_s, trust_env=False, verify=False) as http:  # noqa: S501
            answer = http.request(method, url, **more)
    except httpx.TransportError as error:
        raise Failed(repr(error)) from error
    if answer.is_error:
        raise Failed(f"{answer.status_code} {answer.text.strip()[:300]}")
    return answer.content


@dataclass(slots=True, eq=False)
class Machine:
    """A member, and what the faults have done to it."""

    daemon: Daemon
    kubo: Kubo
    is_peer_up: bool = True
    is_serving: bool = True
    """The peer has answered as a voter since its start. On a busy machine, a start takes long."""
    is_kubo_up: bool = True
    is_gone: bool = False
    """It is lost for good."""

    def __str__(self) -> str:
        return self.daemon.folder.name

    @property
    def peer_id(self) -> str:
        return self.daemon.peer_id

    @property
    def is_up(self) -> bool:
        return self.is_serving and self.is_kubo_up

    def ask(self, request: str, *, timeout_s: float = _PATIENCE_S, **more: Any) -> list[Any]:
        """Send ``request``, such as ``GET /id``, to the peer. Return the lines, or raise ``Failed``."""
        method, path = request.split()
        body = _request(self.daemon.url + path, method, timeout_s, **more)
        return [json.loads(line) for line in body.splitlines() if line.strip()]

    def ask_kubo(self, command: str, *, timeout_s: float = _PATIENCE_S, **query: str) -> bytes:
        """Run a command of Kubo's API. Return the body, or raise ``Failed``."""
        url = f"http://127.0.0.1:{self.kubo.api_multiaddr.rpartition('/')[2]}/api/v0/{command}"
        return _request(url, "POST", timeout_s, params=query)

    def read(self, root: bytes, path: str) -> bytes | None:
        """Return what Kubo gives for a file without the network; None for an error."""
        try:
            return self.ask_kubo("cat", arg=cid_text(root) + path, offline="true", timeout_s=60)
        except Failed:
            return None

    def store(self) -> Store:
        """List Kubo's pins now. Each block file is hashed when it is first asked for."""
        try:
            listed = json.loads(self.ask_kubo("pin/ls", type="recursive")).get("Keys") or ()
            pinned = set(map(parse_cid, listed))
        except Failed:
            pinned = None
        read = partial(read_good, self.kubo.folder)
        return Store(pinned, cache(lambda cid: read(cid) is not None))

    def kill(self, *, peer: bool, kubo: bool) -> None:
        if peer and self.is_peer_up:
            self.is_peer_up = self.is_serving = False
            self.daemon.stop(signal.SIGKILL)
        if kubo:
            self.is_kubo_up = False
            self.kubo.kill()

    def start(self) -> None:
        """Start the daemons that are down."""
        if not self.is_peer_up:
            self.daemon.start()
            self.is_peer_up = True
        if not self.is_kubo_up:
            self.kubo.start()
            self.is_kubo_up = True

    def probe(self) -> None:
        """Note whether a peer that was started serves by now."""
        if self.is_peer_up and not self.is_serving:
            with suppress(Failed):
                status = self.ask("GET /raft/status", timeout_s=1)[0]
                self.is_serving = status["standing"] == "voter"

    def wipe(self) -> None:
        """Replace the repository of the stopped Kubo with an empty one. Only the log stays."""
        log = self.kubo.folder / "daemon.log"
        said = log.read_bytes()
        shutil.rmtree(self.kubo.folder)
        self.kubo.init()
        log.write_bytes(said)


class Machines:
    """The members of the cluster."""

    def __init__(self, folder: Path, members: list[Member], stack: ExitStack) -> None:
        self.all = [Machine(member.daemon, member.kubo) for member in members]
        """Is replaced and never changed, because other threads read it."""
        self._folder = folder
        self._stack = stack
        self._made = len(members)

    def living(self) -> list[Machine]:
        return [machine for machine in self.all if not machine.is_gone]

    def serving(self) -> list[Machine]:
        """Return the machines whose peer answers. The faults leave at least three."""
        return [machine for machine in self.all if machine.is_serving]

    def pinset(self) -> dict[bytes, Placement]:
        """Return the pinset with all acknowledged writes, or raise ``Failed``."""
        failure = Failed("no peer runs")
        for machine in sorted(self.serving(), key=lambda each: each.daemon.started_ns):
            try:
                pins = machine.ask("GET /allocations?consistency=linearizable&timeout=5s")
            except Failed as error:
                failure = error
            else:
                return {
                    parse_cid(pin["cid"]): Placement(
                        pin["replication_factor_max"], frozenset(pin["allocations"] or ())
                    )
                    for pin in pins
                }
        raise failure

    def replace(self, removed: Machine) -> Machine:
        """Start a new machine that joins the cluster, in the place of one that is no member now."""
        self._made += 1
        kubo = self._stack.enter_context(running_kubo(self._folder / f"ipfs-of-node-{self._made}"))
        with removed.daemon.settings() as service:
            secret = service["cluster"]["secret"]
        (daemon,) = self._stack.enter_context(
            made_peers(
                self._folder / "new",
                secrets=(secret,),
                founders=0,
                address=ADDRESS,
                ipfs=(kubo.api_multiaddr,),
            )
        )
        daemon.folder = daemon.folder.rename(self._folder / f"node-{self._made}")
        daemon.program, daemon.environment = removed.daemon.program, removed.daemon.environment
        with daemon.settings() as service:
            service["cluster"]["peername"] = daemon.folder.name
            addresses = [machine.daemon.multiaddr for machine in self.living()]
            service["consensus"]["raft_node"]["join_multiaddresses"] = addresses
        daemon.start()
        shutil.rmtree(removed.daemon.folder)
        new = Machine(daemon, kubo, is_serving=False)
        self.all = [new if machine is removed else machine for machine in self.all]
        return new


@contextmanager
def open_machines(folder: Path, environment: Mapping[str, str]) -> Iterator[Machines]:
    """Start the cluster. All its processes end with the block."""
    with ExitStack() as stack:
        cluster = stack.enter_context(
            open_cluster(folder, "python " * COUNT, environment=_TIMERS | dict(environment))
        )
        yield Machines(folder, cluster.members, stack)
