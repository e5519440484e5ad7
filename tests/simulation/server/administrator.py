"""Makes every server a member, and follows the advice of errors and of ``Raft.status``."""

from dataclasses import replace

import trio

from raft_over_libp2p import NotAMember, PeerNotAdded, Suffrage
from raft_over_libp2p.cluster_id import is_created_with
from tests.simulation.server.clients import call
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.server import Server

_FOREIGN = "belongs to another cluster"


def _must_stop(server: Server, leader: Server) -> bool:
    """Return whether ``server`` founded a second cluster, and has to notice that without help.

    Without a secret, it cannot tell its old cluster from a stranger unless it created the old ID.
    """
    return server.is_second_cluster and (
        server.cluster.profile.is_private
        or is_created_with(leader.raft.status().cluster_id, server.id.encode())
    )


def _is_estranged(server: Server, other: Server) -> bool:
    """Return whether ``server`` left with an unsettled ID, and ``other`` has a different one.

    Nothing tells such a folder from that of another cluster.
    """
    own = server.record().cluster_id
    return server.was_retired_early and own not in {"", other.record().cluster_id}


def _has_lost_state(server: Server) -> bool:
    return bool(server.raft and server.raft.status().has_lost_state)


class Administrator:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._journal = cluster.journal
        self.to_retire: Server | None = None
        """A server to remove without need. It is added again later."""

    async def run(self) -> None:
        cluster = self._cluster
        while True:
            await trio.sleep(cluster.rng.uniform(0.05, 0.6))
            if any(server.has_lost for server in cluster.servers):
                await trio.sleep(cluster.rng.uniform(0, cluster.profile.reaction_s))
            for server in cluster.running():
                self._read_status(server)
            for server in cluster.rng.sample(cluster.servers, len(cluster.servers)):
                if leader := cluster.leader():
                    await self._tend(leader, server)
                elif "to found a new one" in server.refusal and self._waits_for_founders():
                    self._journal.note("operator", "deletes the member file", server.id)
                    server.wipe(keeps_member_file=False)

    def _waits_for_founders(self) -> bool:
        reasons = [str(server.raft.no_leader("")) for server in self._cluster.running()]
        return any("needs all founders" in reason for reason in reasons)

    def _read_status(self, server: Server) -> None:
        status = server.raft.status()
        if status.has_lost_state:
            self._journal.check(server.has_lost, "no false loss", status.obstacle)
        for peer in self._cluster.servers:
            if status.unusable.get(peer.id) == _FOREIGN:
                self._check_mismatch(server, peer, server.process.started_at)
        if "add it to trusted_peers" in server.process.host.log + str(server.raft.no_leader("")):
            self._journal.note("operator", "sets trusted_peers", server.id)
            server.config = replace(server.config, trusted_peers=frozenset(self._cluster.ids))
            server.crash()

    def _check_mismatch(self, server: Server, peer: Server, since: float) -> None:
        for one, other in [(server, peer), (peer, server)]:
            if _is_estranged(one, other):
                one.foreign_until = max(one.foreign_until, trio.current_time())
                return
        message = f"{server.id} says that {peer.id} {_FOREIGN}"
        self._journal.check(peer.foreign_until >= since - 1, "no false mismatch", message)

    async def _tend(self, leader: Server, server: Server) -> None:
        configuration = leader.raft.configuration()
        is_voter = configuration.is_voter(server.id)
        is_foreign = server.is_foreign and leader.raft.status().unusable.get(server.id) == _FOREIGN
        if server.refusal or (is_foreign and not (is_voter and _must_stop(server, leader))):
            if await self._remove(leader, server):
                self.empty(server)
        elif server.id in self._cluster.non_voters and not (is_voter and _has_lost_state(server)):
            await self._take_vote(leader, server)
        elif not is_voter:
            await self._add(leader, server)
        elif _has_lost_state(server):
            await self._remove(leader, server)
        elif server is self.to_retire:
            self.to_retire = None
            if self._cluster.has_majority(set(configuration.voters) - {server.id}):
                server.was_retired_early = not server.record().is_settled
                await self._remove(leader, server)

    async def _take_vote(self, leader: Server, server: Server) -> None:
        """Add or demote ``server``. A non-voter that lost its folder has to return without help."""
        configuration = leader.raft.configuration()
        voters = set(configuration.voters) - {server.id}
        if not configuration.has(server.id):
            await self._add(leader, server, "add_nonvoter")
        elif configuration.suffrage(
            server.id
        ) is not Suffrage.NONVOTER and self._cluster.has_majority(voters):
            await self._change(leader, "demote_voter", server, voters)

    def empty(self, server: Server) -> None:
        self._journal.note("operator", "empties the folder", server.id)
        server.founders = [each for each in self._cluster.ids if each != server.id]
        server.wipe(keeps_member_file=True)

    async def _remove(self, leader: Server, server: Server) -> bool:
        voters = set(leader.raft.configuration().voters) - {server.id}
        outcome = await self._change(leader, "remove_server", server, voters)
        return isinstance(outcome, int | NotAMember)

    async def _add(self, leader: Server, server: Server, name: str = "") -> None:
        cluster, begun = self._cluster, trio.current_time()
        voters = {*leader.raft.configuration().voters, server.id}
        if _is_estranged(server, leader):
            server.has_lost, server.is_whole = True, False
        is_safe = cluster.has_majority(voters) or (len(voters) == 2 and not server.has_lost)
        is_direct = is_safe and cluster.rng.random() < cluster.profile.adds_directly
        was_foreign = server.is_foreign and not leader.raft.is_member(server.id)
        name = name or ("add_voter" if is_direct else "join")
        outcome = await self._change(leader, name, server, voters)
        if isinstance(outcome, PeerNotAdded) and _FOREIGN in str(outcome):
            self._check_mismatch(leader, server, begun)
            if server.is_foreign or _is_estranged(server, leader):
                self.empty(server)
        elif isinstance(outcome, int) and name == "join" and was_foreign:
            self._journal.check(not server.is_foreign, "clusters stay apart", f"{server.id} joined")

    async def _change(self, leader: Server, name: str, server: Server, voters: set[str]) -> object:
        cluster = self._cluster
        cluster.planned_voters = voters
        limits = {"cancel_after_s": cluster.rng.random() / 8} if cluster.rng.random() < 0.1 else {}
        outcome = await call(leader.process, name, server.id, timeout_s=2, **limits)
        cluster.planned_voters = ()
        return outcome
