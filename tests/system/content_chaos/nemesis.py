"""Kills daemons, loses machines, damages block files and takes space away. Runs in the main thread."""

import math
import random
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from pinstate.cid import cid_text
from tests.system.content_chaos.disks import (
    DAMAGES,
    UNREADABLE,
    damage,
    delete_if_unreadable,
    learn_links,
    leave_free,
)
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.last_copies import Placement, Store, below, is_expendable
from tests.system.content_chaos.machines import Failed, Machine, Machines
from tests.system.content_chaos.plan import Plan
from tests.system.content_chaos.sites import OFFICE, OFFSITE
from tests.system.content_chaos.space_rules import FLOOR_BYTES
from tests.system.content_chaos.uploads import Upload
from tests.system.content_chaos.vitals import Vitals
from tests.system.content_chaos.workload import Workload

_KILLS: Final = {
    "peer killed": (True, False),
    "Kubo killed": (False, True),
    "both killed": (True, True),
}
_LOSSES: Final = ("repository lost", "machine lost")
OUTAGE: Final = "group down"
DISK_FULL: Final = "disk full"
LOW_LIMIT: Final = "limit lowered"
_SHORTAGES: Final = (DISK_FULL, LOW_LIMIT)
SPACE_TAKEN: Final = "space taken"
FAULTS: Final = (*_KILLS, *_LOSSES, *DAMAGES, UNREADABLE, OUTAGE, *_SHORTAGES, SPACE_TAKEN)
_DECK: Final = (*_KILLS, *_KILLS, *_LOSSES, *DAMAGES * 5)
"""Each kind comes up once in a while, also in a short run."""
_HARD_DECK: Final = (*_DECK, OUTAGE, *[UNREADABLE] * 3, DISK_FULL, *_SHORTAGES)
_NO_FAULT: Final = "no fault"
_MANAGED_DECK: Final = (*_KILLS, *[SPACE_TAKEN] * 3, *[_NO_FAULT] * 9)
"""A restart retries all pins, so frequent kills would hide a member that is stuck."""
_HARD_MANAGED_DECK: Final = (*_DECK, UNREADABLE, *[SPACE_TAKEN] * 5)

_MAX_DOWN: Final = 2
"""Of five machines, so that a majority and three holders remain. Only an outage of a group takes more."""
_DOWN_S: Final = (0, 0, 2, 5, 25)
"""Shorter and longer than ``repair_after``."""
_OUTAGE_S: Final = ((OFFSITE, 5), (OFFSITE, 40), (OFFSITE, 40), (OFFICE, 15))
_UNREADABLE_S: Final = (10, 60)
"""The operator deletes an unreadable file after this time, which is shorter or longer than a scrub."""
_SHORTAGE_S: Final = (8, 40)
"""Shorter and longer than ``repair_after``."""
_FREE_BYTES: Final = (0, 0, 100_000)
"""A full disk may still take small blocks."""
_LEFT_FLOORS: Final = (0.3, 0.9, 1.1, 1.4)
"""What the other program leaves free, as a multiple of the floor."""
_BELIEVED_S: Final = 10.0
"""Members may believe the last answer of a lost machine for 5 s. This has a margin."""
_TRIES: Final = 5
_MAX_POSTPONED: Final = 2


