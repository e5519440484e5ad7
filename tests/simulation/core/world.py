"""A simulated cluster. It has one event queue, and its seed determines the whole run."""

import heapq
import random
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from typing import Any

from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.types import (
    NO_TERM,
    Configuration,
    Index,
    LogEntry,
    LogType,
    ServerID,
    Suffrage,
    Term,
)
from raft_over_libp2p.types import (
    Server as Member,
)
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.simulation.core.administrator import Administrator
from tests.simulation.core.check_clients import ClientCheck
from tests.simulation.core.check_commitment import CommitmentCheck
from tests.simulation.core.check_durability import DurabilityCheck
from tests.simulation.core.check_elections import ElectionCheck
from tests.simulation.core.check_logs import LogCheck
from tests.simulation.core.check_membership import MembershipCheck
from tests.simulation.core.check_snapshots import SnapshotCheck
from tests.simulation.core.clients import Clients
from tests.simulation.core.go_fault import GoFault
from tests.simulation.core.go_server import GoServer
from tests.simulation.core.nemesis import Nemesis
from tests.simulation.core.network import Network
from tests.simulation.core.profile import Profile
from tests.simulation.core.rare_worlds import draw_rare
from tests.simulation.core.real_disk_profile import RealDiskProfile
from tests.simulation.core.recovery import Recovery
from tests.simulation.core.server import Server
from tests.simulation.core.small_limits import small_limits
from tests.simulation.core.storms import Storms, draw_storms
from tests.simulation.core.violation import Violation
from tests.support.raft.traced_machine import TracedMachine, Tracer


