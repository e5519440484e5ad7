"""After the faults, an operator removes the dead pins, and then manages the space of the cluster.

No fault and no dead pin excuses the members here, so each command must reach its goal.
"""

import math
from collections.abc import Mapping
from contextvars import copy_context
from functools import partial
from typing import Any

import trio

from tests.simulation.content import space_checks, upkeep
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.collections_watch import GRACE_S, RETURNS, START_S, CollectionsWatch
from tests.simulation.content.copies import is_allocated
from tests.simulation.content.damage import has_blocks
from tests.simulation.content.final_checks import await_check, check_placed
from tests.simulation.content.journal import BLOCKS, CALM_FILES
from tests.simulation.content.machine import Machine
from tests.simulation.content.pinset import Write
from tests.simulation.content.rebalances import lift_limits, rebalance, set_limits
from tests.simulation.content.space_checks import EVEN, FULL, holders_of, size_of, usage_of
from tests.simulation.content.users import Users
from tests.simulation.core.violation import Violation, violated
from tests.support.kubo.blockstore import DISK_BYTES

_FIRST_FILES = 10
"""The uploads that crowd one member. The other files race with collections, and meet the full disk."""
METRICS_S = 17
"""For all members to learn a new limit."""
_LOOK_EVERY_S = 10
_COLLECTION_S = 30
"""For a collection to check the pins and to run."""
_FULL_S = 100
"""Longer than the first four pauses between the probes of a full disk."""
_ROUNDS = 6


