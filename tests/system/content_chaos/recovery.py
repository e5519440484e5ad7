"""The scripted parts of a managed run, and its verdict about space. No step repairs, retries or collects."""

import math
import random
import time
from collections import Counter
from functools import cache, partial
from itertools import chain
from typing import Final

from node.limits import UPLOAD_IN_DOUBT_S
from pinstate.cid import cid_text, parse_cid
from tests.system.content_chaos import space_rules
from tests.system.content_chaos.hard_pins import HardPins
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.last_copies import EVERYWHERE
from tests.system.content_chaos.machines import Machine
from tests.system.content_chaos.managed_machines import ManagedMachine, ManagedMachines
from tests.system.content_chaos.managed_workload import ManagedWorkload
from tests.system.content_chaos.nemesis import SPACE_TAKEN, Nemesis
from tests.system.content_chaos.observer import Check, Observer
from tests.system.content_chaos.plan import Plan
from tests.system.content_chaos.uploads import large_file
from tests.system.content_chaos.verdict import Verdict

_EMPTY_FOLDER: Final = parse_cid("QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn")
"""``ipfs init`` pins it."""
_FILE_MIB: Final = 3
"""From 2 MiB, a holder fetches an upload itself."""
_FILLING_FILES: Final = 16
_FILLING_MIB: Final = 7
"""Together, these files exceed the lowest limit and the smallest disk, but fit on two members."""
_FILLING_LIFE_S: Final = 30.0
_SHORTAGE_S: Final = 5.0
_UPLOAD_S: Final = 90.0
"""A member that has room must accept an upload within this time. Its metrics may be 30 s old."""


class Recovery:
    def __init__(
        self,
        plan: Plan,
        machines: ManagedMachines,
        workload: ManagedWorkload,
        nemesis: Nemesis,
        journal: Journal,
    ) -> None:
        self._plan = plan
        self._machines = machines
        self._workload = workload
        self._nemesis = nemesis
        self._journal = journal
        self._observer = Observer(plan, machines, workload, nemesis, journal)
        self._dice = random.Random(f"{plan.seed} recovery")
        self._errors: list[str] = []

    def add_unusual_pins(self) -> None:
        """Pin DAGs whose links state no sizes."""
        pins = HardPins(self._machines, self._plan.seed, self._plan.dags)
        self._need("unusual DAGs", pins.add_unusual)
        self._workload.links |= pins.links
        self._workload.acknowledged += pins.uploads
        self._need("unusual DAGs", self._observer.unsettled)

    def fill(self) -> None:
        """Fill the smaller members with temporary pins. Under faults, few large uploads succeed."""
        for _ in range(_FILLING_FILES):
            upload = partial(self._upload, self._machines.all[-1], _FILLING_MIB, _FILLING_LIFE_S)
            self._need("filling", upload, _UPLOAD_S)
        for machine in self._machines.all:
            samples, file_bytes = machine.disk.histories[-1], _FILLING_MIB * space_rules.MIB
            self._errors += space_rules.passed_limit(str(machine), samples, file_bytes)

    def make_room(self) -> None:
        """End all shortages. One member misses a pin in a last one, so the cluster has to recover."""
        self._need("the end of the faults", self._nemesis.unfinished_faults)
        self._need("drains", lambda: [] if self._workload.cancel_drains() else ["one is not over"])
        self._need("the last removals", self._workload.remove_temporary)
        self._need("refused uploads", self._pins_of_refused_uploads, _UPLOAD_S)
        self._need("interrupted uploads", self._stray_pins, UPLOAD_IN_DOUBT_S + _UPLOAD_S)
        smallest, *_, largest = self._machines.all
        self._need("the last shortage", partial(self._miss_upload, smallest, largest), _UPLOAD_S)
        self._nemesis.restore_space(smallest)

    def check_uploads(self) -> None:
        """Call this after the wait for all copies, because an upload could wake a member that is stuck."""
        for machine in self._machines.all:
            self._need("with room", partial(self._upload, machine), _UPLOAD_S)
        self._need("refused uploads", self._pins_of_refused_uploads, _UPLOAD_S)

    def add_to(self, verdict: Verdict) -> None:
        met: Counter[str] = Counter()
        for disk in self._machines.disks:
            name, samples = disk.folder.name, list(chain(*disk.histories))
            here = sum(map(space_rules.situations, disk.histories), Counter())
            met += here
            verdict.harms += space_rules.breaches(name, samples)
            most_bytes = max(sample.content_bytes for sample in samples)
            least_bytes = space_rules.least_left_bytes(samples)
            self._journal.note(
                f"{name} had up to {most_bytes / 1e6:.0f} MB of blocks, which left at least "
                f"{least_bytes / 1e6:.0f} MB; it met {dict(here)}"
            )
        self._journal.note(f"{len(self._workload.refused)} uploads were refused")
        verdict.errors += self._errors + space_rules.unmet(met)

    def _miss_upload(self, victim: ManagedMachine, asked: Machine) -> list[str]:
        """Upload while ``victim`` is below its floor. If it collects enough garbage, this must be repeated."""
        victim.disk.take(space_rules.FLOOR_BYTES // 3)
        self._journal.write(SPACE_TAKEN, str(victim))
        self._observer.sleep(_SHORTAGE_S)
        if problems := self._upload(asked):
            return problems
        self._observer.sleep(_SHORTAGE_S)
        has_copy = self._workload.acknowledged[-1].root in victim.pins()
        return [f"{victim} stores an upload although it was below its floor"] if has_copy else []

    def _upload(
        self, asked: Machine, mebibytes: int = _FILE_MIB, life_s: float = math.inf
    ) -> list[str]:
        file = large_file(self._dice, mebibytes, EVERYWHERE)
        is_done = self._workload.offer("scripted upload", file, asked, life_s)
        return [] if is_done else [f"{asked} accepts no upload"]

    def _pins_of_refused_uploads(self) -> list[str]:
        """Look in the pinset, and among the other pins of each Kubo."""
        self._workload.list_pins(self._machines.serving()[0])
        pinset = self._machines.pinset()
        return [
            f"the Kubo of {machine} pins the refused {name}"
            for machine in self._machines.living()
            for name in space_rules.refused_but_pinned(
                self._workload.refused,
                machine.pins() - pinset.keys(),
                cache(partial(machine.read, length=space_rules.HEAD_BYTES)),
            )
        ]

    def _stray_pins(self) -> list[str]:
        """A member keeps an interrupted upload while its commit may still arrive. That room is not free yet."""
        self._workload.remove_temporary()
        pinset = self._machines.pinset()
        return [
            f"the Kubo of {machine} pins {cid_text(root)}, which the pinset lacks"
            for machine in self._machines.living()
            for root in machine.pins() - pinset.keys() - {_EMPTY_FOLDER}
        ]

    def _need(self, step: str, check: Check, within_s: float = 0) -> None:
        began = time.monotonic()
        problems = self._observer.wait(check, within_s or self._plan.settle_s)
        self._journal.write("step ends", f"{step}, after {time.monotonic() - began:.0f} s")
        self._errors += [f"{step}: {problem}" for problem in problems]
