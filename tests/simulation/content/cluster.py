"""The machines of one run, and what the checks know about them."""

import math
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random

import trio

from tests.simulation.content.copies import Copies
from tests.simulation.content.damage import Damage
from tests.simulation.content.journal import Journal
from tests.simulation.content.known_limits import KnownLimits
from tests.simulation.content.machine import Machine
from tests.simulation.content.network import Network
from tests.simulation.content.pinset import Pinset
from tests.simulation.content.profiles import Profile
from tests.simulation.content.settings import config_of
from tests.support.kubo.model import KuboPin


class Cluster:
    def __init__(self, rng: Random, journal: Journal, profile: Profile, folder: Path) -> None:
        self.rng = rng
        self.journal = journal
        self.profile = profile
        self.config = config_of(profile, folder)
        self.network = Network(profile.delay_s)
        self.machines = [Machine(self, number) for number in range(1, profile.size + 1)]
        self.is_disturbed = False
        """Whether any fault or procedure has begun."""
        self.has_had_procedure = False
        self.calm_since = math.inf
        """When the last fault ended."""
        self.on_collection: Callable[[], None] | None = None
        """Called when a member begins a collection because of ``gc_watermark``."""
        self.is_resting = False
        """Whether the calls to Kubo are measured, so that the checks must cause none."""
        self.groups_before_outage: dict[bytes, set[str]] = {}
        """The groups that had a copy of each pin before the last outage."""
        self.interfere: Callable[[bytes], None] | None = None
        """Starts a request about a CID, while users are active."""
        self.known_limits = KnownLimits(self)
        self.pinset = Pinset(journal, self.known_limits)
        self.damage = Damage(journal)
        self.copies = Copies(journal, self.pinset, self.damage, self.machines)
        self.connect_kubos(self.machines)
        for machine in self.machines:
            machine.kubo.on_change = partial(self._on_kubo_change, machine)
            machine.kubo.on_removal = partial(self.copies.on_removal, machine)

    def _on_kubo_change(self, machine: Machine, cid: bytes, old: KuboPin | None) -> None:
        self.copies.on_change(machine, cid, old)
        if machine.crashes_at_next_pin:
            machine.crashes_at_next_pin = False
            machine.crash(self.rng.choice([1, 20]))

    async def before_duty(self, cid: bytes) -> None:
        """Sometimes let a user write a pin after a duty has read it, and before the duty writes it."""
        if self.interfere and self.rng.random() < self.profile.interference:
            self.interfere(cid)
            await trio.sleep(self.rng.random() * 10 * self.profile.delay_s)

    @property
    def python_machines(self) -> list[Machine]:
        return [machine for machine in self.machines if not machine.is_go]

    def any_python(self) -> Machine:
        return self.rng.choice(self.python_machines)

    def connect_kubos(self, connected: list[Machine]) -> None:
        """Let the Kubo daemons of ``connected`` reach each other, and isolate the others."""
        for machine in self.machines:
            others = [other.kubo for other in connected if other is not machine]
            machine.kubo.peers = others if machine in connected else []

    async def pause(self, mean_s: float, until: float) -> bool:
        """Wait for a random time. Return False if the time ``until`` came first."""
        due_at = trio.current_time() + self.rng.expovariate(1 / mean_s)
        await trio.sleep_until(min(due_at, until))
        return due_at < until
