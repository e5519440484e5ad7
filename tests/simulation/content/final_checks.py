"""Compares what the members report with what is on the Kubo daemons, after the faults have ended."""

from collections import Counter
from collections.abc import Awaitable, Callable

import trio

from node.content.placement.replaced_pins import successor_of
from pinstate.cid import cid_text
from pinstate.pin import Pin
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.copies import has_copy, is_allocated, stores
from tests.simulation.content.damage import blocks_of, can_drop, exists, is_spoiled
from tests.simulation.content.machine import Machine
from tests.simulation.content.pinset import describe
from tests.simulation.content.space_checks import check_sizes
from tests.simulation.content.verdict import check_verdict
from tests.simulation.core.violation import Violation, violated
from tests.support.kubo.blockstore import BAD_SECTOR
from tests.support.node.fake_floodsub import wall_clock

_ERRORS = frozenset({"pin_error", "cluster_error", "unexpectedly_unpinned"})
_CHECK_EVERY_S = 20


async def await_check(
    cluster: Cluster, check: Callable[[], Awaitable[None]], *, every_s: float = _CHECK_EVERY_S
) -> None:
    """Repeat ``check`` until it passes. After ``recovery_s``, its violation ends the run."""
    deadline = trio.current_time() + cluster.profile.recovery_s
    while True:
        await trio.sleep(every_s)
        try:
            return await check()
        except Violation as violation:
            cluster.journal.note("run", "waits", violation)
            if trio.current_time() > deadline:
                cluster.journal.fail(violation.checker, violation.message)


async def check_placed(cluster: Cluster) -> None:
    """Raise ``Violation`` unless all healing, fetching and moving has ended."""
    for machine in cluster.machines:
        if not (machine.backend and machine.backend.consensus.raft.is_in_sync):
            violated("progress", f"{machine} is not in sync")
    await check_healed(cluster, cluster.machines)
    _check_pinset(cluster)
    _check_groups(cluster)
    await check_repaired(cluster, cluster.machines)


async def check_all(cluster: Cluster) -> None:
    """Raise ``Violation`` unless the cluster has finished its work, and reports the truth."""
    await check_placed(cluster)
    for machine in cluster.python_machines:
        await _check_kubo(cluster, machine)
    for machine in cluster.python_machines:
        await check_verdict(machine)
        await check_status(cluster, machine)
        _check_counts(cluster, machine)
        _check_digests(cluster, machine)
        _check_tasks(machine)
    await check_sizes(cluster.python_machines[0])


def groups_of(cluster: Cluster, pin: Pin) -> set[str]:
    return {m.group for m in cluster.machines if is_allocated(m, pin) and has_copy(m, pin)}


def _check_groups(cluster: Cluster) -> None:
    for cid, before in cluster.groups_before_outage.items():
        if (pin := cluster.pinset.state.get(cid)) and len(groups_of(cluster, pin)) < len(before):
            violated("groups stay covered", f"{describe(pin)} had copies in {sorted(before)}")


def _check_tasks(machine: Machine) -> None:
    for task in machine.backend.overview.member_tasks():
        if task.is_failing and (task.name != "altered-blocks" or can_drop(machine)):
            violated("no false alarm", f"{task.name} keeps failing on {machine}: {task.last_error}")


def _check_digests(cluster: Cluster, asked: Machine) -> None:
    others = {str(machine.peer) for machine in cluster.python_machines if machine is not asked}
    compared = asked.backend.overview.pinsets().keys()
    if cluster.profile.has_database and not others <= compared:
        violated("progress", f"{asked} has not compared its pinset with {others - compared}")


def _can_store(cluster: Cluster, machine: Machine, pin: Pin) -> bool:
    """Tell whether a holder can get a pin that exists. A store needs the links of a direct pin, too."""
    lacks_links = machine.has_store and not exists(Pin.of(pin.cid), cluster.machines)
    return not (lacks_links or is_spoiled(machine, pin))


