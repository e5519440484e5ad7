"""Simulate how a server writes its log: one sync at a time, with random faults."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raft_over_libp2p.core.events import Persisted
from raft_over_libp2p.core.ready import Write
from raft_over_libp2p.errors import StorageError
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.server import Server


class LogWriting:
    """Writes the batches of a server's current core to its disk."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._syncs = 0
        self._dies_after_sync = False

    def machine_starts(self) -> None:
        """Reset the state of the previous core."""
        self._dies_after_sync = False

    def write(self, write: Write) -> bool:
        """Submit a batch to the disk. Return whether the server must crash now."""
        server = self._server
        world = server.world
        if world.story is not None:
            world.tell(f"{server.id} writes {write}")
        if write.hard_state is not None:
            world.durability.hard_state(server, write.hard_state)
        world.logs.write(server, write)
        world.membership.write(server, write)
        world.snapshots.write(server, write)
        self._change_log(write)
        server.disk.submit(write)
        chance = world.profile.crash_at_write
        if write.reset_to is not None or write.remove_prefix is not None:
            chance *= 10.0
        if chance and world.dice.random() < chance and world.has_faults:
            when = world.dice.randrange(3)
            if when == 0:
                return True
            if when == 1:
                self._dies_after_sync = True
            else:
                latency = world.dice.random() * world.profile.flush_s[1]
                world.push(world.now + latency, self._die_in_sync, server.core)
        self._start_sync()
        return False

    def _change_log(self, write: Write) -> None:
        """Apply the batch to ``server.log``, which mirrors the core's log."""
        server = self._server
        world = server.world
        if write.reset_to is not None:
            world.marks["log replaced by a snapshot"] += 1
            past = server.disk.covered(write.reset_to - 1)
            if len(past) < write.reset_to - 1:
                violated("snapshot of what is agreed on", f"{server.id} goes on at {write}")
            server.log.reset(past)
        if write.truncate_from is not None:
            world.marks["truncation"] += 1
            if server.log.latest.index >= write.truncate_from:
                world.marks["uncommitted configuration rolled back"] += 1
            server.log.cut(write.truncate_from)
        if write.append:
            server.log.add(write.append)

    def _die_in_sync(self, core: int) -> None:
        server = self._server
        if core == server.core:
            server.world.marks["crash during a write"] += 1
            server.world.crash(server)

    def _start_sync(self) -> None:
        server = self._server
        disk, world = server.disk, server.world
        if disk.flushing or not disk.queue or server.id in world.stuck_disks:
            return
        dice, profile = world.dice, world.profile
        waiting = len(disk.queue)
        takes_all = waiting == 1 or server.id in world.sync_s or dice.random() < 0.7
        disk.flushing = waiting if takes_all else dice.randint(1, waiting)
        low, high = profile.flush_s
        latency = low + (high - low) * dice.random() + world.sync_s.get(server.id, 0.0)
        if profile.slow_disk and dice.random() < profile.slow_disk:
            world.marks["slow sync"] += 1
            # Up to 20 election timeouts, but usually much less.
            latency += dice.random() ** 4 * 20.0 * profile.raft.election_timeout_s
        self._syncs += 1
        world.push(world.now + latency, self._synced, (server.core, self._syncs))

    def hasten_sync(self) -> None:
        """End the current sync now, because the disk works again."""
        server = self._server
        self._start_sync()
        if server.disk.flushing:
            self._syncs += 1
            server.world.push(server.world.now, self._synced, (server.core, self._syncs))

    def _synced(self, sync: tuple[int, int]) -> None:
        server = self._server
        if sync != (server.core, self._syncs):
            return
        world, disk = server.world, server.disk
        if world.is_full(server) and self._finds_no_space():
            if server.is_paused:
                world.push(world.now + 0.05, self._synced, sync)
            else:
                server.run_out_of_space()
            return
        try:
            batch = disk.complete()
        except StorageError:
            world.crash(server)
            return
        if world.story is not None:
            world.tell(f"{server.id} synced up to batch {batch}")
        if self._dies_after_sync and world.has_faults:
            world.marks["crash after a write"] += 1
            world.crash(server)
            return
        self._start_sync()
        server.deliver(Persisted(batch))

    def _finds_no_space(self) -> bool:
        """Return whether the current sync fails on a full disk.

        Term and vote are overwritten in place. This needs space only on some file systems, which write
        each block to a new place.
        """
        disk = self._server.disk
        writes = [disk.queue[position] for position in range(disk.flushing)]
        needs_space = any(
            write.append or write.truncate_from is not None or write.reset_to is not None
            for write in writes
        )
        return needs_space or self._server.world.disk_dice.random() < 0.3
