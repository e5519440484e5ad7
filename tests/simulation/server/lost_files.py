"""Deletes files under the running servers of a healthy cluster, while clients write. No operator helps."""

import trio

from tests.simulation.server import clients
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.server import FOLDER, Server

UNACKNOWLEDGED = "a write is on a majority of the disks"
KEPT = "a server keeps its files"
_NOTICE_S = 6
_PARTS = ("", "", "/log", "/snapshots", "/snapshots", "/vote", "/FORMAT", "/CLUSTER", "a segment")


async def delete_files(cluster: Cluster) -> None:
    rng, network = cluster.rng, cluster.network
    await trio.sleep(6)  # Earlier calls end, which may transfer leadership.
    absent = rng.choice(cluster.servers)
    if len(cluster.servers) > 2 and not absent.raft.is_leader:
        network.isolate(absent.id)  # It will need a snapshot.
    for _ in range(12):
        await _write(cluster)
    for server in cluster.running():
        await clients.call(server.process, "snapshot")

    part = rng.choice(_PARTS)
    for server in rng.choice([cluster.servers, rng.sample(cluster.servers, 1)]):
        _delete(server, part)
    if rng.random() < 0.2:  # A server that is stopped at once has had no time to notice.
        await rng.choice(cluster.running()).process.stop("shutdown")
    network.heal()
    is_idle = rng.random() < 0.3
    with trio.move_on_after(_NOTICE_S):
        while True:
            await trio.sleep(0.1)
            if not is_idle:
                await _write(cluster)

    for server in cluster.servers:
        server.crash()
        server.may_lack_files = False
        for name in ("FORMAT", "CLUSTER", "vote", "log"):
            has_it = server.files.exists(f"{FOLDER}/{name}")
            cluster.journal.check(has_it, KEPT, f"{server.id} has no {name}")


def _delete(server: Server, part: str) -> None:
    files, path = server.files, FOLDER + part
    server.cluster.journal.note(server.id, "has files deleted", part or "all")
    if part == "a segment":  # The last file is the empty spare.
        names = files.listdir(f"{FOLDER}/log")
        path = f"{FOLDER}/log/{server.cluster.rng.choice(names[:-1] or names)}"
    server.may_lack_files = True
    files.delete(path)


async def _write(cluster: Cluster) -> None:
    if (leader := cluster.leader()) is None:
        return
    voters = [s for s in cluster.servers if leader.raft.configuration().is_voter(s.id)]
    if await clients.write(leader.process, timeout_s=0.5):
        with_log = [server.id for server in voters if server.files.exists(f"{FOLDER}/log")]
        has_majority = 2 * len(with_log) > len(voters)
        cluster.journal.check(has_majority, UNACKNOWLEDGED, f"only {with_log} have a log")