class CalmPhase(Users):
    def __init__(self, cluster: Cluster, watch: CollectionsWatch) -> None:
        super().__init__(cluster)
        self._watch = watch
        self._context = copy_context()
        self._files = list(CALM_FILES)
        self._keepers = [machine for machine in cluster.machines if machine.can_verify]
        """The members that know sizes, and collect by themselves."""
        self._crowded = self._rng.choice(self._keepers or cluster.machines)
        self._favourite = self._crowded
        """The first holder of the next upload."""

    async def play(self) -> None:
        cluster = self._cluster
        if not self._keepers:
            return
        self._journal.note("run", "begins the calm phase", f"and crowds {self._crowded}")
        cluster.has_had_procedure = True
        await self._remove_dead_pins()
        await self._prepare()
        await self._settle()
        for step in cluster.profile.calm_steps:
            self._journal.note("operator", f"begins {step}")
            began_at = trio.current_time()
            await self._play_step(step)
            await self._settle()
            absent = self._favourite if step == "fill_disk" else None
            space_checks.check_returns(cluster, began_at, allowed=0, absent=absent)

    async def _prepare(self) -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(_FIRST_FILES):
                nursery.start_soon(self.upload, self._files.pop(0))

    async def _play_step(self, step: str) -> None:
        await getattr(self, step)()

    def _options(self, write: Write) -> dict[str, object]:
        factor = min(
            self._rng.choice(self._cluster.profile.calm_factors), len(self._cluster.machines)
        )
        factors = {"replication-min": factor, "replication-max": factor}
        return factors | write.options | {"user-allocations": self._favourite.peer}

    async def _settle(self) -> None:
        await await_check(self._cluster, partial(check_placed, self._cluster), every_s=5)

    async def _remove_dead_pins(self) -> None:
        """Remove the pins that lack a copy or will expire. Repair the disks below the other pins."""
        machines = self._cluster.machines
        for pin in self._pinset.state.list():
            holders = holders_of(self._cluster, pin)
            is_held = len(holders) >= max(1, pin.replication_factor_min, len(pin.allocations or ()))
            if pin.expire_at or not (is_held and all(has_blocks(m, pin) for m in holders)):
                await self.remove(pin.cid)
        for machine in machines:
            kubo = machine.kubo
            for cid in filter(kubo.is_recursive, kubo.pins):
                kubo.blocks.update(BLOCKS[cid])

    def _clear_garbage(self) -> dict[Machine, int]:
        """Collect on each Kubo as its operator does, and return the remaining sizes."""
        for machine in self._cluster.machines:
            machine.kubo.collect_garbage()
        return {machine: machine.kubo.size_bytes for machine in self._cluster.machines}

    # -- the steps

    async def even_out(self) -> None:
        """Rebalance away from a member that is full or nearly so. A second run must move nothing."""
        cluster, sizes = self._cluster, self._clear_garbage()
        limits = {m: max(sizes.values()) * self._rng.choice([1.1, 2, 4]) for m in cluster.machines}
        limits[self._crowded] = max(1, sizes[self._crowded]) * self._rng.choice([0.9, 1.1])
        set_limits(cluster, limits)
        await trio.sleep(METRICS_S)
        before, manner = list(self._pinset.state.list()), self._rng.choice(cluster.profile.manners)
        async with trio.open_nursery() as nursery:
            if manner != "alone":
                self._journal.note("operator", f"begins a rebalance that is {manner}")
                leaves_after_s = self._rng.uniform(0, 1) if manner == "interrupted" else math.inf
                other = partial(rebalance, cluster.any_python(), leaves_after_s=leaves_after_s)
                nursery.start_soon(other)
                await trio.sleep(self._rng.uniform(0, 1))
            await self._rebalance_until_done()
        if manner == "alone":
            space_checks.check_limits(cluster, sizes)
        space_checks.check_spread(cluster, before)
        # Only a Go holder or a store has the pins of unknown size, so nobody can know the shares.
        if all(set(holders_of(cluster, pin)).intersection(self._keepers) for pin in before):
            space_checks.check_even(cluster, before, sizes)
        again = await self._rebalance_until_done()
        self._journal.check(not again["changed"], EVEN, f"a second rebalance ends with {again}")

    async def _rebalance_until_done(self) -> Mapping[str, Any]:
        """Return the last line, with the changes of all rounds."""
        machine, changed, last = self._cluster.any_python(), 0, None
        for _ in range(_ROUNDS):
            if last := await rebalance(machine):
                changed += last["changed"]
                if last["is_done"]:
                    return last | {"changed": changed}
            await trio.sleep(1)
        self._journal.fail("progress", f"a rebalance ends with {last}")
        return await trio.sleep_forever()

    async def await_space(self) -> None:
        """Wait for the members above the watermark to collect, and upload a file whenever one begins."""
        cluster, crowded = self._cluster, self._crowded
        own = [p.cid for p in self._pinset.state.list() if is_allocated(crowded, p)]
        if not self._garbage_of(crowded):
            for cid in [cid for cid in own if cid in CALM_FILES][:3]:
                await self.remove(cid)
        await trio.sleep(_LOOK_EVERY_S)
        # This member stays just above the watermark, whatever it frees.
        kept_bytes = crowded.kubo.size_bytes - self._garbage_of(crowded)
        set_limits(cluster, {crowded: max(1, kept_bytes * 95 / cluster.profile.gc_watermark)})
        began_at = trio.current_time()
        async with trio.open_nursery() as nursery:
            cluster.on_collection = partial(self._race_with_collection, nursery)
            while due := [m for m in self._keepers if self._must_collect(m)]:
                await trio.sleep(_LOOK_EVERY_S)
                for machine in filter(self._must_collect, due):
                    since = max(began_at, *self._watch.unpinned_at[machine].values())
                    self._journal.check(
                        trio.current_time() < since + GRACE_S + START_S + _COLLECTION_S,
                        RETURNS,
                        f"{machine} keeps {self._garbage_of(machine)} bytes that it has unpinned",
                    )
            cluster.on_collection = None

    async def stay_idle(self) -> None:
        """Leave time for needless collections. ``CollectionsWatch`` would notice them."""
        await trio.sleep(2 * START_S)

    def _race_with_collection(self, nursery: trio.Nursery) -> None:
        if len(self._files) > 1:
            self._favourite = self._rng.choice(self._cluster.machines)
            self._context.copy().run(nursery.start_soon, self.upload, self._files.pop(0))

    def _garbage_of(self, machine: Machine) -> int:
        """Return the bytes that remain of the pins which ``machine`` has removed in the calm phase."""
        kubo, unpinned = machine.kubo, self._watch.unpinned_at[machine]
        kept = {cid for root in kubo.pins for cid in kubo.dag(root)}
        roots = [root for root, at in unpinned.items() if at > self._cluster.calm_since]
        garbage = {cid for root in roots for cid in BLOCKS[root]} - kept
        return sum(len(kubo.blocks.get(cid, b"")) for cid in garbage)

    def _must_collect(self, machine: Machine) -> bool:
        kubo, watermark = machine.kubo, self._cluster.profile.gc_watermark
        return (
            kubo.size_bytes > kubo.limit_bytes * watermark / 100 and self._garbage_of(machine) > 0
        )

    async def fill_disk(self) -> None:
        """Let a disk refuse an upload. It stays full, also while its member restarts."""
        cluster, full = self._cluster, self._rng.choice(self._keepers)
        kubo, self._favourite = full.kubo, full
        set_limits(cluster, {full: DISK_BYTES})
        await trio.sleep(METRICS_S)
        kubo.collect_garbage()
        kubo.max_bytes, refusals = kubo.size_bytes + self._rng.choice([0, 100]), kubo.refusals
        self._journal.note(full, "has a full Kubo")
        pinned = set(kubo.pins)
        cluster.is_disturbed = True
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.upload, self._files.pop())
            await trio.sleep(_LOOK_EVERY_S)
            looks = _FULL_S // _LOOK_EVERY_S if kubo.refusals > refusals else 0
            restart = self._rng.randrange(2 * looks + 1)
            for look in range(looks):
                await trio.sleep(_LOOK_EVERY_S)
                free_bytes = await self._free_bytes(full)
                if pinned - kubo.pins.keys():  # The next automatic collection makes real room.
                    break
                self._journal.check(not free_bytes, FULL, f"{full} has {free_bytes} free bytes")
                if look == restart:
                    full.crash()
            self._journal.note(full, "has space on Kubo")
            kubo.max_bytes = DISK_BYTES

        async def check_room() -> None:
            if not await self._free_bytes(full):
                violated("progress", f"{full} still counts as full")

        await await_check(cluster, check_room)

    async def _free_bytes(self, machine: Machine) -> int | None:
        try:
            usage = await usage_of(self._cluster.any_python())
        except Violation as violation:
            self._journal.fail(violation.checker, violation.message)
            return None
        return usage["members"].get(str(machine), {}).get("free_bytes")

    async def drain_tightly(self) -> None:
        """Drain a member while the others have room for only a part of its pins, or for just all."""
        cluster = self._cluster
        pins, sizes = list(self._pinset.state.list()), self._clear_garbage()
        loads = {m: sum(size_of(p) for p in pins if is_allocated(m, p)) for m in self._keepers}
        leaving, asked = max(loads, key=loads.get), cluster.any_python()
        rooms = {m: loads[leaving] * self._rng.choice([0.1, 0.3, 0.7]) for m in cluster.machines}
        set_limits(cluster, {m: sizes[m] + rooms[m] + 1 for m in cluster.machines})
        await trio.sleep(METRICS_S)
        for retries in ("true", "false"):
            await asked.request(f"POST /raft/drain/{leaving.peer}?retry={retries}")
            await trio.sleep(_LOOK_EVERY_S)
        space_checks.check_limits(cluster, sizes)
        for old in pins:
            # If no member has room, the drain leaves a pin with fewer holders, and so in fewer groups.
            new = self._pinset.state.get(old.cid)
            if new and len(new.allocations or ()) < len(old.allocations or ()):
                cluster.groups_before_outage.get(old.cid, set()).discard(leaving.group)
        await self._cancel_drain(leaving)
        lift_limits(cluster)

    async def _cancel_drain(self, leaving: Machine) -> None:
        cluster = self._cluster
        if all(m.group != leaving.group for m in cluster.machines if m is not leaving):
            # The drain of a group's only member takes each moved pin out of that group.
            for pin in self._pinset.state.list():
                # A cancelled drain completes the moves that have begun. Their old holder comes last.
                staying = (pin.allocations or ())[: pin.replication_factor_max]
                if not (pin.is_everywhere or leaving.peer.multihash in staying):
                    cluster.groups_before_outage.get(pin.cid, set()).discard(leaving.group)
        await upkeep.cancel_drain(cluster, leaving)
