"""Checks that no copy of a managed member counts while a power failure could tear it, or has torn it."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING

import trio

from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import cid_text
from pinstate.pin import Pin
from tests.simulation.content.journal import BLOCKS, Journal

if TYPE_CHECKING:
    from tests.simulation.content.machine import Machine

PINNED = "a pinned copy is durable"
VERIFIED = "a verified copy is durable"
UPLOADED = "an acknowledged upload is durable"
MOVED = "a moved copy is durable"
_LOOK_EVERY_S = 0.5
_LIST_EVERY = 4
"""A list of all statuses is costly, so only one of this many looks asks for it."""


class DurableCopies:
    """Judges by ``Blockstore.is_unsafe``, which is never true for a Kubo that syncs its blocks itself."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._shrunk_at: dict[tuple[Machine, bytes], float] = defaultdict(lambda: -math.inf)
        """When each file last lost an intact block by a silent fault, or by a removal."""
        self._silently_damaged: set[tuple[Machine, bytes]] = set()
        """The files that a silent fault has damaged, until they are durable or are pinned whole again.
        Their member cannot know that an unsynced write replaces one of their blocks."""

    def note_loss(self, machine: Machine, lost: Collection[bytes], *, is_fault: bool) -> None:
        """Take note that intact blocks go for another reason than a missing sync."""
        for root, blocks in BLOCKS.items() if machine.is_managed else ():
            if not blocks.keys().isdisjoint(lost):
                self._shrunk_at[machine, root] = trio.current_time()
                if is_fault:
                    self._silently_damaged.add((machine, root))

    def note_pin(self, machine: Machine, root: bytes) -> None:
        if machine.is_managed and all(map(machine.kubo.has_intact, BLOCKS.get(root, ()))):
            self._silently_damaged.discard((machine, root))

    def _unsafe(self, machine: Machine, root: bytes, *, is_recursive: bool) -> list[bytes]:
        """Return the unsynced and the lost blocks. A silently damaged node hides those below it."""
        kubo = machine.kubo
        if not (kubo.unsynced or kubo.lost):
            return []
        return list(filter(kubo.is_unsafe, kubo.dag(root) if is_recursive else [root]))

    def among(self, machines: Iterable[Machine], pin: Pin, since: float) -> list[Machine]:
        """Return the ``machines`` whose copies are durable, or may have been so after ``since``."""
        return [
            machine
            for machine in machines
            if self._shrunk_at[machine, pin.cid] > since
            or not self._unsafe(machine, pin.cid, is_recursive=bool(pin.max_depth))
        ]

    def check_status(self, machine: Machine, info: PinInfo) -> None:
        key = machine, info.cid
        if info.status != TrackerStatus.PINNED or info.cid not in machine.kubo.pins:
            return
        if unsafe := self._unsafe(machine, info.cid, is_recursive=bool(info.pin.max_depth)):
            self._journal.check(key in self._silently_damaged, PINNED, _text(*key, unsafe))
        else:
            self.note_pin(*key)

    def check_verification(
        self, machine: Machine, root: bytes, began_at: float, *, is_recursive: bool
    ) -> None:
        """Check a verification that has just found a copy whole."""
        if self._shrunk_at[machine, root] < began_at:
            if unsafe := self._unsafe(machine, root, is_recursive=is_recursive):
                self._journal.fail(VERIFIED, _text(machine, root, unsafe))
            elif is_recursive:
                self.note_pin(machine, root)

    async def watch(self, machine: Machine) -> None:
        """Ask for the statuses that must not be ``pinned``. ``seams.py`` checks each answer."""
        cluster, looks = machine.cluster, 0
        while trio.current_time() < cluster.calm_since:
            await trio.sleep(_LOOK_EVERY_S)
            for cid in list(machine.kubo.pins):
                if cid in cluster.pinset.state and self._unsafe(machine, cid, is_recursive=True):
                    looks += 1
                    self._journal.events["is asked about an unsafe copy"] += 1
                    path = f"/{cid_text(cid)}" if looks % _LIST_EVERY else ""
                    await machine.request(f"GET /pins{path}?local=true")


def _text(machine: Machine, root: bytes, unsafe: list[bytes]) -> str:
    states = (
        f"{cid_text(c)} is {'unsynced' if c in machine.kubo.unsynced else 'lost'}" for c in unsafe
    )
    return f"{machine} counts its copy of {cid_text(root)}, but {', '.join(states)}"
