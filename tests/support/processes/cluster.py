"""Clusters of real daemons: Go peers and Python peers, each with an IPFS daemon of its own."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event, Thread
from typing import Any, Final
from uuid import uuid4

import httpx

from keys.identity import Identity
from tests.support.processes.daemons import Daemon, made_peers, start_together
from tests.support.processes.go_build import build_cluster_ctl, build_cluster_daemon, build_ipfs
from tests.support.processes.kubo import Kubo

ADDRESS: Final = "10.77.0.1"
"""Members listen here. Go's DHT ignores 127.0.0.1, so Go peers would not find each other there."""

PATIENCE_S: Final = 60
"""For a busy machine. Nothing takes so long otherwise."""

_LAUNCHER: Final = ("setpriv", "--pdeathsig", "KILL", "--")
"""Ends a daemon when the test process ends in any way."""
_PYTHON: Final = (*_LAUNCHER, sys.executable, "-m", "node")
_PAUSE_S: Final = 0.03
"""Between two pins of a client: without one a starting Go daemon never reaches the log's end."""
_LOG_END_CHARS: Final = 3000
_NEEDED_METRICS: Final = ("ping", "freespace", "tag:group")
"""A peer gets no allocations from members that lack one of these."""
TIMERS: Final = {
    "CLUSTER_MONITORPINGINTERVAL": "2s",
    "CLUSTER_STATESYNCINTERVAL": "2s",
    "CLUSTER_PUBSUBMON_CHECKINTERVAL": "2s",
    "CLUSTER_DISK_METRICTTL": "8s",
    "CLUSTER_TAGS_METRICTTL": "8s",
    "CLUSTER_PINQUEUE_METRICTTL": "8s",
}


@dataclass(frozen=True, slots=True)
class Member:
    """One peer and its IPFS daemon."""

    daemon: Daemon
    kubo: Kubo

    @property
    def name(self) -> str:
        return self.daemon.folder.name

    @property
    def peer_id(self) -> str:
        return self.daemon.peer_id

    @property
    def is_python(self) -> bool:
        """Whether :meth:`Daemon.start` runs this project's daemon, and not IPFS Cluster's."""
        return self.daemon.program[-len(_PYTHON) :] == _PYTHON

    def set_language(self, language: str) -> None:
        """Choose the program that :meth:`Daemon.start` runs: "go" or "python"."""
        self.daemon.program = (
            _PYTHON if language == "python" else (*_LAUNCHER, str(build_cluster_daemon()))
        )

    def ctl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run ``ipfs-cluster-ctl`` against this peer."""
        host = f"/ip4/127.0.0.1/tcp/{self.daemon.url.rpartition(':')[2]}"
        return subprocess.run(
            [str(build_cluster_ctl()), "--host", host, *arguments],
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
        )

    def service(self, *arguments: str) -> str:
        """Run ``ipfs-cluster-service`` in the folder of this peer, and return its output."""
        done = subprocess.run(
            [str(build_cluster_daemon()), "-c", str(self.daemon.folder), *arguments],
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
        )
        assert 0 == done.returncode, done.stderr
        return done.stdout

    def get(self, path: str) -> list[Any]:
        """Return the values in the answer to ``GET path``; none if the peer does not respond."""
        try:
            with self.daemon.http() as http:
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


@dataclass(frozen=True, slots=True)
class Cluster:
    """Members, sorted by peer ID."""

    members: list[Member] = field(default_factory=list)

    def wait_until(self, holds: Callable[[], object], expected: str) -> None:
        """Wait until ``holds`` returns a true value."""
        deadline = time.monotonic() + PATIENCE_S
        while not holds():
            if time.monotonic() > deadline:
                raise AssertionError(f"not within {PATIENCE_S} s: {expected}")
            time.sleep(0.1)

    def wait_until_ready(self, *members: Member, metrics: Sequence[str] = _NEEDED_METRICS) -> None:
        """Wait until each of ``members`` would allocate pins to all of them. Default: everybody.

        A metric from before a member's restart does not count. It may expire before the next arrives.
        """
        members = members or tuple(self.members)
        names = {member.peer_id: member.name for member in members}

        def has_from_all(member: Member, name: str) -> bool:
            received_ns = {
                m["peer"]: m["received_at"] for m in member.get(f"/monitor/metrics/{name}")
            }
            return all(received_ns.get(m.peer_id, 0) > m.daemon.started_ns for m in members)

        def knows_all(member: Member) -> bool:
            described = {peer["id"]: peer["peername"] for peer in member.get("/peers")}
            return described == names and all(has_from_all(member, name) for name in metrics)

        self.wait_until(lambda: all(map(knows_all, members)), "all members know all others")

    def wait_until_settled(self, *, missing: str = "") -> None:
        """Wait until all members have the same pinset, and no work left but to find ``missing``."""

        def is_settled() -> bool:
            busy = "/pins?local=true&filter=queued,pinning,unpinning"
            return len({frozenset(member.pins()) for member in self.members}) == 1 and not any(
                info["cid"] != missing for member in self.members for info in member.get(busy)
            )

        self.wait_until(is_settled, "all members have the same pinset, and have pinned everything")

    def remove_all_pins(self) -> None:
        """Return when the pinset is empty, and no member holds content for it."""

        def is_empty() -> bool:
            with self.members[0].daemon.http() as http:
                for cid in self.members[0].pins():
                    http.delete(f"/pins/{cid}")
            return not any(member.get("/pins?local=true") for member in self.members)

        self.wait_until(is_empty, "nothing is pinned")

    def logs(self) -> Iterator[tuple[str, str]]:
        """Return the name and the end of each daemon's log."""
        for member in self.members:
            with suppress(FileNotFoundError):
                lines = member.daemon.said().splitlines(keepends=True)
                text = "".join(line for line in lines if line.strip() and "restapilog" not in line)
                yield f"log of {member.name}", text[-_LOG_END_CHARS:]


