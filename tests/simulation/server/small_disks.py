"""Writes many times the size of the disks in large operations, and then takes most of their space.

A KiB here stands for a MiB of a real server.
"""

import trio

from raft_over_libp2p import limits
from tests.simulation.server import clients
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.server import FOLDER, Server

BOUNDED = "the folder stays within its bound"
FREED = "compacting frees a full disk"
_CONSTANT_BYTES, _STATES = 160 * limits.KIB, 9
"""The bound that the manual states."""
_WRITES = 80
_LARGE_DISK_BYTES = 2**30


async def fill_disks(cluster: Cluster) -> None:
    rng, journal = cluster.rng, cluster.journal
    await trio.sleep(6)  # Earlier calls end, which may transfer leadership.
    absent = rng.choice(cluster.servers)
    if len(cluster.servers) > 2 and not absent.raft.is_leader:
        cluster.network.isolate(absent.id)
    for _ in range(rng.randint(_WRITES // 2, _WRITES)):
        await _write(cluster, BOUNDED)
        for server in cluster.servers:
            used, bound = _used_bytes(server), _CONSTANT_BYTES + _STATES * _state_bytes(cluster)
            journal.check(used <= bound, BOUNDED, f"{server.id} uses {used} of {bound} bytes")
    cluster.network.heal()

    journal.note("cluster", "has small disks")
    # A server needs four segments, the room that the log leaves, and snapshots.
    least = 5 * limits.SEGMENT_BYTES + 7 * (_state_bytes(cluster) + 20 * _WRITES)
    for server in cluster.servers:
        server.files.capacity_bytes = max(least, _used_bytes(server) + 2 * _state_bytes(cluster))
    for _ in range(_WRITES // 2):
        if rng.random() < 0.05:
            rng.choice(cluster.servers).crash()
        await _write(cluster, FREED)


def _used_bytes(server: Server) -> int:
    server.files.capacity_bytes = _LARGE_DISK_BYTES
    return _LARGE_DISK_BYTES - server.files.free_bytes(FOLDER)


def _state_bytes(cluster: Cluster) -> int:
    return len(str(cluster.history.order)) + limits.KIB  # A snapshot also has its meta.json.


async def _write(cluster: Cluster, checker: str) -> None:
    with trio.move_on_after(30):
        while True:
            leader, size_bytes = cluster.leader(), cluster.rng.randint(1000, 4000)
            if leader and await clients.write(leader.process, size_bytes=size_bytes):
                # The bound leaves out what is written before the followers have applied and compacted.
                await trio.sleep(0.1 + cluster.profile.disk_s)
                return
            await trio.sleep(0.3)
    cluster.journal.fail(checker, "no write succeeded for 30 s")
