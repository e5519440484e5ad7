"""Causes the faults that end by themselves, and collects garbage at any moment."""

import trio

from tests.simulation.content.cluster import Cluster
from tests.simulation.content.disk_faults import DiskFaults
from tests.simulation.content.machine import Machine
from tests.support.kubo.blockstore import DISK_BYTES


class Nemesis(DiskFaults):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._wrong_clock = cluster.rng.choice(cluster.machines)

    async def run(self, until: float) -> None:
        """Cause faults, and return when the last one has ended."""
        cluster, rng = self._cluster, self._rng
        async with trio.open_nursery() as nursery:
            while cluster.profile.faults and await cluster.pause(
                cluster.profile.fault_pause_s, until
            ):
                cluster.is_disturbed = True
                fault = getattr(self, rng.choice(cluster.profile.faults))
                lasts_s = min(rng.choice([1, 10, 30, 90]), until + 1 - trio.current_time())
                nursery.start_soon(fault, rng.choice(cluster.machines), lasts_s)

    async def collect_garbage(self, until: float) -> None:
        cluster = self._cluster
        while await cluster.pause(cluster.profile.garbage_pause_s, until):
            if cluster.is_resting:
                return
            machine = self._rng.choice(cluster.machines)
            if not machine.kubo.is_held_back and (removed := machine.kubo.collect_garbage()):
                self._note(machine, "collects garbage", f"of {len(removed)} blocks")

    async def crash(self, machine: Machine, lasts_s: float) -> None:
        machine.crash(lasts_s)

    async def crash_briefly(self, machine: Machine, _: float) -> None:
        if machine.process:
            machine.crash(self._rng.choice([1, 5]))

    async def crash_at_next_pin(self, machine: Machine, lasts_s: float) -> None:
        """Crash between a change on Kubo and its response."""
        machine.crashes_at_next_pin = True
        await trio.sleep(lasts_s)
        machine.crashes_at_next_pin = False

    async def restart(self, machine: Machine, lasts_s: float) -> None:
        if machine.process:
            self._note(machine, "stops")
            machine.down_until = trio.current_time() + lasts_s
            machine.process.stop()

    async def stop_group(self, machine: Machine, lasts_s: float) -> None:
        async with trio.open_nursery() as nursery:
            for each in self._cluster.machines:
                if each.group == machine.group:
                    each.crash(lasts_s)
                    nursery.start_soon(self.stop_kubo, each, lasts_s)

    async def partition(self, machine: Machine, lasts_s: float) -> None:
        others = [other for other in self._cluster.machines if other is not machine]
        others = self._rng.sample(others, self._rng.choice([1, len(others), len(others)]))
        self._note(machine, "is cut off", f"from {others}")
        self._cluster.network.partition([str(machine.peer)], [str(other.peer) for other in others])
        await trio.sleep(lasts_s)
        self._note("network", "heals")
        self._cluster.network.heal()

    async def partition_kubos(self, machine: Machine, lasts_s: float) -> None:
        machines = self._cluster.machines
        connected = self._rng.choice([[], [other for other in machines if other is not machine]])
        self._note("Kubos", "are cut off", f"except {connected}")
        self._cluster.connect_kubos(connected)
        await trio.sleep(lasts_s)
        self._note("Kubos", "are connected")
        self._cluster.connect_kubos(machines)

    async def fill_kubo(self, machine: Machine, lasts_s: float) -> None:
        """Fill the disk. ``repo/stat`` still shows free space."""
        self._note(machine, "has a full Kubo")
        machine.kubo.max_bytes = machine.kubo.size_bytes + self._rng.choice([0, 0, 100])
        await trio.sleep(lasts_s)
        self._note(machine, "has space on Kubo")
        machine.kubo.max_bytes = DISK_BYTES

    async def stop_kubo(self, machine: Machine, lasts_s: float) -> None:
        kubo = machine.kubo
        kubo.is_up, kubo.is_frozen = False, self._rng.random() < 0.3
        if not kubo.is_frozen:
            kubo.restart()
        self._note(machine, "has a dead Kubo", "that hangs" if kubo.is_frozen else "")
        await trio.sleep(lasts_s)
        self._note(machine, "has a running Kubo")
        kubo.is_up, kubo.is_frozen = True, False

    async def restart_kubo(self, machine: Machine, _: float) -> None:
        self._note(machine, "restarts Kubo at once")
        machine.kubo.restart()

    async def empty_kubo(self, machine: Machine, lasts_s: float) -> None:
        self._note(machine, "loses the repository of Kubo")
        self._cluster.copies.destroy(machine)
        await self.stop_kubo(machine, lasts_s)

    async def shift_clock(self, _: Machine, lasts_s: float) -> None:
        machine = self._wrong_clock
        machine.set_clock(self._rng.choice([-86_400, -100, 20, 100, 4000, 86_400]))
        self._note(machine, "has a wrong clock", f"by {machine.clock_offset_s} s")
        await trio.sleep(lasts_s)
        self._note(machine, "has the right time")
        machine.set_clock(0)
