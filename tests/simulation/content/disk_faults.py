"""The faults of the nemesis that damage blocks, or that make them seem damaged."""

import trio

from pinstate.cid import cid_text
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.machine import Machine
from tests.support.kubo.blockstore import DAMAGES

_UNSYNCED_S = 5
"""A power failure empties the blocks that are younger."""
_LOOK_EVERY_S = 0.05


class DiskFaults:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._rng = cluster.rng
        self._note = cluster.journal.note

    def _damage(self, machine: Machine, cid: bytes, kind: str = "") -> None:
        if machine.kubo.has_intact(cid):
            self._cluster.damage.cause(machine, cid, kind or self._rng.choice(list(DAMAGES)))

    def _pinned_blocks(self, machine: Machine) -> list[bytes]:
        return [cid for root in machine.kubo.pins for cid in BLOCKS[root]]

    async def damage_block(self, machine: Machine, _: float) -> None:
        """Damage a block of a pin. A third of them are shared, and most have another copy."""
        others = [other.kubo for other in self._cluster.machines if other is not machine]
        cids = self._pinned_blocks(machine)
        if self._rng.random() < 0.8:
            cids = [cid for cid in cids if any(kubo.has_intact(cid) for kubo in others)]
        if cids:
            self._damage(machine, self._rng.choice(cids))

    async def break_sector(self, machine: Machine, _: float) -> None:
        if cids := self._pinned_blocks(machine):
            self._damage(machine, self._rng.choice(cids), "bad sector")

    async def make_block_fatal(self, machine: Machine, lasts_s: float) -> None:
        if cids := list(filter(machine.kubo.has_intact, self._pinned_blocks(machine))):
            with self._cluster.damage.fatal_block(machine, self._rng.choice(cids)):
                await trio.sleep(lasts_s)

    async def damage_garbage(self, machine: Machine, _: float) -> None:
        """Leave damaged files without a pin on a machine, which may become their holder."""
        roots = [p.cid for p in self._cluster.pinset.state.list() if p.cid not in machine.kubo.pins]
        for root in self._rng.sample(roots, min(3, len(roots))):
            machine.kubo.add_blocks(BLOCKS[root])
            self._damage(machine, self._rng.choice(list(BLOCKS[root])[1:]))

    async def damage_two_copies(self, machine: Machine, _: float) -> None:
        """Damage another block of one pin on each of its holders."""
        if machine.kubo.pins:
            root = self._rng.choice(list(machine.kubo.pins))
            holders = [other for other in self._cluster.machines if root in other.kubo.pins]
            cids = self._rng.sample(list(BLOCKS[root]), len(BLOCKS[root]))
            for holder, cid in zip(holders, cids, strict=False) if len(holders) > 1 else ():
                self._damage(holder, cid)

    async def damage_all_copies(self, machine: Machine, _: float) -> None:
        """Damage one block of a pin on every machine, so that only an upload can bring it back."""
        if cids := self._pinned_blocks(machine):
            cid = self._rng.choice(cids)
            for each in self._cluster.machines:
                self._damage(each, cid)

    async def cut_power(self, machine: Machine, lasts_s: float) -> None:
        """End a member and its Kubo soon after a pin, and empty the latest blocks."""
        kubo, began_at = machine.kubo, trio.current_time()
        with trio.move_on_after(lasts_s):
            while max(machine.pinned_at.values(), default=0) < began_at:  # noqa: ASYNC110 - cheap
                await trio.sleep(0.5)
        self._note(machine, "loses power")
        machine.crash(self._rng.choice([1, 10]))
        kubo.restart()
        for cid, written_at in list(kubo.stored_at.items()):
            if written_at > trio.current_time() - _UNSYNCED_S and self._rng.random() < 0.5:
                self._damage(machine, cid, "empty")

    def _managed(self, machine: Machine) -> Machine:
        managed = [each for each in self._cluster.machines if each.is_managed]
        return machine if machine.is_managed else self._rng.choice(managed)

    async def cut_power_before_sync(self, machine: Machine, lasts_s: float) -> None:
        """Cut the power of a managed member: at once, after a write, or between a pin and its sync."""
        machine = self._managed(machine)
        kubo, moment = machine.kubo, self._rng.choice(["now", "write", "pin", "pin", "pin"])

        def is_due() -> bool:
            if moment == "pin":
                return any(not kubo.unsynced.keys().isdisjoint(BLOCKS[cid]) for cid in kubo.pins)
            return moment == "now" or bool(kubo.unsynced)

        with trio.move_on_after(lasts_s):
            while not is_due():  # noqa: ASYNC110 - the moment is to vary
                await trio.sleep(_LOOK_EVERY_S)
        machine.disk.cut_power(self._rng.choice([1, 1, 10]))

    async def fail_sync(self, machine: Machine, lasts_s: float) -> None:
        disk = self._managed(machine).disk
        disk.fails_next_sync = True
        await trio.sleep(lasts_s)
        disk.fails_next_sync = False

    async def restart_managed_kubo(self, machine: Machine, _: float) -> None:
        self._managed(machine).disk.must_restart = True

    async def hide_block(self, machine: Machine, lasts_s: float) -> None:
        """Let Kubo fail to open a block for a while."""
        cids = [cid for cid in self._pinned_blocks(machine) if cid not in machine.kubo.unreadable]
        if cids:
            cid = self._rng.choice(cids)
            self._note(machine, "cannot open a block", cid_text(cid))
            machine.kubo.unreadable.add(cid)
            self._cluster.damage.hidden_at[machine, cid] = trio.current_time()
            await trio.sleep(lasts_s)
            self._note(machine, "can open the block", cid_text(cid))
            machine.kubo.unreadable.remove(cid)
            del self._cluster.damage.hidden_at[machine, cid]
