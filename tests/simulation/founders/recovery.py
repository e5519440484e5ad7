"""Recovers some voters of a whole cluster, and then lets the other peers return with their folders."""

import trio

from tests.simulation.founders.machine import Machine, World, dns_name

CONFLICT = "the list of founders leads to different clusters"
_ROUND_S = 15
"""Each member asks the listed peers at least once in this time."""


def reports_conflict(machine: Machine) -> bool:
    return any(CONFLICT in line for line in machine.process.said)


async def recover_and_return(world: World) -> None:
    """Check that the recovery causes no alarm, and that the return does."""
    rng, journal = world.rng, world.journal
    listed = [each for each in world.machines if each.address in world.entries]
    survivors = rng.sample(listed, rng.randrange(1, len(listed)))
    lost = [each for each in world.machines if each not in survivors]
    await trio.sleep(5)  # The leader settles the ID of the cluster.
    for machine in lost:
        machine.crash()
    for machine in survivors:  # The later survivors still run with the earlier ID meanwhile.
        machine.crash()
        await trio.sleep(0.1)
        machine.recover(survivors)
        machine.start()
        await trio.sleep(rng.choice((1, _ROUND_S)))
        alarmed = list(filter(reports_conflict, world.running()))
        journal.check(not alarmed, "no false alarm", f"{alarmed} report two clusters")

    for machine in lost:
        machine.start()
    await trio.sleep(1)
    blank = world.add(dns_name(20))
    blank.start()
    await trio.sleep(2 * _ROUND_S)
    silent = [each for each in (*survivors, *lost) if not reports_conflict(each)]
    journal.check(not silent, "two clusters are reported", f"{silent} say nothing")
    is_waiting = CONFLICT in blank.consensus.status().obstacle and not blank.consensus.peers()
    journal.check(is_waiting, "a blank peer waits", blank.consensus.status().obstacle)
