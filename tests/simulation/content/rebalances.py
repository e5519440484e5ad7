"""Sets the limits of the Kubos, and runs rebalances while requests and faults go on."""

import math
from collections.abc import Mapping
from typing import Any

import trio

from pinstate.pin import Pin
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import FILES
from tests.simulation.content.machine import Machine
from tests.simulation.content.space_checks import size_of
from tests.support.kubo.blockstore import DISK_BYTES

_PAUSE_S = 12
_FILE_BYTES = size_of(Pin.of(next(iter(FILES))))


def set_limits(cluster: Cluster, limits: Mapping[Machine, float]) -> None:
    for machine, limit_bytes in limits.items():
        machine.kubo.limit_bytes = math.ceil(limit_bytes)
    cluster.journal.note("operator", "sets limits", {m: m.kubo.limit_bytes for m in limits})


def lift_limits(cluster: Cluster) -> None:
    """Give each member room for all files, so that only a full disk keeps a copy away."""
    set_limits(cluster, dict.fromkeys(cluster.machines, DISK_BYTES))


async def rebalance(
    machine: Machine, *, leaves_after_s: float = math.inf
) -> Mapping[str, Any] | None:
    """Run one round, and return its last line. Return None if it failed or was interrupted."""
    reply = await machine.request("POST /raft/rebalance", leaves_after_s=leaves_after_s)
    if not (reply.is_success and (last := reply.objects[-1]).get("is_complete")):
        return None
    events = machine.cluster.journal.events
    events["rebalance moves"] += last["changed"]
    machine.cluster.journal.note("operator", "has rebalanced", {k: v for k, v in last.items() if v})
    return last


async def rebalance_at_random(cluster: Cluster, until: float) -> None:
    """Run rebalances that overlap or are interrupted. The limits are tight until the last one ends."""
    profile, rng = cluster.profile, cluster.rng
    share_bytes = _FILE_BYTES * min(profile.files, 12) / profile.size
    weights = zip(cluster.machines, profile.limits, strict=True)
    set_limits(cluster, {machine: weight * share_bytes for machine, weight in weights})

    async def run_one(leaves_after_s: float) -> None:
        await rebalance(cluster.any_python(), leaves_after_s=leaves_after_s)

    async with trio.open_nursery() as nursery:
        while await cluster.pause(_PAUSE_S, until):
            cluster.is_disturbed = cluster.has_had_procedure = True
            for _ in range(rng.choice([1, 1, 2])):
                nursery.start_soon(run_one, rng.choice([math.inf, rng.uniform(0, 3)]))
    lift_limits(cluster)
