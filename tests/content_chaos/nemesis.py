"""Kills daemons, loses machines and damages block files. Runs in the main thread."""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from pinstate.cid import cid_text
from tests.content_chaos.disks import DAMAGES, damage, learn_links
from tests.content_chaos.journal import Journal
from tests.content_chaos.last_copies import Placement, Store, below, is_expendable
from tests.content_chaos.machines import Failed, Machine, Machines
from tests.content_chaos.uploads import Upload
from tests.content_chaos.workload import Workload

_KILLS: Final = {
    "peer killed": (True, False),
    "Kubo killed": (False, True),
    "both killed": (True, True),
}
_LOSSES: Final = ("repository lost", "machine lost")
FAULTS: Final = (*_KILLS, *_LOSSES, *DAMAGES)
_DECK: Final = (*_KILLS, *_KILLS, *_LOSSES, *DAMAGES * 5)
"""Each kind comes up once in a while, also in a short run."""

_MAX_DOWN: Final = 2
"""Of five machines, so that a majority and three holders remain."""
_DOWN_S: Final = (0, 0, 2, 5, 25)
"""Shorter and longer than ``repair_after``."""
_BELIEVED_S: Final = 10.0
"""Members may believe the last answer of a lost machine for 5 s. This has a margin."""
_TRIES: Final = 5
_MAX_POSTPONED: Final = 2


class Nemesis:
    def __init__(self, machines: Machines, workload: Workload, journal: Journal, seed: int) -> None:
        self.links = workload.links
        self.crashes: list[str] = []
        """Describes each peer that ended by itself."""
        self._machines = machines
        self._workload = workload
        self._journal = journal
        self._dice = random.Random(seed)
        self._deck: list[str] = []
        self._postponed: list[str] = []
        """Losses that would have destroyed a last copy. They are tried again at each turn."""
        self._returns_at: dict[Machine, float] = {}
        self._lost_at: dict[Machine, float] = {}
        self._damaged: list[Upload] = []

    def run(self, seconds: float) -> None:
        """Make faults, and then start all daemons again. A machine that is gone by then stays gone."""
        end, next_at = time.monotonic() + seconds, time.monotonic() + 5
        while (now := time.monotonic()) < end and not self._workload.is_over.wait(0.2):
            self.watch()
            for machine, returns_at in list(self._returns_at.items()):
                if now >= returns_at:
                    self._bring_back(machine)
            if now >= next_at and self._workload.turn.acquire(blocking=False):
                try:
                    self._take_turn()
                finally:
                    self._workload.turn.release()
                next_at = time.monotonic() + self._dice.uniform(1, 4)
        for machine in list(self._returns_at):
            if not machine.is_gone:
                self._bring_back(machine)

    def make_last_faults(self) -> None:
        """Lose a machine unless one is gone, and damage blocks. Call this when the clients have ended.

        Moves and drains verify copies, too. Only the scrub and the automatic repair cure these faults.
        """
        for kind in ("machine lost", *DAMAGES * 2):
            self._destroy(kind)

    def watch(self) -> None:
        """Learn the blocks of new uploads, and start each peer again that has ended by itself."""
        repositories = [machine.kubo.folder for machine in self._machines.living()]
        for upload in list(self._workload.acknowledged):
            if upload.root not in self.links:
                learn_links(self.links, upload.root, repositories)
        for machine in self._machines.living():
            machine.probe()
            if machine.is_peer_up and (code := machine.daemon.process.poll()) is not None:
                self.crashes.append(f"{machine} ended by itself with the exit code {code}")
                self._journal.write("crash", self.crashes[-1])
                machine.daemon.start()

    def _take_turn(self) -> None:
        if self._postponed and self._destroy(self._postponed[0]):
            del self._postponed[0]
            return
        self._deck = self._deck or self._dice.sample(_DECK, len(_DECK))
        kind = self._deck.pop()
        if kind in _KILLS:
            self._kill(kind)
        elif not self._destroy(kind) and kind in _LOSSES:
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

    def _bring_back(self, machine: Machine) -> None:
        if not machine.is_gone:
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
        uploads, pinset = list(self._workload.acknowledged), self._machines.pinset()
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
        self, kind: str, uploads: list[Upload], _: object, allows: Callable[..., bool]
    ) -> bool:
        for machine in self._victims():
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
            upload = dice.choice(
                self._damaged[-3:] if self._damaged and dice.random() < 0.3 else uploads
            )
            blocks = sorted(below(upload.root, self.links))
            nodes = [block for block in blocks if self.links.get(block)]
            block = dice.choice(nodes if nodes and dice.random() < 0.3 else blocks)
            having = [m for m in self._machines.living() if stores[m.peer_id].is_good(block)]
            machine = dice.choice(having) if having else None
            if machine and allows(upload, block, machine):
                if not damage(machine.kubo.folder, block, kind, dice):
                    continue
                self._damaged.append(upload)
                if dice.random() < 0.3:  # A move must not rely on the damaged copy.
                    self._workload.wanted_moves.append((upload, machine))
                self._journal.write(
                    kind, f"{cid_text(block)} of {cid_text(upload.root)} on {machine}"
                )
                return True
        return False
