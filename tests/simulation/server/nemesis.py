"""Causes the faults of a run. It never loses more folders than the cluster tolerates."""

from contextlib import suppress
from dataclasses import replace

import trio

from raft_over_libp2p import ProposalRefused, RaftConfig
from raft_over_libp2p.storage.cluster_store import ClusterRecord
from tests.simulation.server.administrator import Administrator
from tests.simulation.server.clients import write
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.history import History
from tests.simulation.server.journal import IDS
from tests.simulation.server.profiles import Profile
from tests.simulation.server.server import FOLDER, MEMBER_FILE, STOPS, Server


class Nemesis:
    def __init__(self, cluster: Cluster, operator: Administrator) -> None:
        self._cluster = cluster
        self._operator = operator
        self._rng = cluster.rng
        self._note = cluster.journal.note
        self._twin: History | None = None
        """The latest other cluster that has members in common with this one."""

    async def run(self, profile: Profile) -> None:
        """Cause faults for the time that ``profile`` gives, and then end them all."""
        cluster, rng = self._cluster, self._rng
        if profile.has_non_voters:
            self._choose_non_voters()
        await trio.sleep(profile.calm_s)
        with trio.move_on_after(profile.faults_s):
            async with trio.open_nursery() as nursery:
                while True:
                    victim = rng.choice([*cluster.servers, cluster.leader() or cluster.servers[0]])
                    nursery.start_soon(getattr(self, rng.choice(profile.moves)), victim)
                    if profile.has_non_voters and rng.random() < 0.3:
                        self._choose_non_voters()
                    await trio.sleep(rng.expovariate(1 / profile.pause_s))
        self._note("nemesis", "ends all faults")
        cluster.network.heal()
        for server in cluster.servers:
            server.files.after_change = server.files.capacity_bytes = None
            server.files.full_writes = set()

    def _choose_non_voters(self) -> None:
        ids = self._cluster.ids
        chosen = self._rng.sample(ids, self._rng.randrange(len(ids)))
        self._note("operator", "wants the non-voters", chosen)
        self._cluster.non_voters = set(chosen)

    async def crash(self, victim: Server) -> None:
        for server in self._cluster.servers if self._rng.random() < 0.1 else [victim]:
            server.crash()

    async def crash_while_writing(self, victim: Server) -> None:
        victim.crash_after_changes(self._rng.randint(1, 30))

    async def crash_new_leader(self, victim: Server) -> None:
        """Crash ``victim`` soon after its next election, when it may just have created an ID."""
        if (raft := victim.raft) and not raft.is_leader:
            with trio.move_on_after(3), suppress(ProposalRefused):
                while not raft.is_leader:
                    await raft.changed()
                await trio.sleep(self._rng.uniform(0, 0.1))
                victim.crash()

    async def stop(self, victim: Server) -> None:
        if victim.process:
            self._cluster.nursery.start_soon(victim.process.stop, self._rng.choice(STOPS))

    async def retire(self, victim: Server) -> None:
        self._operator.to_retire = victim

    async def partition(self, victim: Server) -> None:
        rng, network = self._rng, self._cluster.network
        others = [each for each in self._cluster.ids if each != victim.id]
        others = rng.choice([others, rng.sample(others, 1)])
        inward, outward = [(o, victim.id) for o in others], [(victim.id, o) for o in others]
        links = rng.choice([inward, outward, inward + outward, inward + outward])
        self._note("network", "cuts", links)
        for link in links:
            network.cut(*link)
        await trio.sleep(rng.uniform(0.1, 5))
        self._note("network", "heals")
        network.heal()

    async def fill_disk(self, victim: Server) -> None:
        self._note(victim.id, "has a full disk")
        files = victim.files
        if self._rng.random() < 0.5:
            files.capacity_bytes = 0
        else:  # With copy on write, even a write to allocated space fails.
            files.full_writes = range(files.writes + self._rng.randint(1, 4), 2**62)
            files.partial_bytes = self._rng.randrange(40)
        await trio.sleep(self._rng.uniform(0.1, 4))
        self._note(victim.id, "has space")
        victim.files.capacity_bytes, victim.files.full_writes = None, set()

    # -- folders

    def _may_lose(self, victim: Server) -> bool:
        # An empty server whose key is a member of two clusters cannot know which one to follow.
        has_twin = any(server.history is self._twin for server in self._cluster.servers)
        return not has_twin and self._cluster.tolerates_loss_of(victim)

    def _keeps_member_file(self) -> bool:
        return self._rng.random() < self._cluster.profile.member_file_survives

    def _records(self) -> list[ClusterRecord]:
        """Return the records of all servers that have a log of this cluster."""
        return [
            server.record()
            for server in self._cluster.servers
            if not server.is_foreign and (server.is_whole or server.configuration().index)
        ]

    async def wipe(self, victim: Server) -> None:
        if self._may_lose(victim):
            # Joint founders that all have only their keys found a second cluster, like a sole one.
            others = [
                s for s in self._cluster.servers if s.id in victim.founders and s is not victim
            ]
            is_last = victim.id in victim.founders and others and all(s.has_lost for s in others)
            if is_last and not victim.files.exists(MEMBER_FILE):
                return
            keeps = bool(is_last) or self._keeps_member_file()
            founder = "sole founder" if victim.founders == [victim.id] else "joint founder"
            kind = founder if victim.id in victim.founders else "joined server"
            self._note(victim.id, f"loses {'the folder' if keeps else 'all files'} of a {kind}")
            victim.wipe(keeps_member_file=keeps)

    async def wipe_witness(self, victim: Server) -> None:
        """Commit writes on a bare majority. Then wipe one of it, and cut off the rest of it."""
        cluster, rng, network = self._cluster, self._rng, self._cluster.network
        if (leader := cluster.leader()) is None:
            return
        process = leader.process
        if rng.random() < 0.3:  # The others miss a change of the members, too.
            members = process.raft.configuration()
            with trio.move_on_after(2), suppress(ProposalRefused):
                while process.raft.configuration() == members:
                    await process.raft.changed()
        followers = [each for each in cluster.ids if each not in {leader.id, victim.id}]
        behind = rng.sample(followers, (len(cluster.ids) - 1) // 2)
        ahead = [each for each in cluster.ids if each not in behind]
        self._note("network", "cuts off", behind)
        network.partition(behind, ahead)
        for _ in range(rng.randint(1, 6)):
            await write(process, timeout_s=0.5)
        await self.wipe(victim)
        network.heal()
        if rng.random() < 0.4:
            await self._catch_up_halfway(victim, [s for s in cluster.servers if s.id in behind])
        ahead.remove(victim.id)
        self._note("network", "cuts off only", ahead)
        network.partition(ahead, [*behind, victim.id])
        await trio.sleep(rng.uniform(2, 6))
        self._note("network", "heals")
        network.heal()

    async def _catch_up_halfway(self, victim: Server, behind: list[Server]) -> None:
        """Return when ``victim`` has an entry. The servers ``behind`` can write none meanwhile."""
        for server in behind:
            server.files.full_writes = range(2**62)
        with trio.move_on_after(3):
            while not (victim.raft and victim.raft.last_index):  # noqa: ASYNC110
                await trio.sleep(0.05)
        for server in behind:
            server.files.full_writes = set()

    async def wipe_elector(self, victim: Server) -> None:
        """Let ``victim`` elect a new leader and forget that. Then only the old leader reaches it."""
        cluster, network = self._cluster, self._cluster.network
        old = cluster.leader()
        if old in {None, victim}:
            return
        # A leader whose clock is slow, or whose machine was suspended, does not step down in time.
        self._note(old.id, "is cut off, and goes on leading")
        old.process.extend_lease(7)
        network.isolate(old.id)
        with trio.move_on_after(4):
            while cluster.leader() in {None, old}:  # noqa: ASYNC110
                await trio.sleep(0.2)
            await write(cluster.leader().process, timeout_s=0.5)
        await self.wipe(victim)
        network.heal()
        network.partition([old.id, victim.id], set(cluster.ids) - {old.id, victim.id})
        await trio.sleep(3)
        self._note("network", "heals")
        network.heal()

    async def swap_folder(self, victim: Server) -> None:
        """Give ``victim`` the folder that its key has in another cluster."""
        cluster, rng = self._cluster, self._rng
        if not self._may_lose(victim):
            return
        common = rng.choice([each for each in cluster.ids if each != victim.id])
        ids = rng.choice(
            [[victim.id], [victim.id], [IDS[-1], victim.id], [IDS[-1], victim.id, common]]
        )
        other = await self._member_of_new_cluster(ids, victim)
        records = self._records()
        # A missing ID is never a mismatch. Between members, an unsettled one is none either.
        if not self._may_lose(victim) or not all(record.cluster_id for record in records):
            return
        if common in ids:
            if not all(r.is_settled for r in records) or not all(
                s.is_whole for s in cluster.servers
            ):
                return
            self._twin = other.history
        is_member = any(each.has(victim.id) for each in cluster.configurations())
        self._note(victim.id, f"gets a foreign folder {'as' if is_member else 'as no'} member", ids)
        victim.replace_folder(
            other.files, other.history, keeps_member_file=self._keeps_member_file()
        )

    async def _member_of_new_cluster(self, ids: list[str], victim: Server) -> Server:
        """Run a cluster of ``ids`` in a network of its own, and return its server of ``victim``."""
        cluster = self._cluster
        quick = RaftConfig(heartbeat_timeout_s=0.3, leader_lease_timeout_s=0.3)
        profile = replace(
            cluster.profile, founders=1, delay_s=0, raft=quick, founding_s=0, timeout_spread=0
        )
        async with trio.open_nursery() as nursery:
            other = Cluster(nursery, self._rng, cluster.journal, profile, ids)
            nursery.start_soon(Administrator(other).run)
            for server in other.servers:
                while not (server.raft and await write(server.process)):  # noqa: ASYNC110
                    await trio.sleep(0.1)
            for server in other.servers:
                server.crash()
            nursery.cancel_scope.cancel()
        return other.servers[ids.index(victim.id)]

    async def downgrade(self, victim: Server) -> None:
        """Restart one server or all with the folders of a release that had no cluster IDs."""
        servers = self._cluster.servers
        if any(server.has_lost for server in servers):  # That release did not survive a loss.
            return
        if self._cluster.profile.founders == 2 and not self._cluster.history.order:
            return  # A founder with only the first entry looks wiped, and two tolerate no loss.
        self._note("nemesis", "brings back folders of the earlier release")
        for server in self._rng.choice([servers, servers, [victim]]):
            server.is_whole &= bool(server.raft and server.raft.applied_index > 1)
            server.crash()
            for directory, path in [(FOLDER, f"{FOLDER}/CLUSTER"), ("/", MEMBER_FILE)]:
                if server.files.exists(path):
                    server.files.unlink(path)
                    server.files.sync_directory(directory)
