"""Keeps one fault after all others, until the members have done what they can in spite of it."""

from collections.abc import Awaitable, Callable
from functools import partial

import trio

from tests.simulation.content import final_checks
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.copies import has_copy, is_allocated
from tests.simulation.content.damage import blocks_of
from tests.simulation.content.disk_faults import DiskFaults
from tests.simulation.content.final_checks import await_check
from tests.simulation.content.harm import check_ends
from tests.simulation.content.machine import Machine
from tests.simulation.content.verdict import check_verdict
from tests.simulation.core.violation import Violation

_LOOK_EVERY_S = 7
_FATAL_S = 50
"""How long a fatal block stays after its first read."""


async def _cut_off_kubos(cluster: Cluster) -> None:
    cluster.journal.note("Kubos", "stay cut off")
    cluster.connect_kubos([])
    await DiskFaults(cluster).damage_two_copies(cluster.any_python(), 0)
    sources = [machine for machine in cluster.machines if machine.can_verify]
    await await_check(cluster, partial(final_checks.check_healed, cluster, sources))
    await await_check(cluster, partial(final_checks.check_arrived, cluster, sources))
    cluster.connect_kubos(cluster.machines)


async def _stop_member(cluster: Cluster) -> None:
    if len(cluster.machines) > 2:
        await _stop_until_repaired(cluster, [cluster.rng.choice(cluster.machines)])


async def _stop_group(cluster: Cluster) -> None:
    """Stop the group ``b``, if the others keep a quorum. It returns with intact disks."""
    group = [machine for machine in cluster.machines if machine.group == "b"]
    if not 0 < len(group) < len(cluster.machines) / 2:
        return
    await await_check(cluster, partial(final_checks.check_placed, cluster))
    before = {pin.cid: final_checks.groups_of(cluster, pin) for pin in cluster.pinset.state.list()}
    await _stop_until_repaired(cluster, group)
    cluster.groups_before_outage = before


async def _stop_until_repaired(cluster: Cluster, dead: list[Machine]) -> None:
    for machine in dead:
        cluster.journal.note(machine, "stays dead")
        machine.switch_off()
    running = [machine for machine in cluster.machines if machine not in dead]
    await await_check(cluster, partial(final_checks.check_repaired, cluster, running))
    for machine in dead:
        machine.switch_on()


async def _keep_fatal_block(cluster: Cluster) -> None:
    """Let the scrub meet a block whose read ends Kubo. No user reads it."""
    await await_check(cluster, partial(final_checks.check_placed, cluster))
    blocks = [
        (machine, cid)
        for pin in cluster.pinset.state.list()
        for machine in cluster.machines
        if machine.can_verify and is_allocated(machine, pin) and has_copy(machine, pin)
        for cid in blocks_of(pin)
    ]
    if not blocks:
        return
    (machine, cid), began_at = cluster.rng.choice(blocks), trio.current_time()
    noticed_at = began_at + 2 * cluster.profile.scrub_interval_s
    with cluster.damage.fatal_block(machine, cid):
        while trio.current_time() < noticed_at + _FATAL_S:
            await trio.sleep(_LOOK_EVERY_S)
            check_ends(machine, cid, began_at)
            ends = [end.at for end in machine.kubo.ends if end.at > began_at]
            noticed_at = min([noticed_at, *ends])
            if len(ends) >= 2 and trio.current_time() > ends[1] + _LOOK_EVERY_S:
                try:
                    await check_verdict(cluster.any_python())
                except Violation as violation:
                    cluster.journal.fail(violation.checker, violation.message)


LAST_OUTAGES: dict[str, Callable[[Cluster], Awaitable[None]]] = {
    "kubos": _cut_off_kubos,
    "member": _stop_member,
    "group": _stop_group,
    "fatal block": _keep_fatal_block,
}
