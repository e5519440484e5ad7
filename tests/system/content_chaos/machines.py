"""The machines of a run. Each has a peer and a Kubo daemon."""

import json
import re
import shutil
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import httpx

from pinstate.cid import cid_text, parse_cid
from tests.support.processes.cluster import connect, made_cluster
from tests.support.processes.daemons import Daemon
from tests.support.processes.kubo import Kubo
from tests.system.content_chaos.disks import (
    leave_free,
    multihash_of,
    read_good,
    unmount_blocks,
    write_limit,
)
from tests.system.content_chaos.harm import Work
from tests.system.content_chaos.last_copies import Placement, Store
from tests.system.content_chaos.sites import Site

_PATIENCE_S: Final = 10.0
RAFT_TIMERS: Final = {
    # Ten daemons share the cores.
    "CLUSTER_RAFT_HEARTBEATTIMEOUT": "3s",
    "CLUSTER_RAFT_ELECTIONTIMEOUT": "3s",
    "CLUSTER_RAFT_LEADERLEASETIMEOUT": "3s",
}


class Failed(Exception):
    """A request got an error, or no answer."""

    def __init__(self, text: str, status: int | None = None) -> None:
        super().__init__(text)
        self.status = status


@contextmanager
def _answer(
    url: str, method: str, timeout_s: float, socket: Path | None = None, **more: Any
) -> Iterator[httpx.Response]:
    # Loading the certificates of the system takes 40 ms, and this is HTTP.
    transport = httpx.HTTPTransport(verify=False, uds=socket and str(socket))
    try:
        with (
            httpx.Client(timeout=timeout_s, trust_env=False, transport=transport) as http,
            http.stream(method, url, **more) as answer,
        ):
            if answer.is_error:
                answer.read()
                raise Failed(
                    f"{answer.status_code} {answer.text.strip()[:300]}", answer.status_code
                )
            yield answer
    except httpx.TransportError as error:
        raise Failed(repr(error)) from error


def _request(url: str, method: str, timeout_s: float, **more: Any) -> bytes:
    with _answer(url, method, timeout_s, **more) as answer:
        return answer.read()


@dataclass(slots=True, eq=False)
class Machine:
    """A member, and what the faults have done to it."""

    daemon: Daemon
    site: Site
    is_peer_up: bool = True
    is_serving: bool = True
    """The peer has answered as a voter since its start. On a busy machine, a start takes long."""
    is_kubo_up: bool = True
    is_gone: bool = False
    """It is lost for good."""
    rotten: set[bytes] = field(default_factory=set)
    """The blocks with a flipped bit in pebble's tables. Kubo ends when it reads or lists one."""
    _listed: frozenset[bytes] = frozenset()
    """The multihashes in pebble's latest list of blocks."""

    def __str__(self) -> str:
        return self.daemon.name

    @property
    def kubo(self) -> Kubo:
        return self.daemon.kubo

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

    def rebalance(self, within_s: float) -> dict[str, Any]:
        """Run one round, and return its last line. Interrupt it and raise ``Failed`` after ``within_s``."""
        deadline, url, last = time.monotonic() + within_s, f"{self.daemon.url}/raft/rebalance", {}
        with _answer(url, "POST", within_s) as answer:
            for line in filter(None, answer.iter_lines()):
                last = json.loads(line)
                if time.monotonic() > deadline:
                    break
        if not last.get("is_complete"):
            raise Failed(last.get("error", "interrupted"))
        return last

    def ask_kubo(self, command: str, *, timeout_s: float = _PATIENCE_S, **query: Any) -> bytes:
        """Run a command of Kubo's API. Return the body, or raise ``Failed``."""
        url = f"{self._kubo_url}/api/v0/{command}"
        return _request(url, "POST", timeout_s, socket=self._kubo_socket, params=query)

    @property
    def _kubo_socket(self) -> Path | None:
        return None

    @property
    def _kubo_url(self) -> str:
        return f"http://127.0.0.1:{self.kubo.api_multiaddr.rpartition('/')[2]}"

    def put_blocks(self, car: bytes) -> None:
        """Store the blocks of a CAR file in Kubo without a pin, or raise ``Failed``."""
        url = f"{self._kubo_url}/api/v0/dag/import?pin-roots=false"
        _request(url, "POST", 60, socket=self._kubo_socket, files={"file": car})

    def work(self) -> Work:
        """Return what Kubo has counted since its start, or raise ``Failed``."""
        text = _request(f"{self._kubo_url}/debug/metrics/prometheus", "GET", _PATIENCE_S).decode()
        calls = re.findall(r"^ipfs_http_requests_total\S* (.+)", text, re.MULTILINE)
        (read,) = re.findall(r"^ipfs_fsrepo_datastore_get_size_bytes_sum (.+)", text, re.MULTILINE)
        return Work(sum(map(float, calls)), float(read))

    def space(self) -> tuple[int, int]:
        """Return Kubo's ``RepoSize`` and ``StorageMax``, or raise ``Failed``."""
        stat = json.loads(self.ask_kubo("repo/stat", **{"size-only": "true"}))
        return stat["RepoSize"], stat["StorageMax"]

    def set_limit(self, limit_bytes: int) -> None:
        """Set Kubo's ``StorageMax``, or raise ``Failed``."""
        if self.is_kubo_up:
            self.ask_kubo("config", arg=["Datastore.StorageMax", f"{limit_bytes}B"])
        else:
            write_limit(self.kubo.folder, limit_bytes)

    def restore_space(self) -> None:
        """Return to the limit and the disk of the site, or raise ``Failed``."""
        self.set_limit(self.site.limit_bytes)
        if self.site.has_own_disk and not leave_free(self.kubo.folder, None):
            raise Failed(f"the disk of {self} cannot be resized")

    def kubo_peak_bytes(self) -> int:
        """Return the most memory that the Kubo process has had; 0 if it has ended."""
        if self.kubo.process is None or self.kubo.process.poll() is not None:
            return 0
        status = Path(f"/proc/{self.kubo.process.pid}/status").read_text()
        return sum(int(kib) * 1024 for kib in re.findall(r"VmHWM:\s*(\d+)", status))

    def read(self, root: bytes, path: str, **query: Any) -> bytes | None:
        """Return what Kubo gives for a file without the network; None for an error."""
        try:
            return self.ask_kubo(
                "cat", arg=cid_text(root) + path, offline="true", timeout_s=60, **query
            )
        except Failed:
            return None

    def pins(self) -> set[bytes]:
        """Return Kubo's recursive pins, or raise ``Failed``."""
        listed = json.loads(self.ask_kubo("pin/ls", type="recursive")).get("Keys") or ()
        return set(map(parse_cid, listed))

    def store(self) -> Store:
        """List Kubo's pins now. Each block file is hashed when it is first asked for."""
        try:
            pinned = self.pins()
        except Failed:
            pinned = None
        if self.kubo.has_pebble:
            return self._pebble_store(pinned)
        read = partial(read_good, self.kubo.folder)
        return Store(pinned, cache(lambda cid: read(cid) is not None))

    def _pebble_store(self, pinned: set[bytes] | None) -> Store:
        """Only Kubo can read pebble's files. While it does not answer, no block counts as good."""
        if not self.rotten:
            try:
                refs = [
                    json.loads(line)["Ref"] for line in self.ask_kubo("refs/local").splitlines()
                ]
            except Failed:
                return Store(None, lambda _: False)
            self._listed = frozenset(multihash_of(parse_cid(ref)) for ref in refs if ref)
        good = self._listed.difference(map(multihash_of, self.rotten))
        return Store(pinned, lambda cid: multihash_of(cid) in good)

    def kill(self, *, peer: bool, kubo: bool) -> None:
        if peer and self.is_peer_up:
            self.is_peer_up = self.is_serving = False
            self.daemon.stop(signal.SIGKILL)
        if kubo:
            self.is_kubo_up = False
            self.kubo.kill()

    def freeze(self) -> None:
        """Stop the peer for good, and leave its Kubo running."""
        self.kill(peer=True, kubo=False)

    def start(self) -> None:
        """Start the daemons that are down."""
        if not self.is_peer_up:
            self.daemon.start()
            self.is_peer_up = True
        if not self.is_kubo_up:
            self.start_kubo()

    def start_kubo(self) -> None:
        try:
            self.kubo.start()
        except AssertionError:
            if self.kubo.process.poll() is None:  # ``Vitals`` reports a Kubo that has ended.
                raise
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
        unmount_blocks(self.kubo.folder)
        shutil.rmtree(self.kubo.folder)
        self.kubo.init()
        self.site.prepare(self.kubo.folder)
        log.write_bytes(said)