class Nemesis:
    def __init__(
        self, machines: Machines, workload: Workload, journal: Journal, plan: Plan
    ) -> None:
        self.links = workload.links
        self.vitals = Vitals(machines, journal)
        self.short_until: dict[Machine, float] = {}
        """When each machine with a full disk or a lowered limit gets its space back."""
        self._machines = machines
        self._workload = workload
        self._journal = journal
        self._dice = random.Random(plan.seed)
        decks = (_MANAGED_DECK, _HARD_MANAGED_DECK) if plan.is_managed else (_DECK, _HARD_DECK)
        self._whole_deck = decks[plan.is_hard]
        self._deck: list[str] = []
        self._postponed: list[str] = []
        """Losses that would have destroyed a last copy. They are tried again at each turn."""
        self._returns_at: dict[Machine, float] = {}
        self._lost_at: dict[Machine, float] = {}
        self._damaged: list[Upload] = []
        self._unreadable_until: dict[tuple[Machine, bytes], float] = {}
        self._outages: list[tuple[str, int]] = []
        """The planned outage, as (group, duration in seconds). It begins when the other group is up."""

    def run(self, seconds: float) -> None:
        """Make faults, and then start all daemons again. A machine that is gone by then stays gone."""
        end, next_at = time.monotonic() + seconds, time.monotonic() + 5
        while (now := time.monotonic()) < end and not self._workload.is_over.wait(0.2):
            self.watch()
            self.end_due_faults()
            if now >= next_at and self._workload.turn.acquire(blocking=False):
                try:
                    self._take_turn()
                finally:
                    self._workload.turn.release()
                next_at = time.monotonic() + self._dice.uniform(1, 4)
        for machine in list(self._returns_at):
            if not machine.is_gone:
                self._bring_back(machine)
        self._unreadable_until = dict.fromkeys(self._unreadable_until, 0)
        self._returns_at = dict.fromkeys(self._returns_at, 0)
        self.short_until = dict.fromkeys(self.short_until, 0)

    def end_due_faults(self) -> None:
        """Restore machines and space, and delete unreadable files. After :meth:`run`, all are due."""
        now = time.monotonic()
        for machine, returns_at in list(self._returns_at.items()):
            if now >= returns_at:
                self._bring_back(machine)
        for (machine, block), until in list(self._unreadable_until.items()):
            if now >= until:
                delete_if_unreadable(machine.kubo.folder, block)
                del self._unreadable_until[machine, block]
                self._journal.write("read error ends", f"{cid_text(block)} on {machine}")
        for machine, until in list(self.short_until.items()):
            if now >= until:
                with suppress(Failed):
                    self.restore_space(machine)

    def unfinished_faults(self) -> list[str]:
        """End the faults that are due, and describe those that still have an effect."""
        self.end_due_faults()
        down = [f"{machine} is down" for machine in self._machines.all if not machine.is_up]
        return down + [f"{machine} lacks space" for machine in self.short_until]

    def restore_space(self, machine: Machine) -> None:
        """Give ``machine`` the limit and the disk of its site, or raise ``Failed``."""
        machine.restore_space()
        self.short_until.pop(machine, None)
        self._journal.write("space restored", str(machine))

    def make_last_faults(self) -> None:
        """Lose a machine unless one is gone, and damage blocks. Call this when the clients have ended.

        Moves and drains verify copies, too. Only the scrub and the automatic repair cure these faults.
        """
        for kind in ("machine lost", *DAMAGES * 2):
            self._destroy(kind)

    def watch(self) -> None:
        """Learn the blocks of new uploads, and start each daemon again that has ended by itself."""
        repositories = [machine.kubo.folder for machine in self._machines.living()]
        for upload in list(self._workload.acknowledged):
            if upload.root not in self.links:
                learn_links(self.links, upload.root, repositories)
        self.vitals.check()

    def _take_turn(self) -> None:
        if self._outages and self._stop_group(*self._outages[0]):
            self._outages.clear()
            return
        if self._postponed and self._destroy(self._postponed[0]):
            del self._postponed[0]
            return
        self._deck = self._deck or self._dice.sample(self._whole_deck, len(self._whole_deck))
        kind = self._deck.pop()
        if kind in _KILLS:
            self._kill(kind)
        elif kind in _SHORTAGES:
            with suppress(Failed):
                self._take_space(kind)
        elif kind == SPACE_TAKEN:
            self._run_other_program()
        elif kind == OUTAGE:
            self._outages = self._outages or [self._dice.choice(_OUTAGE_S)]
        elif kind != _NO_FAULT and not self._destroy(kind) and kind in _LOSSES:
            self._postponed = [*self._postponed, kind][:_MAX_POSTPONED]

    def _victims(self) -> list[Machine]:
        """Return the machines that may go down now, in a random order."""
        living = self._machines.living()
        if sum(not machine.is_up for machine in self._machines.all) >= _MAX_DOWN:
            living = [machine for machine in living if not machine.is_up]
        return self._dice.sample(living, len(living))

    def _kill(self, kind: str) -> None:
        if machine := next((each for each in self._victims() if each.is_up), None):
            peer, kubo = _KILLS[kind]
            machine.kill(peer=peer, kubo=kubo)
            down_s = self._dice.choice(_DOWN_S)
            self._returns_at[machine] = time.monotonic() + down_s
            self._journal.write(kind, f"{machine}, for {down_s} s")

    def _take_space(self, kind: str) -> None:
        """Fill a disk, or lower a limit to less than the repository. This destroys no block."""
        able = [m for m in self._machines.living() if kind == LOW_LIMIT or m.site.has_own_disk]
        if not able:
            return
        machine, short_s = self._dice.choice(able), self._dice.choice(_SHORTAGE_S)
        self.short_until[machine] = time.monotonic() + short_s  # A failed request may take effect.
        if kind == LOW_LIMIT:
            machine.set_limit(machine.space()[0] * 3 // 4 + 1)
        elif not leave_free(machine.kubo.folder, self._dice.choice(_FREE_BYTES)):
            return
        self._journal.write(kind, f"{machine}, for {short_s} s")

    def _run_other_program(self) -> None:
        """Take space on one disk, or on so many that an upload cannot get two copies."""
        dice = self._dice
        for machine in dice.sample(self._machines.living(), dice.choice((1, 1, 1, 4))):
            left_bytes = int(dice.choice(_LEFT_FLOORS) * FLOOR_BYTES)
            short_s = dice.choice(_SHORTAGE_S)
            machine.disk.take(left_bytes)
            self.short_until[machine] = time.monotonic() + short_s
            details = f"{machine}, down to {left_bytes / 1e6:.0f} MB, for {short_s} s"
            self._journal.write(SPACE_TAKEN, details)

    def _stop_group(self, group: str, down_s: int) -> bool:
        if not all(m.is_up for m in self._machines.all if m.site.group != group):
            return False
        for machine in self._machines.in_group(group):
            machine.kill(peer=True, kubo=True)
            self._returns_at[machine] = time.monotonic() + down_s
        self._journal.write(OUTAGE, f"{group}, for {down_s} s")
        return True

    def _bring_back(self, machine: Machine) -> None:
        if not machine.is_gone:
            if machine in self.short_until and machine.site.has_own_disk and not machine.is_kubo_up:
                self.restore_space(machine)  # Kubo cannot start on a full disk.
            machine.start()
            self._journal.write("started", str(machine))
        elif self._remove(machine):
            new = self._machines.replace(machine)
            self._journal.write("replaced", f"{machine} by {new}, {new.peer_id}")
        else:
            self._returns_at[machine] = time.monotonic() + 3
            return
        del self._returns_at[machine]

    def _remove(self, machine: Machine) -> bool:
        try:
            self._dice.choice(self._machines.serving()).ask(f"DELETE /peers/{machine.peer_id}")
        except Failed as error:
            self._journal.write("removal failed", f"{machine}: {error}")
            return str(error).startswith("404")  # An earlier request has removed it.
        return True

    def _destroy(self, kind: str) -> bool:
        """Make a fault that destroys blocks, unless each victim has a last copy."""
        is_done = False
        if self._is_time_for(kind) and self._workload.collecting.acquire(timeout=3):
            try:
                with suppress(Failed):  # Without a leader, nothing is known about moves.
                    fault = self._lose if kind in _LOSSES else self._damage
                    is_done = fault(kind, *self._look())
            finally:
                self._workload.collecting.release()
        if not is_done:
            self._journal.write("spared", kind)
        return is_done

    def _is_time_for(self, kind: str) -> bool:
        if kind == "machine lost" and any(machine.is_gone for machine in self._machines.all):
            return False
        # An upload that is not acknowledged yet has two copies, so it survives only one loss.
        began = min(list(self._workload.uploading_since.values()), default=math.inf)
        if kind in _LOSSES and any(began < lost_at for lost_at in self._lost_at.values()):
            return False
        return bool(self._workload.acknowledged)

    def _look(self) -> tuple[list[Upload], Mapping[str, Store], Callable[..., bool]]:
        """Return the uploads, the stores, and the judge of ``(upload, block, victim)``."""
        uploads = self._workload.acknowledged + self._workload.temporary
        pinset = self._machines.pinset()
        stores = {}
        for machine in self._machines.all:
            stores[machine.peer_id] = (
                Store((), lambda _: False) if machine.is_gone else machine.store()
            )
            if time.monotonic() < self._lost_at.get(machine, -math.inf) + _BELIEVED_S:
                stores[machine.peer_id] = replace(stores[machine.peer_id], pinned=None)
        repositories = [machine.kubo.folder for machine in self._machines.living()]

        def allows(upload: Upload, block: bytes, victim: Machine) -> bool:
            learn_links(self.links, upload.root, repositories)
            placement = pinset.get(upload.root, Placement(upload.factor))
            judge = partial(is_expendable, stores=stores, links=self.links)
            return judge(block, victim.peer_id, root=upload.root, placement=placement)

        return uploads, stores, allows

    def _lose(
        self,
        kind: str,
        uploads: list[Upload],
        stores: Mapping[str, Store],
        allows: Callable[..., bool],
    ) -> bool:
        for machine in self._victims():
            if machine.kubo.has_pebble and stores[machine.peer_id].pinned is None:
                continue  # Its blocks are unknown.
            if all(allows(upload, upload.root, machine) for upload in uploads):
                machine.is_gone = kind == "machine lost"
                machine.kill(peer=machine.is_gone or self._dice.random() < 0.5, kubo=True)
                machine.wipe()
                down_s = self._dice.choice((5, 30, 50) if machine.is_gone else _DOWN_S)
                self._lost_at[machine] = time.monotonic()
                self._returns_at[machine] = time.monotonic() + down_s
                self._journal.write(kind, f"{machine}, for {down_s} s")
                return True
        return False

    def _damage(
        self,
        kind: str,
        uploads: list[Upload],
        stores: Mapping[str, Store],
        allows: Callable[..., bool],
    ) -> bool:
        """Damage a holder's block, or one that awaits a garbage collection on another machine."""
        dice = self._dice
        for _ in range(_TRIES):
            # Often hit a pin again, so that its copies have different damage.
            is_again = self._damaged and dice.random() < 0.3
            upload = (
                dice.choice(self._damaged[-3:]) if is_again else self._workload.choose_upload(dice)
            )
            if upload not in uploads:
                continue  # It is newer than ``stores``.
            blocks = sorted(below(upload.root, self.links))
            nodes = [block for block in blocks if self.links.get(block)]
            block = dice.choice(nodes if nodes and dice.random() < 0.3 else blocks)
            having = [m for m in self._machines.living() if stores[m.peer_id].is_good(block)]
            machine = dice.choice(having) if having else None
            if machine and allows(upload, block, machine):
                if not damage(machine.kubo.folder, block, kind, dice):
                    continue
                self._damaged.append(upload)
                if kind == UNREADABLE:
                    until = time.monotonic() + dice.choice(_UNREADABLE_S)
                    self._unreadable_until[machine, block] = until
                if dice.random() < 0.3:  # A move must not rely on the damaged copy.
                    self._workload.wanted_moves.append((upload, machine))
                self._journal.write(
                    kind, f"{cid_text(block)} of {cid_text(upload.root)} on {machine}"
                )
                return True
        return False
