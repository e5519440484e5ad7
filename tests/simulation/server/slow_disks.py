"""Makes the disks of a healthy cluster slow, or lets them hang, while clients write at all servers."""

import math

import trio

from tests.simulation.core.slow_disks import ELECTS, RESUMES, STAYS, SUCCEEDS
from tests.simulation.server import clients
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.server import Server

SLOW_S = 1.5
_WRITE_S = 10
"""The daemon's limit."""
_RESTART_S = 90


async def slow_down(cluster: Cluster) -> None:
    """All servers must be voters with election timeouts of one second."""
    journal, sync_s = cluster.journal, cluster.network.sync_s
    await trio.sleep(6)  # Earlier calls end, which may transfer leadership.
    sync_s.update(dict.fromkeys(cluster.ids, SLOW_S))
    journal.note("cluster", "has slow disks")
    await _check_stays(cluster, [])
    outcome = await clients.call(
        cluster.leader().process, "leadership_transfer", timeout_s=_WRITE_S
    )
    journal.check(not isinstance(outcome, Exception), "slow disks allow a transfer", str(outcome))
    await trio.lowlevel.checkpoint()  # A violation cancels the run here.
    for server in cluster.rng.choice([cluster.servers, [cluster.leader()]]):
        server.crash()
    journal.check(await _all_write(cluster.servers, _RESTART_S), ELECTS, "after a restart")

    sync_s.clear()
    await trio.sleep(4 * SLOW_S)
    leader = cluster.leader()
    others = [server for server in cluster.servers if server is not leader]
    count = cluster.rng.randint(len(others) // 2, len(others))
    await _check_stays(cluster, [leader, *others[:count]])
    if len(others) > 1:
        sync_s[leader.id] = math.inf
        journal.note(leader.id, "has a hanging disk")
        with trio.move_on_after(15) as limit:
            while cluster.leader() in {leader, None}:
                await _all_write(others, 15)
                await trio.sleep(0.3)
            await _all_write(others, 15)
        journal.check(not limit.cancelled_caught, RESUMES, f"the disk of {leader.id} hangs")
        sync_s.clear()


async def _check_stays(cluster: Cluster, hanging: list[Server]) -> None:
    leader, journal, hang_s = cluster.leader(), cluster.journal, 10
    term, failed = leader.raft.current_term, []

    async def write(server: Server) -> None:
        if not await clients.write(server.process, timeout_s=_WRITE_S + hang_s * bool(hanging)):
            failed.append(server.id)

    cluster.network.sync_s.update({server.id: math.inf for server in hanging})
    async with trio.open_nursery() as nursery:
        for _ in range(hang_s):
            # With short batches, more writes would exceed what a slow disk can take.
            for _ in range(min(3, cluster.profile.raft.max_append_entries)):
                nursery.start_soon(write, cluster.rng.choice(cluster.servers))
            await trio.sleep(1)
        for server in hanging:
            del cluster.network.sync_s[server.id]
    has_stayed = leader.raft.is_leader and leader.raft.current_term == term
    journal.check(has_stayed, STAYS, f"{leader.id} led term {term}")
    journal.check(not failed, SUCCEEDS, f"writes failed at {failed}")


async def _all_write(servers: list[Server], within_s: float) -> bool:
    with trio.move_on_after(within_s):
        for server in servers:
            while not (server.raft and await clients.write(server.process, timeout_s=_WRITE_S)):  # noqa: ASYNC110 - a client repeats its write
                await trio.sleep(0.3)
        return True
    return False
