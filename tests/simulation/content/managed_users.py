"""Users with large files, and a program that takes and frees the disks of managed members."""

from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import BIG_FILES, BLOCKS, VERSIONS
from tests.simulation.content.list_users import ListUsers
from tests.simulation.content.room_watch import give_room, leave_room
from tests.simulation.content.seams import SCALED_MIB

_PAUSE_S = 10


class ManagedUsers(ListUsers):
    async def add_big_file(self) -> None:
        await self._add_large(self._rng.choice(list(BIG_FILES)))

    async def add_version(self) -> None:
        await self._add_large(self._rng.choice(list(VERSIONS)))

    async def _add_large(self, cid: bytes) -> None:
        """Upload a file, or pin it while a Kubo has its blocks. It may fit on no member."""
        is_provided = any(
            BLOCKS[cid].keys() <= m.kubo.blocks.keys() for m in self._cluster.machines
        )
        await (self._pin if is_provided and self._rng.random() < 0.7 else self.upload)(cid)


async def take_room_at_random(cluster: Cluster, until: float) -> None:
    """Set unequal limits, and vary the free space of the disks. In the end all members have room."""
    rng, managed = cluster.rng, [machine for machine in cluster.machines if machine.is_managed]
    for machine in managed:
        leave_room(machine, rng.choice([5, 20, 50, 300]) * SCALED_MIB, "limit")
    while managed and await cluster.pause(_PAUSE_S, until):
        leave_room(rng.choice(managed), rng.choice([-40, -5, 3, 20, 300, 300]) * SCALED_MIB, "disk")
    for machine in managed:
        give_room(machine)