@contextmanager
def open_cluster(
    folder: Path,
    languages: str,
    *,
    founders: int | None = None,
    environment: Mapping[str, str] | None = None,
    keys: tuple[Identity, ...] = (),
) -> Iterator[Cluster]:
    """Make a cluster such as "python go go". With ``founders``, the other peers are not members."""
    names = languages.split()
    with ExitStack() as running:
        kubos = [
            running.enter_context(running_kubo(folder / f"ipfs-{i}")) for i in range(len(names))
        ]
        kubos.sort(key=lambda kubo: kubo.peer_id)
        connect(kubos)
        ipfs = tuple(kubo.api_multiaddr for kubo in kubos)
        daemons = running.enter_context(
            made_peers(folder, len(names), address=ADDRESS, ipfs=ipfs, founders=founders, keys=keys)
        )
        cluster = Cluster()
        for daemon, kubo, language in zip(daemons, kubos, names, strict=True):
            daemon.environment = TIMERS | (environment or {})
            cluster.members.append(Member(daemon, kubo))
            cluster.members[-1].set_language(language)
        start_together(*daemons[:founders])
        if founders != 0:
            cluster.wait_until_ready(*cluster.members[:founders])
        yield cluster


@contextmanager
def running_kubo(folder: Path) -> Iterator[Kubo]:
    """Run an IPFS daemon that knows no other."""
    kubo = Kubo(build_ipfs(), folder, address=ADDRESS, launcher=_LAUNCHER)
    kubo.start()
    try:
        yield kubo
    finally:
        kubo.stop()


@contextmanager
def pinning(
    member: Callable[[], Member], *, clients: int = 2, pause_s: float = _PAUSE_S
) -> Iterator[set[str]]:
    """Add and pin content at ``member`` until the block ends; yields what was acknowledged."""
    acknowledged: set[str] = set()
    is_over = Event()

    def pin(name: str) -> None:
        number = 0
        while not is_over.wait(pause_s):
            number += 1
            asked = member()
            cid = asked.kubo.add(f"{name} {number}")
            try:
                with asked.daemon.http() as http:
                    if http.post(f"/pins/{cid}").is_success:
                        acknowledged.add(cid)
            except httpx.TransportError:
                pass  # This member is being replaced. The pin may exist or not.

    threads = [Thread(target=pin, args=(uuid4().hex,)) for _ in range(clients)]
    for thread in threads:
        thread.start()
    try:
        yield acknowledged
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


def connect(kubos: Sequence[Kubo]) -> None:
    """Connect each IPFS daemon to all others."""
    for number, kubo in enumerate(kubos):
        for other in kubos[:number]:
            kubo.connect(other)


@contextmanager
def apart(kubos: Sequence[Kubo]) -> Iterator[None]:
    """Disconnect the IPFS daemons, and check that they are still apart after the block."""
    for kubo in kubos:
        kubo.post("swarm/filters/add", arg="/ip4/0.0.0.0/ipcidr/0")
        for other in kubos:
            kubo.post("swarm/disconnect", arg=f"/p2p/{other.peer_id}")
    yield
    assert not any(kubo.post("swarm/peers")["Peers"] for kubo in kubos)