class World:
    """The servers, their network, their clients and the checkers."""

    def __init__(
        self,
        seed: int,
        profile: Profile | None = None,
        *,
        machine_type: Callable[..., Machine] = Machine,
        story: Callable[[str], None] | None = None,
        tracer: Tracer | None = None,
    ) -> None:
        """Build the cluster of ``seed``.

        ``story`` gets a line for each event, and ``tracer`` gets each transition of a core.
        """
        self.seed = seed
        self.dice = random.Random(seed)
        if profile is None:
            profile = Profile.draw_mixed(self.dice, random.Random(f"go {seed}"))
            profile = replace(
                profile, real_disk=RealDiskProfile.draw(seed), storms=draw_storms(seed)
            )
            profile = draw_rare(profile, random.Random(f"rare {seed}"))
        self.disk_dice = random.Random(f"disk {seed}")
        """Random choices for real storage code. A separate generator keeps the other seeds the same."""
        self.profile = profile
        # The naive specification does not model the no-ops that a leader appends for Go peers (rule 15).
        is_traced = tracer is not None and not profile.go_peers
        self.machine_type = (
            partial(TracedMachine, tracer=tracer) if is_traced else machine_type  # type: ignore[arg-type]
        )
        self.story = story
        self.now = 0.0
        self.steps = 0
        self.recovery_s = 0.0
        self.has_faults = True
        self.lasts_until = 0.0
        """Earliest end of the faults, regardless of the number of events."""
        self.watch: Callable[[], None] | None = None
        """Called after each event."""
        self.marks: Counter[str] = Counter()
        """Number of times that each rare event occurred, to detect kinds that never occur."""
        self.full_until: dict[ServerID, float] = {}
        """Time at which each full disk has space again."""
        self.unheard: list[tuple[Server, Server]] = []
        """Pairs of a server and a restarted peer whose new connection was not reported to the server."""
        self.stuck_disks: set[ServerID] = set()
        """Servers whose disks do not sync, so that their writes wait."""
        self.sync_s: dict[ServerID, float] = {}
        """The time that each sync of a slow disk takes in addition."""
        self._heap: list[tuple[float, int, Callable[[Any], None], Any]] = []
        self._pushed = 0

        members = self._members()
        self.commitment = CommitmentCheck()
        self.elections = ElectionCheck(self.commitment)
        self.logs = LogCheck(self.commitment)
        self.membership = MembershipCheck(self.commitment)
        self.snapshots = SnapshotCheck(self.commitment)
        self.durability = DurabilityCheck(
            self.elections, self.logs, self.commitment, self.snapshots
        )
        self.clients = ClientCheck(self.commitment)
        self.network = Network(self)
        self.everyone = self._servers(members)
        self.servers = {server.id: server for server in self.everyone}
        self.stranger = Server(self, ServerID("stranger"), HardState(NO_TERM), [])
        self.workload = Clients(self)

    def _members(self) -> tuple[Member, ...]:
        profile = self.profile
        members = []
        for number in range(1, profile.voters + profile.nonvoters + 1):
            server_id = ServerID(f"s{number}")
            suffrage = Suffrage.VOTER if number <= profile.voters else Suffrage.NONVOTER
            members.append(Member(server_id, server_id, suffrage))
        return tuple(members)

    def _servers(self, members: tuple[Member, ...]) -> list[Server]:
        bootstrap = LogEntry(
            Index(1),
            Term(1),
            LogType.CONFIGURATION,
            GoConfigurationCodec().encode(Configuration(members)),
        )
        self.logs.entries("bootstrap", NO_TERM, [bootstrap])
        bootstrapped = len(members) - self.profile.blank
        servers: list[Server] = []
        for number, member in enumerate(members):
            kind = GoServer if number in self.profile.go_peers else Server
            if number < bootstrapped:
                server = kind(self, member.id, HardState(Term(1)), [bootstrap])
            else:
                server = kind(self, member.id, HardState(NO_TERM), [])
            servers.append(server)
        for number in range(len(members), len(members) + self.profile.spares):
            kind = GoServer if number in self.profile.go_peers else Server
            servers.append(kind(self, ServerID(f"s{number + 1}"), HardState(NO_TERM), []))
        for server in servers:
            drift = self.profile.clock_drift
            server.clock_rate = 1.0 + drift * (2.0 * self.dice.random() - 1.0)
        return servers

    def is_go(self, server_id: ServerID) -> bool:
        return self.servers[server_id].is_go

    # -- events

    def push(self, at: float, action: Callable[[Any], None], argument: Any) -> None:
        """Schedule ``action(argument)`` for the time ``at``."""
        self._pushed += 1
        heapq.heappush(self._heap, (at, self._pushed, action, argument))

    def tell(self, what: str) -> None:
        """Pass a line to ``story``, if there is one."""
        if self.story is not None:
            self.story(f"{self.now:10.6f} {what}")

    def run(self, steps: int) -> None:
        """Run with faults for at least ``steps`` events, then check that the cluster recovers.

        Raises:
            Violation: a checker found a broken rule, or the core raised an exception.

        """
        try:
            with small_limits() if self.profile.has_small_limits else nullcontext():
                self.start()
                Nemesis(self)
                Storms(self)
                Administrator(self)
                self.push(self.now, self.workload.run, None)
                self.run_until(lambda: self.steps >= steps and self.now >= self.lasts_until)
                Recovery(self).demand()
        except Violation, GoFault:
            raise
        except Exception as error:
            # An exception in the core or the simulator fails this seed, but not the whole run.
            raise Violation("the core never raises", f"{type(error).__name__}: {error}") from error

    def start(self) -> None:
        for server in self.everyone:
            server.start()

    def run_until(self, is_done: Callable[[], bool]) -> None:
        """Process events until ``is_done`` returns true."""
        heap = self._heap
        while not is_done():
            self.now, _, action, argument = heapq.heappop(heap)
            self.steps += 1
            action(argument)
            if self.watch is not None:
                self.watch()

    # -- disks and crashes

    def fill_disk(self, server: Server, length_s: float) -> None:
        """Fill the disk of ``server`` for ``length_s`` seconds."""
        self.tell(f"{server.id}'s disk is full for {length_s:.3f} s")
        until = self.now + length_s
        self.full_until[server.id] = max(until, self.full_until.get(server.id, 0.0))

    def is_full(self, server: Server) -> bool:
        return self.now < self.full_until.get(server.id, 0.0)

    def crash(self, server: Server) -> None:
        """Crash ``server``, and restart it after a random time."""
        if server.machine is None or not self.has_faults:
            return
        server.crash()
        down_s = 0.02 * 250.0 ** self.dice.random()
        self.push(self.now + down_s, self.restart, server)

    def restart(self, server: Server) -> None:
        """Start ``server`` again, if it is still down."""
        if server.machine is not None:
            return
        self.network.gone.discard(server.id)
        self.tell(f"{server.id} starts with {len(server.disk.image)} entries")
        server.start()
        for other in self.everyone:
            if other is server:
                continue
            if self.dice.random() < 0.5:
                self.network.connect(other, server)
            else:
                self.unheard.append((other, server))
