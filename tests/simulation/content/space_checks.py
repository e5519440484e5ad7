"""Compares sizes, shares and moves with the disks and the pinset."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from itertools import pairwise, permutations
from typing import TYPE_CHECKING, Any

from pinstate.cid import parse_cid
from pinstate.pin import Pin
from tests.simulation.content.copies import has_copy, is_allocated
from tests.simulation.content.damage import blocks_of
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.pinset import describe, label_of
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.content.cluster import Cluster
    from tests.simulation.content.machine import Machine

SIZES = "sizes are true"
EVEN = "a rebalance evens out"
BACK_AND_FORTH = "no pin moves back and forth"
LIMIT = "no command exceeds a limit"
FULL = "a full disk stays known"
_TOLERANCE = 0.1


def size_of(pin: Pin) -> int:
    return sum(len(BLOCKS[pin.cid][cid]) for cid in blocks_of(pin))


def holders_of(cluster: Cluster, pin: Pin) -> list[Machine]:
    return [machine for machine in cluster.machines if is_allocated(machine, pin)]


async def usage_of(asked: Machine) -> Mapping[str, Any]:
    """Return the body of ``GET /raft/usage``, with the members by their names."""
    reply = await asked.request("GET /raft/usage")
    if not reply.is_success:
        violated("status is true", f"{asked} answers /raft/usage with {reply}")
    [usage] = reply.objects
    return usage | {"members": {member["name"]: member for member in usage["members"]}}


async def check_sizes(asked: Machine) -> None:
    """Raise ``Violation`` unless the usage that ``asked`` reports equals the disks.

    A pinned total lies between the whole copies of a holder and all pins of its Kubo. The two differ by
    damaged copies, leftovers and the operator's pins.
    """
    cluster, usage = asked.cluster, await usage_of(asked)
    pins = cluster.pinset.state
    for machine in (each for each in cluster.machines if each.can_verify):
        kubo, told = machine.kubo, usage["members"].get(str(machine), {})
        whole = [p for p in pins.list() if is_allocated(machine, p) and has_copy(machine, p)]
        least = sum(map(size_of, whole))
        most = sum(size_of(Pin(cid=c, max_depth=-kubo.is_recursive(c))) for c in kubo.pins)
        if not least <= (told.get("pinned_bytes") or 0) <= most:
            violated(SIZES, f"{asked} says {told}, but {machine} pins {least} to {most} bytes")
        if (told.get("used_bytes"), told.get("limit_bytes")) != (kubo.size_bytes, kubo.limit_bytes):
            truth = f"{machine} uses {kubo.size_bytes} of {kubo.limit_bytes} bytes"
            violated(SIZES, f"{asked} says {told}, but {truth}")
    for told in usage["largest"]:
        pin = pins.get(parse_cid(told["cid"]))
        is_whole = pin and all(has_copy(m, pin) for m in cluster.machines if pin.cid in m.kubo.pins)
        if is_whole and told["size_bytes"] != size_of(pin):
            violated(SIZES, f"{asked} says {told}, but {describe(pin)} has {size_of(pin)} bytes")


def check_even(cluster: Cluster, before: list[Pin], sizes_before: Mapping[Machine, int]) -> None:
    """Check that no move could help a member that is more than a tenth and one pin away from its share.

    A store tells no limit, so it has no share. Each arrived pin takes room with its whole size, because no
    member knows which blocks pins share. A pin keeps one holder that knows its size. A pin with fewer
    holders than its maximum cannot move, because its old holder would be no surplus.
    """
    members = [machine for machine in cluster.machines if not machine.has_store]
    pins, limits = list(cluster.pinset.state.list()), {m: m.kubo.limit_bytes for m in members}
    loads = {m: sum(size_of(pin) for pin in pins if is_allocated(m, pin)) for m in members}
    shares = {m: sum(loads.values()) * limits[m] / sum(limits.values()) for m in members}
    largest = max(map(size_of, pins), default=0)
    uneven = {
        m for m in members if abs(loads[m] - shares[m]) > max(_TOLERANCE * shares[m], largest)
    }
    for source, target in permutations(members, 2):
        is_downhill = loads[source] > shares[source] and loads[target] < shares[target]
        if not (is_downhill and uneven & {source, target}):
            continue
        held = {pin.cid for pin in before if is_allocated(target, pin)}
        arrived = sum(size_of(p) for p in pins if is_allocated(target, p) and p.cid not in held)
        room = limits[target] - max(target.kubo.size_bytes, sizes_before[target] + arrived)
        for pin in pins:
            holders, half = holders_of(cluster, pin), size_of(pin) / 2
            groups = Counter(m.group for m in holders if m is not source)
            may_move = source in holders and target not in holders and size_of(pin) <= room
            may_move &= len(holders) >= pin.replication_factor_max
            may_move &= any(m.can_verify for m in (*holders, target) if m is not source)
            helps = (loads[source] - half) * limits[target] > (loads[target] + half) * limits[
                source
            ]
            cluster.journal.check(
                not (may_move and helps and groups[target.group] <= groups[source.group]),
                EVEN,
                f"the loads are {loads} of {limits}, and {describe(pin)} could move to {target}",
            )


def check_spread(cluster: Cluster, before: list[Pin]) -> None:
    """Check that each of the pins ``before`` still has as many holders, in as many groups."""
    for old in before:
        new = cluster.pinset.state.get(old.cid)
        were, are = ([m.group for m in holders_of(cluster, pin)] for pin in (old, new))
        cluster.journal.check(
            len(are) >= len(were) and len(set(are)) >= len(set(were)),
            "groups stay covered",
            f"a rebalance has made {describe(new)} of {describe(old)}",
        )


def check_limits(cluster: Cluster, sizes_before: Mapping[Machine, int]) -> None:
    """Check that content has taken no member above its limit.

    The node with which a member lists a batch of pins does not count. It has 44 bytes for each pin, which is
    much only beside the tiny files of the simulation.
    """
    content = {cid for blocks in BLOCKS.values() for cid in blocks}
    for machine, before in sizes_before.items():
        kubo = machine.kubo
        size_bytes = sum(len(block) for cid, block in kubo.blocks.items() if cid in content)
        cluster.journal.check(
            size_bytes <= max(before, kubo.limit_bytes),
            LIMIT,
            f"{machine} has grown from {before} to {size_bytes} of {kubo.limit_bytes} bytes",
        )


def check_returns(
    cluster: Cluster, since: float, allowed: int, absent: Machine | None = None
) -> None:
    """Check that after ``since`` no member has lost and regained a pin more than ``allowed`` times.

    A user's request gives a pin a new name, and begins a new count. The member ``absent`` could take no pins
    for a while. It may take a pin back once more, if the pin has had no holder in its group.
    """
    for pin in cluster.pinset.state.list():
        versions = [
            v for v in cluster.pinset.versions(pin.cid, since) if v and label_of(v) == label_of(pin)
        ]
        for machine in cluster.machines:
            # A move puts the holders that are to stay first.
            stays = [
                machine.peer.multihash in (v.allocations or ())[: v.replication_factor_max]
                for v in versions
            ]
            arrivals = stays[0] + sum(new > old for old, new in pairwise(stays))
            group = {m.peer.multihash for m in cluster.machines if m.group == machine.group}
            restores_group = machine is absent and any(
                group.isdisjoint(v.allocations or ()) for v in versions
            )
            cluster.journal.check(
                arrivals <= 1 + allowed + restores_group,
                BACK_AND_FORTH,
                f"{machine} got {'; '.join(map(describe, versions))}",
            )
