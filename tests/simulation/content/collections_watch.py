"""Checks each garbage collection that a member runs because of ``gc_watermark``."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING

import trio

from pinstate.cid import cid_text
from tests.simulation.content.copies import is_allocated
from tests.simulation.content.damage import blocks_of
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.pinset import describe, label_of
from tests.simulation.content.seams import UNATTENDED_SINCE
from tests.support.kubo.model import KuboPin

if TYPE_CHECKING:
    from tests.simulation.content.cluster import Cluster
    from tests.simulation.content.machine import Machine, Process

WAITS = "a collection waits for moved copies"
RETURNS = "space returns"
RESTS = "the cluster comes to rest"
GRACE_S = 60
"""The least time between giving up a moved copy and a collection."""
START_S = 90
"""A collection that is due begins within this time."""


class CollectionsWatch:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._journal = cluster.journal
        self.unpinned_at: dict[Machine, dict[bytes, float]] = defaultdict(dict)
        self._gave_up_at: dict[Machine, float] = defaultdict(lambda: -math.inf)
        self._refusals: dict[Machine, int] = {}
        self._latest: dict[Process, float] = {}
        """When the latest complete collection of each process began."""
        for machine in cluster.machines:
            kubo = machine.kubo
            kubo.on_change = partial(self._on_change, machine, kubo.on_change)
            kubo.on_removal = partial(self._on_removal, machine, kubo.on_removal)

    def _on_change(self, machine: Machine, proceed, cid: bytes, old: KuboPin | None) -> None:
        if cid not in machine.kubo.pins:
            self.unpinned_at[machine][cid] = trio.current_time()
            *earlier, pin = self._cluster.pinset.versions(cid, machine.pinned_at[cid])
            is_moved = pin and all(earlier) and any(is_allocated(machine, v) for v in earlier)
            if is_moved and not is_allocated(machine, pin):
                self._gave_up_at[machine] = trio.current_time()
        proceed(cid, old)

    def _on_removal(
        self, machine: Machine, proceed, command: str, blocks: Mapping[bytes, bytes]
    ) -> None:
        proceed(command, blocks)
        if command != "repo/gc" or (since := UNATTENDED_SINCE.get()) is None:
            return
        self._journal.events["frees space by itself"] += bool(blocks)
        waited_s = trio.current_time() - self._gave_up_at[machine]
        self._journal.check(
            waited_s >= GRACE_S, WAITS, f"{machine} gave up a copy {waited_s:.1f} s ago"
        )
        self._check_uploads(machine, blocks, since)
        self._check_reason(machine, since)

    def _check_uploads(self, machine: Machine, blocks: Mapping[bytes, bytes], since: float) -> None:
        """Check that no acknowledged upload has lost the last copy of a block, unless a fault hit it."""
        cluster = self._cluster
        lost = {cid for cid in blocks if not any(m.kubo.has_intact(cid) for m in cluster.machines)}
        for cid, name in cluster.copies.promised.items():
            *_, pin = versions = cluster.pinset.versions(cid, since)
            is_harmed = any(block in BLOCKS[cid] for _, block in cluster.damage.harmed_at)
            if all(v and label_of(v) == name for v in versions) and not is_harmed:
                self._journal.check(
                    lost.isdisjoint(blocks_of(pin)),
                    "an upload has its copies",
                    f"{machine} removed {' '.join(map(cid_text, lost))} of {describe(pin)}",
                )

    def _check_reason(self, machine: Machine, since: float) -> None:
        """Check that a block was written or refused, or a pin removed, since the last collection of this process."""
        if not machine.process:
            return
        changes = [*self.unpinned_at[machine].values(), *machine.kubo.stored_at.values()]
        latest = self._latest.get(machine.process, -math.inf)
        refusals, self._refusals[machine] = self._refusals.get(machine, 0), machine.kubo.refusals
        self._journal.check(
            latest <= max([self._cluster.calm_since, *changes]) or refusals < machine.kubo.refusals,
            RESTS,
            f"{machine} collects again, although nothing has changed since {latest:.1f}",
        )
        self._latest[machine.process] = since
