"""Watches the processes, and starts a daemon again that has ended by itself. Runs in the main thread."""

import time
from collections import Counter

from tests.system.content_chaos.harm import harm_to_kubo
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.machines import Machine, Machines


class Vitals:
    def __init__(self, machines: Machines, journal: Journal) -> None:
        self.crashes: list[str] = []
        """Describes each peer that ended by itself."""
        self.peak_bytes: Counter[str] = Counter()
        """The peak memory use of each machine's Kubo process."""
        self.ends_at_rot: list[float] = []
        """The times at which a Kubo with a rotten table ended."""
        self._other_ends: Counter[str] = Counter()
        self._machines = machines
        self._journal = journal

    def check(self) -> None:
        for machine in self._machines.living():
            machine.probe()
            if machine.is_peer_up and (code := machine.daemon.process.poll()) is not None:
                self.crashes.append(f"{machine} ended by itself with the exit code {code}")
                self._journal.write("crash", self.crashes[-1])
                machine.daemon.start()
            if machine.is_kubo_up:
                self._check_kubo(machine)

    def harms(self) -> list[str]:
        return harm_to_kubo(self._other_ends, self.peak_bytes)

    def _check_kubo(self, machine: Machine) -> None:
        name = str(machine)
        self.peak_bytes[name] = max(self.peak_bytes[name], machine.kubo_peak_bytes())
        if (code := machine.kubo.process.poll()) is not None:
            self._journal.write("Kubo ended", f"{machine}, with the exit code {code}")
            if machine.rotten:
                self.ends_at_rot.append(time.monotonic())
            else:
                self._other_ends[name] += 1
            machine.start_kubo()