def _check_pinset(cluster: Cluster) -> None:
    for pin in cluster.pinset.state.list():
        if pin.expire_at and pin.expire_at < wall_clock():
            violated("progress", f"{describe(pin)} was not removed")
        new = cluster.pinset.state.get(successor_of(pin) or b"")
        if (
            new
            and not successor_of(new)
            and _copies(cluster, new) >= max(1, new.replication_factor_min)
        ):
            violated("no pin stays behind", f"{describe(pin)} was replaced")
        if exists(pin, cluster.machines):
            holders = [machine for machine in cluster.machines if is_allocated(machine, pin)]
            able = [machine for machine in holders if _can_store(cluster, machine, pin)]
            if not all(stores(machine, pin) for machine in able):
                violated("progress", f"a holder does not fetch {describe(pin)}")
            is_long = not pin.is_everywhere and len(holders) > pin.replication_factor_max
            if is_long and able == holders:
                violated("progress", f"the move of {describe(pin)} does not end")


async def check_healed(cluster: Cluster, sources: list[Machine]) -> None:
    """Raise ``Violation`` if a holder has not healed a copy whose blocks are on ``sources``."""
    for pin in cluster.pinset.state.list():
        for machine in cluster.machines:
            is_damaged = stores(machine, pin) and not has_copy(machine, pin)
            if (
                is_damaged
                and is_allocated(machine, pin)
                and exists(pin, sources)
                and not is_spoiled(machine, pin)
            ):
                violated("copies heal", f"{machine} has a damaged copy of {describe(pin)}")


async def check_arrived(cluster: Cluster, sources: list[Machine]) -> None:
    """Raise ``Violation`` if a holder with a Kubo lacks a pin of which one of ``sources`` has a copy."""
    for pin in cluster.pinset.state.list():
        for machine in cluster.machines if any(has_copy(m, pin) for m in sources) else ():
            is_able = not (machine.has_store or is_spoiled(machine, pin))
            if is_able and is_allocated(machine, pin) and not stores(machine, pin):
                violated("moved content arrives", f"{machine} does not get {describe(pin)}")


async def check_repaired(cluster: Cluster, running: list[Machine]) -> None:
    """Raise ``Violation`` if a pin with a copy has too few, although ``running`` could hold enough."""
    for pin in cluster.pinset.state.list() if cluster.profile.repair_after_s else ():
        copies = [m for m in running if is_allocated(m, pin) and has_copy(m, pin)]
        able = [m for m in running if m in copies or not is_spoiled(m, pin)]
        failing = [m for m in running if _keeps_its_place(cluster, m, pin)]
        if len(copies) + len(failing) >= pin.replication_factor_max:
            continue
        if 0 < len(copies) < pin.replication_factor_min <= len(able) and exists(pin, running):
            violated("pins get their copies", f"{describe(pin)} has copies only on {copies}")


def _keeps_its_place(cluster: Cluster, machine: Machine, pin: Pin) -> bool:
    """Tell whether a holder cannot pin, but reports no damage. The automatic repair leaves such a holder."""
    has_io_error = any(machine.kubo.blocks.get(cid) == BAD_SECTOR for cid in blocks_of(pin))
    reports_damage = machine.can_verify or (machine.is_go and has_io_error)
    is_stuck = not (stores(machine, pin) or _can_store(cluster, machine, pin))
    return is_allocated(machine, pin) and is_stuck and not reports_damage


async def _check_kubo(cluster: Cluster, machine: Machine) -> None:
    owned_pins = machine.backend.owned_pins
    leftovers = [cid async for batch in owned_pins.leftovers() for cid, _ in batch]
    if owned_pins.leftover_count != len(leftovers):
        violated(
            "status is true",
            f"{machine} counts {owned_pins.leftover_count} of {len(leftovers)} leftovers",
        )
    for cid in leftovers:
        if (
            not machine.may_have_leftovers
            or cid in cluster.pinset.state
            or cid not in machine.kubo.pins
        ):
            violated("status is true", f"{cid_text(cid)} is no leftover on {machine}")
    for cid in machine.kubo.pins:
        if cid in leftovers or (machine, cid) in cluster.copies.operator_pins:
            continue
        pin = cluster.pinset.state.get(cid)
        if pin and not pin.max_depth and machine.kubo.is_recursive(cid):
            continue  # The direct pins of the holders do not replace a recursive one.
        if not pin or not (
            is_allocated(machine, pin) or _copies(cluster, pin) < pin.replication_factor_min
        ):
            violated(
                "no pin stays behind", f"{machine} has {describe(pin) if pin else cid_text(cid)}"
            )


