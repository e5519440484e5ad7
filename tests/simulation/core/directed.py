"""A simulated cluster without random faults. Tests cut links and kill servers step by step."""

from collections.abc import Callable
from dataclasses import replace

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.core.messages import AppendEntriesRequest
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.types import Index, ServerID
from tests.simulation.core.administrator import Administrator
from tests.simulation.core.network import KINDS
from tests.simulation.core.profile import Profile
from tests.simulation.core.server import Server
from tests.simulation.core.violation import violated
from tests.simulation.core.world import World
from tests.support.raft.traced_machine import Tracer

_LATENCY_S = (0.001, 0.002)


class Directed:
    """A cluster of ``s1``, ``s2`` ... By default, it sends one entry in a message and has no pre-vote."""

    def __init__(
        self,
        voters: int = 3,
        *,
        nonvoters: int = 0,
        spares: int = 0,
        pre_vote_disabled: bool = True,
        trailing_logs: int = 10240,
        max_append_entries: int = 1,
        call_timeout_s: float = 10.0,
        tracer: Tracer | None = None,
    ) -> None:
        raft = RaftConfig(
            max_append_entries=max_append_entries,
            max_inflight_appends=1,
            pre_vote_disabled=pre_vote_disabled,
            trailing_logs=trailing_logs,
        )
        profile = Profile(
            voters=voters,
            nonvoters=nonvoters,
            spares=spares,
            raft=raft,
            latency_s=_LATENCY_S,
            call_timeout_s=call_timeout_s,
            flush_s=(0.0005, 0.001),
        )
        self.world = World(1, profile, tracer=tracer)
        self.world.start()
        self._administrator = Administrator(self.world)

    def server(self, number: int) -> Server:
        """Return ``s<number>``."""
        return self.world.servers[ServerID(f"s{number}")]

    def run_for(self, seconds: float) -> None:
        world, end = self.world, self.world.now + seconds
        world.push(end, lambda _: None, None)
        world.run_until(lambda: world.now >= end)

    def wait_for(self, is_so: Callable[[], bool], what: str, within_s: float = 30.0) -> None:
        """Run the simulation until ``is_so()`` returns true.

        Raises:
            Violation: the time limit has passed.

        """
        world, end = self.world, self.world.now + within_s
        world.push(end, lambda _: None, None)
        world.run_until(lambda: is_so() or world.now >= end)
        if not is_so():
            violated("scenario", f"waited for {what} in vain")

    def elect(self, number: int) -> Server:
        """Elect ``s<number>``, and let its first messages as leader arrive."""
        chosen = self.elect_at_once(number)
        self.run_for(0.05)
        return chosen

    def elect_at_once(self, number: int) -> Server:
        """Elect ``s<number>``, and return before its first messages as leader arrive.

        Servers that would campaign earlier are restarted, so that they draw new election timeouts.
        """
        chosen = self.server(number)
        world = self.world
        for _ in range(1000):
            if chosen.role is Role.FOLLOWER:
                self._hold_back_others(chosen)
            if self._comes_to_lead(chosen, world.now + 0.01):
                return chosen
        return violated("scenario", f"{chosen.id} was not elected")

    def _comes_to_lead(self, chosen: Server, end: float) -> bool:
        world = self.world
        world.push(end, lambda _: None, None)
        world.run_until(lambda: chosen.role is Role.LEADER or world.now >= end)
        return chosen.role is Role.LEADER

    def _hold_back_others(self, chosen: Server) -> None:
        for server in self.world.everyone:
            if server is not chosen and server.machine is not None:
                while self._campaigns_at(server) < self._campaigns_at(chosen) + 0.05:
                    self.restart(server)

    def _campaigns_at(self, server: Server) -> float:
        machine = server.machine
        if machine is None:
            violated("simulator", f"{server.id} is down")
        return (machine.next_timer() - server.clock_offset) / server.clock_rate

    def cut(self, numbers: set[int], others: set[int]) -> None:
        """Block all messages between ``numbers`` and ``others``."""
        for a in numbers:
            for b in others:
                one, two = self.server(a).id, self.server(b).id
                self.world.network.blocked |= {(one, two), (two, one)}

    def cut_one_way(self, source: int, target: int) -> None:
        """Block all messages from ``source`` to ``target``."""
        self.world.network.blocked.add((self.server(source).id, self.server(target).id))

    def heal(self) -> None:
        """Unblock all links."""
        self.world.network.blocked.clear()

    def reset(self, numbers: set[int], others: set[int]) -> None:
        """Reset all streams between the two sides, so that their open calls fail now."""
        network = self.world.network
        for a in numbers:
            for b in others:
                one, two = self.server(a), self.server(b)
                for kind in KINDS:
                    network.reset_streams(one, two, kind)
                    network.reset_streams(two, one, kind)

    def slow(self, source: int, target: int, seconds: float) -> None:
        """Add ``seconds`` to the latency from ``source`` to ``target``."""
        self.world.network.extra_s[self.server(source).id, self.server(target).id] = seconds

    def hold_disk(self, server: Server) -> None:
        """Start no more syncs on ``server``, so that its writes do not become durable."""
        self.world.stuck_disks.add(server.id)

    def release_disk(self, server: Server) -> None:
        """Allow syncs on ``server`` again, and sync its pending writes."""
        self.world.stuck_disks.discard(server.id)
        server.writing.hasten_sync()

    @staticmethod
    def kill(server: Server) -> None:
        """Kill ``server``; it stays down until :meth:`restart`."""
        server.crash()

    @staticmethod
    def restart(server: Server) -> None:
        """Start ``server`` again; kill it first if it is running."""
        server.crash()
        server.start()

    def write(self, server: Server) -> bytes:
        """Propose one entry to ``server``, which must be the leader; return its payload."""
        (payload,) = self.world.workload.write(server)
        return payload

    def change(self, server: Server, kind: ChangeKind, number: int) -> bool:
        """Propose a membership change of ``s<number>``; return whether ``server`` accepted it."""
        return self._administrator.change(server, kind, self.server(number).id)

    def compact(self, server: Server) -> None:
        """Take a snapshot on ``server``, and wait until the log is compacted."""
        if server.machine is None:
            violated("simulator", f"{server.id} is down")
        server.machine.snapshot_now(server.local_now())
        server.turn()
        first = server.log.first
        self.wait_for(lambda: server.disk.removed_upto > first, f"{server.id} to compact its log")

    def slow_snapshots(self) -> None:
        """From now on, delay the sending, the arrival and the storing of snapshots by up to 3 s each."""
        self.world.profile = replace(self.world.profile, slow_snapshot=1.0)

    def late_append(
        self, source: Server, target: Server, after: int, commit_index: int | None = None
    ) -> None:
        """Deliver a late AppendEntries of ``source``, with all of its entries after ``after``."""
        entries = tuple(source.log[after:])
        request = AppendEntriesRequest(
            term=source.hard_state.term,
            leader=source.id,
            prev_log_index=Index(after),
            prev_log_term=source.log[after - 1].term,
            entries=entries,
            leader_commit_index=Index(
                after + len(entries) if commit_index is None else commit_index
            ),
        )
        self.world.network.send_unasked(source, target, request)
