"""Checks that the automatic repair gives a pin no new holder before ``repair_after``, or without a copy."""

from __future__ import annotations

import math
from collections import defaultdict
from typing import TYPE_CHECKING

import trio

from pinstate.pin import Pin
from tests.simulation.content.copies import is_allocated, stores
from tests.simulation.content.pinset import describe

if TYPE_CHECKING:
    from tests.simulation.content.cluster import Cluster

_LOOK_EVERY_S = 0.5
_SLACK_S = 6
"""A member may count a silence from the last message before it."""
_CALM_S = 35
"""Members may take two outages for one if the time between them is shorter."""


class Patience:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._lacked_at: dict[bytes, float] = defaultdict(lambda: -math.inf)
        self._lacks_since: dict[bytes, float] = {}

    async def watch(self) -> None:
        """Note since when each pin lacks a copy, or may seem to."""
        cluster = self._cluster
        cluster.pinset.on_holder_added = self._check
        state, pins = None, []
        while True:
            await trio.sleep(_LOOK_EVERY_S)
            now, peers = trio.current_time(), [str(m.peer) for m in cluster.machines]
            is_cut = any(cluster.network.is_cut(one, other) for one in peers for other in peers)
            running = [m for m in cluster.machines if m.backend and m.kubo.is_up and not is_cut]
            if state is not cluster.pinset.state:  # A list decodes each pin anew.
                state, pins = cluster.pinset.state, list(cluster.pinset.state.list())
            for pin in pins:
                copies = sum(is_allocated(m, pin) and stores(m, pin) for m in running)
                if copies < max(pin.replication_factor_min, len(pin.allocations or ())):
                    if self._lacked_at[pin.cid] < now - _CALM_S:
                        self._lacks_since[pin.cid] = now
                    self._lacked_at[pin.cid] = now

    def _is_taken_back(self, old: Pin, new: Pin) -> bool:
        """Tell whether each new holder held the pin earlier, still stores it, and is in an unused group."""
        machines, past = self._cluster.machines, self._cluster.pinset.versions(old.cid, 0)[:-1]
        groups = {m.group for m in machines if is_allocated(m, old)}
        return all(
            stores(m, new) and m.group not in groups and any(v and is_allocated(m, v) for v in past)
            for m in machines
            if is_allocated(m, new) and not is_allocated(m, old)
        )

    def _check(self, old: Pin, pin: Pin) -> None:
        cluster, now = self._cluster, trio.current_time()
        if self._is_taken_back(old, pin):
            return
        if cluster.has_had_procedure or any(
            cluster.damage.was_harmed(machine, pin.cid) for machine in cluster.machines
        ):
            return  # These are other reasons for a new holder.
        is_calm = self._lacked_at[pin.cid] < now - _CALM_S
        lacked_s = 0 if is_calm else now - self._lacks_since[pin.cid]
        cluster.journal.events["repairs"] += 1
        cluster.journal.check(
            cluster.copies.holders_since(pin.cid, now - _CALM_S),
            "a repair needs a copy",
            f"{describe(pin)} got a holder, although no member stores it",
        )
        cluster.journal.check(
            lacked_s > cluster.profile.repair_after_s - _SLACK_S,
            "a short restart moves nothing",
            f"{describe(pin)} got a holder after it lacked a copy for {lacked_s:.0f} s",
        )
