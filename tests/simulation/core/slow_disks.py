"""Seeds in which only disks fail, so that the rules of ``core.disk_pace`` can be checked with time limits."""

import random
from collections.abc import Iterable

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.ready import Role
from tests.simulation.core.naive_spec import NaiveSpec
from tests.simulation.core.profile import Profile
from tests.simulation.core.server import Server
from tests.simulation.core.violation import violated
from tests.simulation.core.world import World

STAYS = "a leader stays if no other can do better"
SUCCEEDS = "slow writes succeed"
RESUMES = "writes resume without a hanging disk"
ELECTS = "slow disks elect a leader"
_SLOW_S = 1.5
_ELECTION_S = 30.0
"""Allows for three split votes."""
_RESUME_S = 15.0


class SlowDisks:
    """One seed. Its election timeouts are one second."""

    def __init__(self, seed: int) -> None:
        self._dice = dice = random.Random(f"slow disks {seed}")
        profile = Profile(
            voters=(1, 2, 3, 5)[seed % 4],
            nonvoters=dice.choice((0, 0, 2)),
            raft=RaftConfig(leader_lease_timeout_s=dice.choice((0.5, 1.0))),
            latency_s=dice.choice(((0.0005, 0.005), (0.01, 0.05))),
            call_timeout_s=10.0,
        )
        self.world = World(seed, profile, tracer=NaiveSpec().judge if seed % 5 == 0 else None)
        self._voters = self.world.everyone[: profile.voters]

    def run(self) -> None:
        """Raise ``Violation`` if a rule is broken."""
        world, dice = self.world, self._dice
        choices = dice.choice(((_SLOW_S,), (_SLOW_S,), (0.0, 0.6, _SLOW_S), (0.0, 2 * _SLOW_S)))
        world.sync_s = {server.id: dice.choice(choices) for server in world.everyone}
        world.start()
        leader = self._elected()
        self._check_stays(leader, ())
        leader.crash()
        world.push(world.now + dice.choice((0.1, 3.0)), world.restart, leader)
        leader = self._elected()
        self._run_for(10.0)

        world.sync_s = {server.id: dice.choice((0.0, 0.6)) for server in world.everyone}
        others = [voter for voter in self._voters if voter is not leader]
        # Too few disks are left for a majority.
        count = dice.randint(len(others) // 2, len(others))
        self._check_stays(leader, [leader, *dice.sample(others, count)])
        self._check_stays(leader, others[:1])
        if len(others) > 1:
            self._check_resumes(leader)

    def _run_for(self, seconds: float) -> None:
        world, end = self.world, self.world.now + seconds
        world.push(end, lambda _: None, None)
        world.run_until(lambda: world.now >= end)

    def _leaders(self) -> list[Server]:
        return [each for each in self._voters if each.machine and each.role is Role.LEADER]

    def _elected(self) -> Server:
        end = self.world.now + _ELECTION_S
        while self.world.now < end:
            self._run_for(0.1)
            for leader in self._leaders():
                if all(
                    voter.status().leader == leader.id for voter in self._voters if voter.machine
                ):
                    return leader
        return violated(ELECTS, f"no leader with syncs of {self.world.sync_s}")

    def _check_stays(self, leader: Server, hanging: Iterable[Server]) -> None:
        """Write for 12 s while some disks hang. The disks return one by one."""
        world, term, end = self.world, leader.hard_state.term, self.world.now + 12.0
        world.stuck_disks = {server.id for server in hanging}
        while world.now < end:
            if not world.workload.write(leader):
                violated(STAYS, f"{leader.id} takes no write; {world.stuck_disks} hang")
            self._run_for(self._dice.expovariate(4))
        for server in hanging:
            world.stuck_disks.discard(server.id)
            server.writing.hasten_sync()
            self._run_for(self._dice.random())
        self._run_for(1 + 3 * max(world.sync_s.values()))
        status = leader.status()
        if (status.role, status.term) != (Role.LEADER, term):
            violated(STAYS, f"the leader of term {term} has become {status}")
        if status.applied_index < status.last_index:
            violated(SUCCEEDS, str(status))

    def _check_resumes(self, stalled: Server) -> None:
        world, end = self.world, self.world.now + _RESUME_S
        world.stuck_disks.add(stalled.id)
        written: dict[Server, int] = {}
        while world.now < end:
            if any(each.status().applied_index >= index for each, index in written.items()):
                return
            for leader in self._leaders():
                if world.workload.write(leader):
                    written.setdefault(leader, leader.status().last_index)
            self._run_for(0.1)
        violated(RESUMES, f"no leader has applied a write since the disk of {stalled.id} hangs")


def seeds_with_slow_disks(seeds: Iterable[int] = range(60)) -> None:
    for seed in seeds:
        SlowDisks(seed).run()
