"""Removes and demotes voters of a whole cluster while others are dead, by the rule of the daemon."""

import math

import trio

from node.consensus.majority_rule import change_voters
from raft_over_libp2p import ChangeConflict, OutcomeUnknown
from raft_over_libp2p.core.membership_change import ChangeKind
from tests.simulation.server.clients import NOT_DONE, write
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.server import Server

_WRITE_WITHIN_S = 60


async def shrink(cluster: Cluster) -> None:
    """Kill a minority of the voters, and remove or demote members. Writes must still commit."""
    rng, journal = cluster.rng, cluster.journal
    leader = await _working_leader(cluster)
    others = [each for each in _voters(leader) if each is not leader]
    dead = rng.sample(others, len(others) // 2)
    for server in dead:
        server.crash()
        server.start_after(math.inf)
    await trio.sleep(rng.choice([0, 0, 3]))
    for _ in range(3):
        if not (leader.raft and leader.raft.is_leader):
            leader = await _working_leader(cluster)
        server = rng.choice(_voters(leader))
        kind = rng.choice([ChangeKind.REMOVE_SERVER] * 3 + [ChangeKind.DEMOTE_VOTER])
        server.was_retired_early = not server.record().is_settled
        subject = f"a {'dead' if server in dead else 'running'} voter"
        try:
            await change_voters(leader.raft, kind, server.id, timeout_s=20)
        except (*NOT_DONE, OutcomeUnknown) as error:
            journal.note("operator", f"cannot take the vote of {subject}", error)
            is_refused = server in dead and isinstance(error, ChangeConflict)
            journal.check(not is_refused, "a dead voter can be removed", str(error))
        else:
            journal.note("operator", f"takes the vote of {subject}", f"{kind.name} {server.id}")
        leader = await _working_leader(cluster)
    for server in dead:
        server.start_after(0.01)


def _voters(leader: Server) -> list[Server]:
    configuration = leader.raft.configuration()
    return [server for server in leader.cluster.servers if configuration.is_voter(server.id)]


async def _working_leader(cluster: Cluster) -> Server:
    """Return the leader when it has acknowledged a write."""
    deadline = trio.current_time() + _WRITE_WITHIN_S
    while not ((leader := cluster.leader()) and await write(leader.process)):
        message = f"no write was acknowledged for {_WRITE_WITHIN_S} s"
        cluster.journal.check(trio.current_time() < deadline, "writes go on", message)
        await trio.sleep(0.5)
    return leader
