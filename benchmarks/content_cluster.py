"""A cluster in which each peer has a real Kubo."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.daemon_cluster import CLUSTERS, DaemonCluster
from benchmarks.holders import Holder
from benchmarks.http_calls import call, port_of
from benchmarks.kubos import running_kubos
from benchmarks.plan import LeftOut, scratch_folder
from tests.system.daemons import Daemon, made_peers

CALLS: Final = "calls to Kubo"
RAFT_NODE: Final = str(Path(sys.executable).with_name("raft-node"))
"""The command as users start it."""


@dataclass(frozen=True, slots=True)
class ContentCluster:
    """The running peers and their Kubo daemons. Both lists have the same order, with the leader first."""

    daemons: DaemonCluster
    peers: Sequence[Daemon]
    holders: Sequence[Holder]

    def calls_to_kubo(self) -> int:
        """Return how many calls the peers have made so far."""
        return sum(holder.calls_of_others() for holder in self.holders)


@contextmanager
def content_cluster(
    name: str,
    members: int = 3,
    *,
    are_apart: bool = False,
    has_default_intervals: bool = False,
    repins: bool = False,
) -> Iterator[ContentCluster]:
    """Yield a cluster of the contender ``name`` when its leader can allocate pins to all members.

    Args:
        name: a key of ``CLUSTERS``.
        members: the number of voters.
        are_apart: whether the Kubo daemons cannot reach each other.
        has_default_intervals: whether to keep the intervals of the metrics. With these, a Go
            cluster needs up to 30 s until it can allocate a pin.
        repins: whether the removal of a peer moves its pins.

    """
    if sys.platform != "linux":
        raise LeftOut("measuring the daemons needs Linux")
    with ExitStack() as stack:
        folder = stack.enter_context(scratch_folder())
        kubos = stack.enter_context(running_kubos(folder, members, are_apart=are_apart))
        ipfs = tuple(kubo.api_multiaddr for kubo in kubos)
        cluster = CLUSTERS[name](stack.enter_context(made_peers(folder, members, ipfs=ipfs)))
        for daemon in cluster.daemons:
            with daemon.settings() as service:
                if repins:
                    service["cluster"]["disable_repinning"] = False
                if not has_default_intervals:
                    service["cluster"]["monitor_ping_interval"] = "3s"
                    service["cluster"]["pubsub"]["heartbeat_interval"] = "1s"
                    for informer in ("disk", "tags"):
                        service["informer"][informer]["metric_ttl"] = "8s"
        cluster.start()
        leader = cluster.wait_for_leader()
        for metric in ("ping", "freespace", "tag:group"):
            cluster.wait_until(leader, partial(_has_metrics, metric, members))
        order = sorted(range(members), key=lambda number: cluster.daemons[number] is not leader)
        peers = [cluster.daemons[number] for number in order]
        yield ContentCluster(cluster, peers, [Holder(port_of(ipfs[number])) for number in order])


def _has_metrics(name: str, count: int, daemon: Daemon) -> bool:
    return len(json.loads(call(port_of(daemon.url), f"GET /monitor/metrics/{name}")) or ()) == count
