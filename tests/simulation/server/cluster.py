"""The servers of one cluster, and how many folders it can lose."""

from collections.abc import Collection
from random import Random

import trio

from raft_over_libp2p import Configuration, ServerID
from raft_over_libp2p.core.membership import PlacedConfiguration
from tests.simulation.server.history import History
from tests.simulation.server.journal import Journal
from tests.simulation.server.profiles import Profile
from tests.simulation.server.seams import Network
from tests.simulation.server.server import Server
from tests.support.raft.timeouts import draw_timeouts

_SHORTEST_TIMEOUT_S = 0.3
"""More than the slowest disk needs for a write."""


class Cluster:
    def __init__(
        self,
        nursery: trio.Nursery,
        rng: Random,
        journal: Journal,
        profile: Profile,
        ids: list[ServerID],
    ) -> None:
        self.nursery = nursery
        self.rng = rng
        self.journal = journal
        self.profile = profile
        self.network = Network(profile, journal)
        self.history = History(journal)
        self.ids = ids
        founders = ids[: profile.founders]
        self.servers = [Server(self, each, founders) for each in ids]
        self.planned_voters: Collection[ServerID] = ()
        """The voters after the change that the operator is making."""
        self.non_voters: set[ServerID] = set()
        """The servers that the operator wants as members without a vote."""
        self._committed = PlacedConfiguration(1, Configuration.of_voters(*founders))
        if profile.timeout_spread:
            # Without pre-votes, a candidate that lags ends each term whose election outlasts its timeout.
            round_trips = 4 if profile.raft.pre_vote_disabled else 1
            floor_s = max(_SHORTEST_TIMEOUT_S, round_trips * 2 * profile.delay_s)
            bases = [profile.raft] * len(ids)
            configs = draw_timeouts(rng, bases, floor_s, spread=profile.timeout_spread)
            for server, config in zip(self.servers, configs, strict=True):
                server.config = config
        for server in self.servers:
            if not profile.founding_s:
                server.start()
                continue
            server.start_after(rng.uniform(0, profile.founding_s))
            if rng.random() < 0.5:
                server.crash_after_changes(rng.randint(1, 60))

    def begin_history(self, history: History, members: Configuration) -> None:
        """Continue as the cluster that a recovery has made."""
        self.history, self._committed = history, PlacedConfiguration(1, members)

    def running(self) -> list[Server]:
        return [server for server in self.servers if server.raft and not server.is_foreign]

    def leader(self) -> Server | None:
        leaders = [server for server in self.running() if server.raft.is_leader]
        return max(leaders, key=lambda server: server.raft.current_term, default=None)

    def configurations(self) -> list[Configuration]:
        """Return the newest configuration that is known to be committed, and all later ones."""
        for server in self.running():
            placed = server.configuration()
            if self._committed.index < placed.index <= server.raft.commit_index:
                self._committed = placed
        known = [server.configuration() for server in self.servers if not server.is_foreign]
        later = [placed for placed in known if placed.index > self._committed.index]
        return [placed.configuration for placed in (self._committed, *later)]

    def has_majority(self, voters: Collection[ServerID], without: Server | None = None) -> bool:
        whole = [s for s in self.servers if s.id in voters and s.is_whole and s is not without]
        return 2 * len(whole) > len(voters)

    def tolerates_loss_of(self, server: Server) -> bool:
        """Return whether each set of voters that may come into force keeps a majority of folders."""
        groups = [self.planned_voters]
        for configuration in self.configurations():
            voters = configuration.voters
            groups += [{*voters, member} for member in configuration.ids]
        return all(self.has_majority(group, server) for group in groups if server.id in group)