def _copies(cluster: Cluster, pin: Pin) -> int:
    return sum(
        is_allocated(machine, pin) and has_copy(machine, pin) for machine in cluster.machines
    )


async def check_status(cluster: Cluster, asked: Machine) -> None:
    began_at = trio.current_time()

    def is_retrying(machine: Machine, pin: Pin) -> bool:
        """Tell whether a store repeats a failed call. The pin has no error during that call."""
        return machine.fetched_until.get(pin.cid, 0) >= began_at

    listed, failed = await _statuses(asked, "/pins"), await _statuses(asked, "/pins?filter=error")
    pins = {pin.cid_text: pin for pin in cluster.pinset.state.list()}
    members = {machine.peer.multihash for machine in cluster.machines}
    if listed.keys() != pins.keys():
        violated("status is true", f"{asked} lists {sorted(listed)} instead of {sorted(pins)}")
    singly = await _statuses(asked, *(f"/pins/{text}" for text in pins))
    for text, pin in pins.items():
        has_lost_holder = not members.issuperset(pin.allocations or ())
        holders = [machine for machine in cluster.machines if is_allocated(machine, pin)]
        lacks_holders = 0 < len(pin.allocations or ()) < pin.replication_factor_min
        is_failed = has_lost_holder or lacks_holders or _copies(cluster, pin) < max(1, len(holders))
        may_be_absent = any(is_retrying(machine, pin) for machine in cluster.machines)
        if (text in failed) != is_failed and not (is_failed and may_be_absent):
            violated(
                "status is true", f"{asked} lists the errors {failed.get(text)} for {describe(pin)}"
            )
        for statuses in (listed[text], singly[text]):
            for machine in cluster.machines:
                expected = {"pinned"} if has_copy(machine, pin) else _ERRORS
                if is_retrying(machine, pin):
                    expected |= {"pinning"}
                if not is_allocated(machine, pin):
                    expected = {"cluster_error" if lacks_holders and machine is asked else "remote"}
                if statuses.get(str(machine.peer)) not in expected:
                    violated(
                        "status is true",
                        f"{asked} is wrong about {describe(pin)} on {machine}: {statuses}",
                    )


def _check_counts(cluster: Cluster, asked: Machine) -> None:
    expected: Counter[str] = Counter()
    for pin in cluster.pinset.state.list():
        wanted = max(
            pin.replication_factor_min, min(len(pin.allocations or ()), pin.replication_factor_max)
        )
        copies = _copies(cluster, pin)
        is_complete = copies >= (len(cluster.machines) if pin.is_everywhere else wanted)
        expected["complete" if is_complete else "too_few" if copies else "none"] += 1
    counts = asked.backend.content.counter.counts
    names = ("complete", "too_few", "none", "unknown", "new")
    if not counts or any(getattr(counts, name) != expected[name] for name in names):
        violated("status is true", f"{asked} has {counts} instead of {dict(expected)}")


async def _statuses(machine: Machine, *paths: str) -> dict[str, dict[str, str]]:
    replies = {}

    async def ask(path: str) -> None:
        replies[path] = await machine.request(f"GET {path}")

    async with trio.open_nursery() as nursery:
        for path in paths:
            nursery.start_soon(ask, path)
    for path, reply in replies.items():
        if not reply.is_success:
            violated("status is true", f"{machine} answers {path} with {reply}")
    return {
        line["cid"]: {peer: info["status"] for peer, info in line["peer_map"].items()}
        for reply in replies.values()
        for line in reply.objects
    }
