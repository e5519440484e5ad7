"""Stalls followers of a healthy cluster while a client writes without a pause."""

import math
from itertools import product

import trio

from raft_over_libp2p.limits import BURST_APPENDS, BURST_S
from tests.simulation.server import clients
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.server import Server

PROMPT = "a stalled follower delays one write"


async def stall_followers(cluster: Cluster) -> None:
    """Hang the disks of a minority in the midst of each burst, or cut it off."""
    rng, network = cluster.rng, cluster.network
    await trio.sleep(6)  # Earlier calls end, which may transfer leadership.
    for _ in range(3):
        leader = cluster.leader()
        others = [server for server in cluster.servers if server is not leader]
        voters = len(leader.raft.configuration().voters)
        stalled = rng.sample(others, (voters - 1) // 2)
        writer = rng.choice([leader, *[server for server in others if server not in stalled]])
        await _write(cluster, writer, late_writes=0)
        for server in stalled:
            if rng.random() < 0.5:
                network.sync_s[server.id] = math.inf
            else:
                network.cut(server.id, leader.id)
        cluster.journal.note("cluster", "stalls in a burst", [server.id for server in stalled])
        await _write(cluster, writer, late_writes=1)
        network.sync_s.clear()
        network.heal()
        await trio.sleep(4)
    await _write_in_a_minority(cluster)


async def _write_in_a_minority(cluster: Cluster) -> None:
    """Cut off the leader with one follower, who writes. The others go on with other writes."""
    leader, network = cluster.leader(), cluster.network
    writer, *others = [server for server in cluster.servers if server is not leader]
    for server, other in product([leader, writer], others):
        network.cut(server.id, other.id)
        network.cut(other.id, server.id)
    for server in [writer, *others]:
        await clients.write(server.process)
    network.heal()


async def _write(cluster: Cluster, writer: Server, *, late_writes: int) -> None:
    profile, times_s = cluster.profile, []
    # A forwarded write passes the network up to six times, and may wait for one earlier write of a disk.
    usual_s = 6 * profile.delay_s + 2 * profile.disk_s + 0.001
    for _ in range(2 * BURST_APPENDS):
        began = trio.current_time()
        is_done = await clients.write(writer.process)
        times_s.append(trio.current_time() - began if is_done else math.inf)
    late = [seconds for seconds in times_s if seconds > usual_s]
    is_prompt = len(late) <= late_writes and max(times_s) <= usual_s + BURST_S
    cluster.journal.check(is_prompt, PROMPT, f"writes at {writer.id} took {late}")
