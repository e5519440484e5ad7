"""A cluster in which each peer has a real Kubo, or a stand-in for it."""

import json
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from benchmarks.daemon_cluster import CLUSTERS, DaemonCluster
from benchmarks.fake_ipfs import fake_ipfs
from benchmarks.holders import Holder
from benchmarks.http_calls import call, port_of
from benchmarks.kubos import fill_repository, running_kubos
from benchmarks.plan import CACHE, LeftOut, scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.results import OURS
from node.config.sections.content import MANAGED
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.processes.slow_disk import slow_disk

CALLS: Final = "calls to Kubo"
RAFT_NODE: Final = str(Path(sys.executable).with_name("raft-node"))
"""The command as users start it."""


@dataclass(frozen=True, slots=True)
class ContentCluster:
    """The running peers and their Kubos. All lists have the same order, with the leader first."""

    daemons: DaemonCluster
    peers: Sequence[Daemon]
    holders: Sequence[Holder]
    kubos: Sequence[Kubo]
    """Is empty if the peers have stand-ins, or manage their Kubos."""
    has_stand_ins: bool

    def calls_to_kubo(self) -> int:
        """Return how many calls the peers have made so far."""
        return sum(holder.calls_of_others() for holder in self.holders)

    def wait_for_metrics(self) -> None:
        """Wait until the leader can allocate pins to all members."""
        for metric in ("ping", "freespace", "tag:group"):
            self.daemons.wait_until(self.peers[0], partial(_has_metrics, metric, len(self.peers)))


@contextmanager
def content_cluster(
    name: str,
    members: int = 3,
    *,
    are_apart: bool = False,
    has_default_intervals: bool = False,
    repins: bool = False,
    held_pins: int = 0,
    pin_timeout_s: float = 120,
    has_stand_ins: bool = False,
    are_managed: bool = False,
    kubos_sync: bool = False,
    slow_sync_s: float = 0,
    address: str = "127.0.0.1",
) -> Iterator[ContentCluster]:
    """Yield a cluster of the contender ``name`` when it is ready for a load.

    Args:
        name: a key of ``CLUSTERS``.
        members: the number of voters.
        are_apart: whether the Kubos cannot reach each other.
        has_default_intervals: whether to keep the intervals of the metrics. With these, a Go
            cluster needs up to 30 s for its metrics, and is yielded without them.
        repins: whether the removal of a peer moves its pins.
        held_pins: the number of pins that the pinset and each Kubo have at the start.
        pin_timeout_s: the setting ``pin_timeout``.
        has_stand_ins: whether each Kubo is a stand-in that makes each pin at once.
        are_managed: whether each peer runs its own Kubo, as after ``init --ipfs managed``.
        kubos_sync: whether ordinary Kubos sync each block.
        slow_sync_s: if set, each member has a disk of its own, on which a sync takes this long.
        address: where peers and Kubos listen for each other. The APIs stay on loopback.

    """
    if sys.platform != "linux":
        raise LeftOut("measuring the daemons needs Linux")
    with ExitStack() as stack:
        folder = stack.enter_context(_folder_of_members(members, slow_sync_s))
        held = PreparedPinset.cached(held_pins, CACHE) if held_pins else None
        kubos: list[Kubo] = []
        if are_managed:
            path = f"{build_ipfs().parent}{os.pathsep}{os.environ['PATH']}"
            stack.enter_context(patch.dict(os.environ, PATH=path))
            ipfs = (MANAGED,) * members
        elif has_stand_ins:
            one_pin = PreparedPinset.cached(1, CACHE)
            stand_ins = (fake_ipfs(one_pin, n, daemons=members) for n in range(members))
            ipfs = tuple(map(stack.enter_context, stand_ins))
        else:
            kubos = stack.enter_context(
                running_kubos(
                    folder,
                    members,
                    are_apart=are_apart,
                    address=address,
                    holding=held,
                    sync_blocks=kubos_sync,
                )
            )
            ipfs = tuple(kubo.api_multiaddr for kubo in kubos)
        daemons = stack.enter_context(made_peers(folder, members, address=address, ipfs=ipfs))
        cluster = CLUSTERS[name](daemons)
        if held:
            held.store(daemons, is_go=name != OURS)
            cluster.pins = held_pins
        apis = [
            _managed_api(stack, daemon, held) if are_managed else port_of(api)
            for daemon, api in zip(daemons, ipfs, strict=True)
        ]
        for daemon in cluster.daemons:
            with daemon.settings() as service:
                service["ipfs_connector"]["ipfshttp"]["pin_timeout"] = f"{pin_timeout_s:g}s"
                service["cluster"] |= {"disable_repinning": False} if repins else {}
                if not has_default_intervals:
                    _shorten_intervals(service)
        cluster.start()
        leader = cluster.wait_for_leader()
        order = sorted(range(members), key=lambda number: cluster.daemons[number] is not leader)
        peers = [cluster.daemons[number] for number in order]
        holders = [Holder(apis[number]) for number in order]
        started = ContentCluster(
            cluster, peers, holders, [kubos[n] for n in order] if kubos else [], has_stand_ins
        )
        for daemon in daemons if held else ():
            cluster.wait_until(daemon, partial(_holds, held_pins))
        if name == OURS or not has_default_intervals:
            started.wait_for_metrics()
        for holder in holders if are_managed else ():
            cluster.wait_until(leader, lambda _, kubo=holder: kubo.connections() == members - 1)
        yield started


@contextmanager
def _folder_of_members(members: int, slow_sync_s: float) -> Iterator[Path]:
    """Yield a folder for ``made_peers`` and ``running_kubos``. With slow disks, it has links to them."""
    with scratch_folder() as folder, ExitStack() as disks:
        for number in range(members) if slow_sync_s else ():
            disk = disks.enter_context(slow_disk(folder / f"disk-{number}", slow_sync_s))
            for name in (f"node-{number + 1}", f"kubo-{number}"):
                (disk / name).mkdir(mode=0o700)
                (folder / name).symlink_to(disk / name)
        yield folder


def _shorten_intervals(service: dict[str, Any]) -> None:
    service["cluster"]["monitor_ping_interval"] = "3s"
    service["cluster"]["pubsub"]["heartbeat_interval"] = "1s"
    for informer in ("disk", "tags"):
        service["informer"][informer]["metric_ttl"] = "8s"


def _managed_api(stack: ExitStack, daemon: Daemon, held: PreparedPinset | None) -> Path:
    """Prepare the Kubo of ``daemon``, and return the socket of its API."""
    if held:
        fill_repository(daemon.folder / "kubo" / "repo", held)
    # The Kubo of a killed peer would still write while its folder is removed.
    stack.callback(lambda: daemon.process and daemon.stop())
    return daemon.folder / "kubo" / "api.sock"


def _holds(count: int, daemon: Daemon) -> bool:
    return call(port_of(daemon.url), "GET /pins?local=true").count(b'"status":"pinned"') == count


def _has_metrics(name: str, count: int, daemon: Daemon) -> bool:
    return len(json.loads(call(port_of(daemon.url), f"GET /monitor/metrics/{name}")) or ()) == count
