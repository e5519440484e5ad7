"""Clusters of real daemons: Go peers and Python peers, each with an IPFS daemon of its own."""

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
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.waiting import until

ADDRESS: Final = "10.77.0.1"
"""Members listen here. Go's DHT ignores 127.0.0.1, so Go peers would not find each other there."""

PATIENCE_S: Final = 60
"""The limit of each wait for a cluster. Only a busy machine needs this long."""

_PAUSE_S: Final = 0.03
"""The pause between two pins of a client. Without it, a starting Go daemon never reaches the log's end."""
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
class Cluster:
    """The daemons of one cluster. They are sorted by peer ID, unless the test chose their keys."""

    members: list[Daemon] = field(default_factory=list)

    def wait_until(self, holds: Callable[[], object], expected: str) -> None:
        """Wait until ``holds`` returns a true value."""
        until(holds, within_s=PATIENCE_S, every_s=0.1, explain=lambda: f"expected: {expected}")

    def leader(self) -> Daemon:
        """Return the leader that the first Python member knows."""
        python = next(member for member in self.members if not member.is_go)
        leader_id = python.wait_until(lambda status: status["leader"])["leader"]
        return next(member for member in self.members if member.peer_id == leader_id)

    def wait_until_ready(self, *members: Daemon, metrics: Sequence[str] = _NEEDED_METRICS) -> None:
        """Wait until each of ``members`` would allocate pins to all of them. Default: everybody.

        A metric from before a member's restart does not count. It may expire before the next arrives.
        """
        members = members or tuple(self.members)
        names = {member.peer_id: member.name for member in members}

        def has_from_all(member: Daemon, name: str) -> bool:
            received_ns = {
                m["peer"]: m["received_at"] for m in member.get(f"/monitor/metrics/{name}")
            }
            return all(received_ns.get(m.peer_id, 0) > m.started_ns for m in members)

        def knows_all(member: Daemon) -> bool:
            described = {peer["id"]: peer["peername"] for peer in member.get("/peers")}
            return described == names and all(has_from_all(member, name) for name in metrics)

        def is_starting(member: Daemon) -> bool:
            return "is READY" not in member.said().rpartition(" listening on:")[2]

        self.wait_until(lambda: all(map(knows_all, members)), "all members know all others")
        # A Go daemon that joins sends metrics before it is ready. SIGTERM can deadlock it until then.
        joining = [m for m in members if m.is_go and "--bootstrap" in m.arguments]
        self.wait_until(lambda: not any(map(is_starting, joining)), "the Go members are ready")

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
            with self.members[0].http() as http:
                for cid in self.members[0].pins():
                    http.delete(f"/pins/{cid}?force=true")  # It may have several names.
            return not any(member.get("/pins?local=true") for member in self.members)

        self.wait_until(is_empty, "nothing is pinned")

    def logs(self) -> Iterator[tuple[str, str]]:
        """Return the name and the end of each daemon's log."""
        for member in self.members:
            with suppress(FileNotFoundError):
                lines = member.said().splitlines(keepends=True)
                text = "".join(line for line in lines if line.strip() and "restapilog" not in line)
                yield f"log of {member.name}", text[-_LOG_END_CHARS:]


@contextmanager
def made_cluster(
    folder: Path,
    kubos: Sequence[Kubo],
    languages: Sequence[str],
    environment: Mapping[str, str] | None = None,
    **options: Any,
) -> Iterator[Cluster]:
    """Make a member in the network of each Kubo, and start none. ``made_peers`` gets ``options``."""
    ipfs = tuple(kubo.api_multiaddr for kubo in kubos)
    with made_peers(folder, len(kubos), address=ADDRESS, ipfs=ipfs, **options) as members:
        for member, kubo, language in zip(members, kubos, languages, strict=True):
            member.kubo, member.namespace = kubo, kubo.namespace
            member.environment = TIMERS | dict(environment or {})
            member.set_language(language)
        yield Cluster(members)


@contextmanager
def open_cluster(
    folder: Path,
    languages: str,
    *,
    leader: str = "",
    founders: int | None = None,
    environment: Mapping[str, str] | None = None,
    keys: tuple[Identity, ...] = (),
) -> Iterator[Cluster]:
    """Run a cluster such as "python go go".

    If ``founders`` is given, only that many peers start, and the others are not members yet.
    If both Go and Python peers start, ``leader`` must name the language that leads.
    """
    names = languages.split()
    with ExitStack() as running:
        kubos = [
            running.enter_context(running_kubo(folder / f"ipfs-{i}")) for i in range(len(names))
        ]
        kubos.sort(key=lambda kubo: kubo.peer_id)
        connect(kubos)
        cluster = running.enter_context(
            made_cluster(folder, kubos, names, environment, founders=founders, keys=keys)
        )
        if founding := cluster.members[:founders]:
            start_together(*founding, leader=leader)
            cluster.wait_until_ready(*founding)
        if len({member.is_go for member in founding}) == 2:
            assert (leader == "go") == cluster.leader().is_go, f"{leader} has lost the leadership"
        yield cluster


def running_kubo(folder: Path) -> Kubo:
    """Return an IPFS daemon that knows no other. It runs during a ``with`` block."""
    return Kubo(build_ipfs(), folder, address=ADDRESS)


@contextmanager
def pinning(
    member: Callable[[], Daemon], *, clients: int = 2, pause_s: float = _PAUSE_S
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
                with asked.http() as http:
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
