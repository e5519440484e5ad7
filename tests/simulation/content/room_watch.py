"""Checks each block that a managed member writes, and each collection that it runs by itself."""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING

import trio

from pinstate.cid import cid_text
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.seams import FLOOR_BYTES, REQUEST, UNATTENDED_SINCE
from tests.support.kubo.blockstore import DISK_BYTES

if TYPE_CHECKING:
    from tests.simulation.content.cluster import Cluster
    from tests.simulation.content.machine import Machine

FLOOR = "content leaves half of the floor"
NO_NEW_COPY = "no copy begins without room"
NEED = "a collection has a need"
_LOOK_EVERY_S = 0.5
_NOTICE_S = 1.5
"""An idle member measures its disk once in a second."""
_BEGUN_S = 40
"""For a member to learn of its limit, and for a stalled fetch that began earlier to fail."""
_NEED_S = 120
"""The age that the need for a collection may have."""


def room_of(machine: Machine) -> int:
    """Return the bytes that both the limit and the floor allow. The result may be negative."""
    kubo = machine.kubo
    return min(kubo.limit_bytes, kubo.max_bytes - FLOOR_BYTES) - kubo.size_bytes


def leave_room(machine: Machine, room_bytes: int, bound: str) -> None:
    """Change the ``limit`` of a Kubo, or let another program take or free space on its ``disk``."""
    kubo = machine.kubo
    if bound == "limit":
        kubo.limit_bytes = max(1, kubo.size_bytes + room_bytes)
    else:
        kubo.max_bytes = kubo.size_bytes + FLOOR_BYTES + room_bytes
    machine.cluster.journal.note(machine, f"is bound by its {bound}", f"to {room_bytes} more bytes")


def give_room(machine: Machine) -> None:
    machine.kubo.limit_bytes = machine.kubo.max_bytes = DISK_BYTES
    machine.cluster.journal.note(machine, "has room")


def watch_room(cluster: Cluster, nursery: trio.Nursery) -> None:
    for machine in cluster.machines:
        if machine.is_managed:
            nursery.start_soon(_RoomWatch(machine).run)


class _RoomWatch:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._kubo = kubo = machine.kubo
        self._journal = machine.cluster.journal
        self._disk_bytes = self._left_bytes = kubo.max_bytes
        self._taken_at = self._below_limit_at = -math.inf
        self._rooms: list[tuple[float, int]] = []
        self._dropped: set[bytes] = set()
        """Damaged blocks that healing has removed. It cannot tell which are garbage, so it replaces all."""
        kubo.on_write = self._on_write
        kubo.on_removal = partial(self._on_removal, kubo.on_removal)

    async def run(self) -> None:
        while True:
            self._look()
            await trio.sleep(_LOOK_EVERY_S)

    def _look(self) -> None:
        kubo, now = self._kubo, trio.current_time()
        if kubo.max_bytes < self._disk_bytes:
            self._taken_at = now
        if kubo.max_bytes != self._disk_bytes or now < self._taken_at + _NOTICE_S:
            self._left_bytes = kubo.max_bytes - kubo.size_bytes
        if kubo.size_bytes < kubo.limit_bytes:
            self._below_limit_at = now
        self._disk_bytes = kubo.max_bytes
        self._rooms.append((now, room_of(self._machine)))

    def _on_write(self, cid: bytes) -> None:
        self._look()
        kubo, now = self._kubo, trio.current_time()
        roots = [root for root, blocks in BLOCKS.items() if cid in blocks]
        if not roots or cid in roots:  # A member may fetch a root to learn the size of its pin.
            return
        deed, free_bytes = (
            f"{self._machine} wrote {cid_text(cid)}",
            kubo.max_bytes - kubo.size_bytes,
        )
        is_healing = cid in self._dropped or any(map(kubo.is_recursive, roots))
        self._dropped.discard(cid)
        # Healing may use a quarter of the floor, also after another program has taken most of the floor.
        is_spared = is_healing and free_bytes >= self._left_bytes - FLOOR_BYTES / 4
        self._journal.check(
            free_bytes >= FLOOR_BYTES / 2 or is_spared or now < self._taken_at + _NOTICE_S,
            FLOOR,
            f"{deed}, and left {free_bytes} bytes",
        )
        is_passing = REQUEST.get().startswith("POST /add")  # The upload may be for other holders.
        self._journal.check(
            is_healing or is_passing or now < self._below_limit_at + _BEGUN_S,
            NO_NEW_COPY,
            f"{deed}, although it is at its limit since {self._below_limit_at:.1f}",
        )

    def _on_removal(self, proceed, command: str, blocks: Mapping[bytes, bytes]) -> None:
        """Check that the member lacked the room for all wanted content that it has not pinned."""
        proceed(command, blocks)
        # ``run`` only polls the size of the repository, so it can miss the moment after a removal
        # in which the repository is below its limit. We record that moment here.
        if self._kubo.size_bytes < self._kubo.limit_bytes:
            self._below_limit_at = trio.current_time()
        if command in {"repo/verify", "unlink"}:
            self._dropped.update(blocks)
        if command != "repo/gc" or (began_at := UNATTENDED_SINCE.get()) is None:
            return
        machine, since = self._machine, began_at - _NEED_S
        self._rooms.append((trio.current_time(), room_of(machine) - sum(map(len, blocks.values()))))
        room_bytes = min(room for at, room in self._rooms if at > since)
        held = {cid for cid in self._kubo.pins if machine.pinned_at[cid] < since}
        wanted = machine.cluster.pinset.wanted(since) - held
        wanted_bytes = sum(len(block) for cid in wanted for block in BLOCKS[cid].values())
        self._journal.check(
            room_bytes <= wanted_bytes,
            NEED,
            f"{machine} had room for {room_bytes} bytes, and users wanted {wanted_bytes}",
        )