class Machines:
    """The members of the cluster."""

    def __init__(self, folder: Path, members: list[Machine], stack: ExitStack) -> None:
        self.all = members
        """Is replaced and never changed, because other threads read it."""
        self._folder = folder
        self._stack = stack
        self._made = len(members)

    def living(self) -> list[Machine]:
        return [machine for machine in self.all if not machine.is_gone]

    def serving(self) -> list[Machine]:
        """Return the machines whose peer answers. The faults leave at least two."""
        return [machine for machine in self.all if machine.is_serving]

    def stores(self) -> dict[str, Store]:
        return {machine.peer_id: machine.store() for machine in self.living()}

    def groups(self) -> dict[str, str]:
        return {machine.peer_id: machine.site.group for machine in self.living()}

    def in_group(self, group: str) -> list[Machine]:
        return [machine for machine in self.living() if machine.site.group == group]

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
        kubo = removed.site.start_kubo(self._folder / f"ipfs-of-node-{self._made}", self._stack)
        with removed.daemon.settings() as service:
            secret = service["cluster"]["secret"]
        made = made_cluster(self._folder / "new", [kubo], ["python"], secrets=(secret,), founders=0)
        [daemon] = self._stack.enter_context(made).members
        daemon.folder = daemon.folder.rename(self._folder / f"node-{self._made}")
        removed.site.place(daemon)
        daemon.program, daemon.environment = removed.daemon.program, removed.daemon.environment
        with daemon.settings() as service:
            service["cluster"]["peername"] = daemon.folder.name
        daemon.set_join(*(machine.daemon for machine in self.living()))
        daemon.start()
        shutil.rmtree(removed.daemon.folder)
        new = Machine(daemon, removed.site, is_serving=False)
        self.all = [new if machine is removed else machine for machine in self.all]
        return new


@contextmanager
def open_machines(
    folder: Path, sites: Sequence[Site], program: Sequence[str], environment: Mapping[str, str]
) -> Iterator[Machines]:
    """Start a machine at each of ``sites``. All processes end with the block."""
    with ExitStack() as stack:
        kubos = [s.start_kubo(folder / f"ipfs-of-node-{n}", stack) for n, s in enumerate(sites, 1)]
        connect(kubos)
        made = made_cluster(folder, kubos, ["python"] * len(sites), RAFT_TIMERS | dict(environment))
        cluster = stack.enter_context(made)
        daemons = cluster.members
        for daemon, site in zip(daemons, sites, strict=True):
            daemon.program = tuple(program)
            site.place(daemon)
        for daemon in daemons:
            (daemon.folder / "peerstore").write_text("".join(f"{d.multiaddr}\n" for d in daemons))
            daemon.start()
        cluster.wait_until_ready()
        yield Machines(folder, list(map(Machine, daemons, sites, strict=False)), stack)
