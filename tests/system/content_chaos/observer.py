"""Collects the facts for the judges in ``harm``, and waits until they are satisfied."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from threading import Event
from typing import Any, Final

from pinstate.cid import cid_text
from tests.system.content_chaos import harm
from tests.system.content_chaos.disks import block_file
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.last_copies import below
from tests.system.content_chaos.machines import Failed, Machine, Machines
from tests.system.content_chaos.nemesis import Nemesis
from tests.system.content_chaos.plan import Plan
from tests.system.content_chaos.verdict import is_settled
from tests.system.content_chaos.workload import Workload

_LOOK_PAUSE_S: Final = 2.0
_HISTORY_PAUSE_S: Final = 1.0

Check = Callable[[], list[str] | None]
"""Returns what is wrong now. May raise ``Failed``."""


class Observer:
    def __init__(
        self, plan: Plan, machines: Machines, workload: Workload, nemesis: Nemesis, journal: Journal
    ) -> None:
        self._plan = plan
        self._machines = machines
        self._workload = workload
        self._nemesis = nemesis
        self._journal = journal

    def sleep(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(0.2)
            self._nemesis.watch()

    def wait(self, check: Check, within_s: float, *, for_s: float = 0) -> list[str]:
        """Wait until ``check`` has passed for ``for_s`` on end. Return what it finds after ``within_s``.

        Raises:
            Failed: the last check could not be made.

        """
        deadline, good_since = time.monotonic() + within_s, None
        while True:
            try:
                problems = check()
            except Failed as error:
                if time.monotonic() > deadline:
                    raise
                problems = [str(error)]
            now = time.monotonic()
            good_since = None if problems else good_since or now
            if good_since and now >= good_since + for_s:
                return []
            if problems:
                self._journal.write("waiting", f"{problems[0]} (1 of {len(problems)})")
                if now > deadline:
                    return problems
            self.sleep(_LOOK_PAUSE_S)

    def copies(self, *roots: bytes) -> harm.Copies:
        return harm.copies_on_disks(roots, self._machines.stores(), self._workload.links)

    def allocated_copies(self, *roots: bytes) -> harm.Copies:
        """Leave out the copies that their machines may be about to give up."""
        pinset = self._machines.pinset()
        return {
            r: pinset[r].holders(names) if r in pinset else ()
            for r, names in self.copies(*roots).items()
        }

    def pinning(self) -> harm.Copies:
        """Return the machines whose Kubo pins each acknowledged upload."""
        pins = {machine.peer_id: machine.pins() for machine in self._machines.living()}
        roots = [upload.root for upload in list(self._workload.acknowledged)]
        return {root: {name for name in pins if root in pins[name]} for root in roots}

    @contextmanager
    def histories(self) -> Iterator[tuple[list[harm.Copies], list[harm.Copies]]]:
        """Record the holders of the uploads during the block: by the pinset, and by Kubo's pins."""
        allocated, pinned, is_over = [], [], Event()

        def look() -> None:
            roots = {upload.root for upload in list(self._workload.acknowledged)}
            with suppress(Failed):
                pinset = self._machines.pinset()
                allocated.append({root: pinset[root].allocations for root in roots & pinset.keys()})
                pinned.append(self.pinning())

        def record() -> None:
            while not is_over.wait(_HISTORY_PAUSE_S):
                look()
            look()

        look()
        with ThreadPoolExecutor(1) as thread:
            recording = thread.submit(record)
            try:
                yield allocated, pinned
            finally:
                is_over.set()
        recording.result()

    def unsettled(self) -> list[str]:
        pinset, stores = self._machines.pinset(), self._machines.stores()
        return [
            f"{cid_text(upload.root)} lacks copies, or is being moved"
            for upload in self._workload.acknowledged
            if not is_settled(upload, pinset, stores, self._workload.links)
        ]

    def views(self) -> dict[Machine, dict[str, Any]]:
        """Return what each running peer says about the copies."""
        return {m: m.ask("GET /raft/overview")[0]["copies"] for m in self._machines.serving()}

    def false_claims(self) -> list[str]:
        pinset, groups = self._machines.pinset(), self._machines.groups()
        copies, views = self.copies(*pinset), self.views().values()
        return sorted(
            {c for view in views for c in harm.false_claims(view, pinset, copies, groups)}
        )

    def ipfs_states(self, machine: Machine) -> dict[str, str | None]:
        """Return what each running peer says about the Kubo of ``machine``."""
        return {
            str(asked): member["ipfs"]
            for asked in self._machines.serving()
            for member in asked.ask("GET /raft/overview")[0]["members"]
            if member["id"] == machine.peer_id
        }

    def false_usage(self) -> list[str]:
        """Compare ``usage`` with each Kubo's numbers, and with the block files of its pins."""
        usage = self._machines.serving()[0].ask("GET /raft/usage")[0]
        told, problems = {member["id"]: member for member in usage["members"]}, []
        for machine in self._machines.living():
            facts = dict(zip(("used_bytes", "limit_bytes"), machine.space(), strict=True))
            if not machine.kubo.has_pebble:
                blocks = (b for root in machine.pins() for b in below(root, self._workload.links))
                files = (block_file(machine.kubo.folder, block) for block in blocks)
                facts["pinned_bytes"] = sum(file.stat().st_size for file in files if file.exists())
            problems += harm.false_usage(str(machine), told.get(machine.peer_id, {}), facts)
        return problems

    def unrest(self) -> list[str]:
        """Measure the work of each Kubo. Nothing here calls Kubo meanwhile."""
        plan, loads, began = self._plan, self._loads(), time.monotonic()
        before = {machine: (machine.kubo.process, machine.work()) for machine in loads}
        self.sleep(plan.rest_s)
        problems = []
        for machine, (process, earlier) in before.items():
            if machine.kubo.process is not process:
                problems.append(f"the Kubo of {machine} ended")
                continue
            done, seconds = machine.work().since(earlier), time.monotonic() - began
            allowed = harm.budget(
                loads[machine],
                seconds,
                scrub_interval_s=plan.scrub_interval_s,
                retry_interval_s=plan.retry_interval_s,
                pin_timeout_s=plan.pin_timeout_s,
            )
            self._journal.note(f"{machine} at rest for {seconds:.0f} s: {done}, of {allowed}")
            problems += harm.unrest(str(machine), done, allowed)
        return problems

    def _loads(self) -> dict[Machine, harm.Load]:
        pinset, pins = self._machines.pinset(), self._workload.hard_pins
        sizes = {u.root: u.size_bytes for u in self._workload.acknowledged} | pins.sizes_bytes
        all_failing = sum(len(p.allocations) for root, p in pinset.items() if root in pins.hopeless)
        walks = {r: harm.Work(len(below(r, pins.links)), sizes.get(r, 0)) for r in pinset}
        loads = {}
        for machine in self._machines.living():
            held = [root for root, pin in pinset.items() if pin.holders([machine.peer_id])]
            stored = [walks[root] for root in held if root not in pins.hopeless]
            failing = [walks[root] for root in held if root in pins.hopeless]
            loads[machine] = harm.Load(stored, failing, all_failing - len(failing))
        return loads
