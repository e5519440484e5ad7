"""Check liveness at the end of a run: without faults, the cluster must make progress again."""

from __future__ import annotations

import dataclasses
import math
from typing import TYPE_CHECKING

from raft_over_libp2p.core.ready import Role
from tests.simulation.core.go_disk import GoDisk
from tests.simulation.core.go_refusals import nobody_electable_without_go
from tests.simulation.core.go_server import GoServer
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.server import Server
    from tests.simulation.core.world import World


_STALL_S = 10.0
"""Maximum time without progress, in addition to the time limit of a lost call."""
_DUEL_S = 30.0
"""Additional time if pre-vote is disabled. Then a server that does not know of its removal still campaigns,
and gets votes of servers with outdated logs (thesis 4.2.3), so some elections fail."""
_GO_BACK_OFF_S = 11.0
"""Maximum time until a Go leader tries to reach a peer again."""
_RECOVERY_S = 120.0
"""Time limit for the recovery, in addition to the time for sending the longest log."""
_ROUND_TRIP_S = 0.3
"""Time for one AppendEntries call, including the writes of leader and follower."""
_ASK_EVERY_S = 0.2
_WRITE_EVERY_S = 2.0
"""Long enough to catch up with one entry per round trip. A write may be lost with its leader."""


class Recovery:
    """Ends all faults and requires progress: first a read, then a write."""

    def __init__(self, world: World) -> None:
        self.world = world
        self._healed_at = world.now
        self._asked_at = self._wrote_at = -math.inf
        self._reads_done = world.clients.reads_done
        self._fresh: list[bytes] = []
        self._held: Server | None = None
        self._longest_log = max(len(server.disk.image) for server in world.everyone)
        self._progress = 0
        self._progress_at = world.now

    def demand(self) -> None:
        """End all faults, and run until the cluster has recovered.

        Raises:
            Violation: the cluster did not recover within the time limit.

        """
        self._heal()
        self.world.run_until(self._is_well)
        self.world.recovery_s = self.world.now - self._healed_at
        self.world.clients.final()

    def _heal(self) -> None:
        world = self.world
        world.tell("all faults end")
        world.has_faults = False
        world.profile = dataclasses.replace(
            world.profile,
            drop=0.0,
            duplicate=0.0,
            slow_network=0.0,
            slow_disk=0.0,
            crash_at_write=0.0,
            slow_snapshot=0.0,
            snapshot_broken=0.0,
            snapshot_damaged=0.0,
            snapshot_fails=0.0,
        )
        world.network.blocked.clear()
        world.network.extra_s.clear()
        world.full_until.clear()
        for server in world.everyone:
            if server.machine is None:
                world.restart(server)
            elif server.is_paused:
                server.resume()
            server.writing.hasten_sync()
        # A crash ends all connections of a process, so its peers notice when it is connected again.
        for source, target in world.unheard:
            world.network.connect(source, target)
        self._hold_a_go_voter()

    def _hold_a_go_voter(self) -> None:
        """Block one Go voter, as if it received a snapshot without an end. The others must recover.

        A blocked voter answers only heartbeats.
        """
        world = self.world
        latest = world.commitment.entries.latest.configuration
        voters = [world.servers[voter] for voter in latest.voters]
        followers = [v for v in voters if v.is_go and v.role is Role.FOLLOWER]
        if len(voters) > 2 and followers and world.dice.random() < 0.5:
            self._held = world.dice.choice(followers)
            self._held.hold()
            world.marks["Go: a voter held while the others recover"] += 1
            world.tell(f"{self._held.id}'s main loop stands still")

    def _is_well(self) -> bool:
        world = self.world
        # Stored entries count, because nothing is committed while a majority is catching up.
        progress = len(world.commitment.entries) + sum(
            server.applied + len(server.disk.image) for server in world.everyone
        )
        # The sum decreases when a leader replaces a long tail, entry by entry.
        if progress != self._progress:
            self._progress, self._progress_at = progress, world.now
        if self._is_late() and self._is_excused():
            return True
        if any(payload in world.clients.acknowledged for payload in self._fresh):
            self._release_held()
            return self._are_level() and not any(server.reads for server in world.everyone)
        if world.now - self._asked_at > _ASK_EVERY_S:
            self._asked_at = world.now
            for server in world.everyone:
                if server.role is Role.LEADER and server.machine is not None:
                    world.workload.read(server)
                    # Without any write, a new leader must serve reads and send its commit index
                    # to all members. (A Go leader does not support reads.)
                    has_read = world.clients.reads_done > self._reads_done or server.is_go
                    is_time = world.now - self._wrote_at > _WRITE_EVERY_S
                    if has_read and is_time and (self._fresh or self._are_level()):
                        self._wrote_at = world.now
                        self._fresh += world.workload.write(server)
        return False

    def _is_late(self) -> bool:
        world = self.world
        stall_s = world.profile.call_timeout_s + _STALL_S
        if world.profile.go_peers:
            stall_s += _GO_BACK_OFF_S
        if world.profile.raft.pre_vote_disabled:
            stall_s += _DUEL_S
        is_stalled = world.now - self._progress_at > stall_s
        # A leader commits nothing new while its followers lack the whole log.
        calls = self._longest_log / world.profile.raft.max_append_entries
        limit_s = _RECOVERY_S + calls * _ROUND_TRIP_S
        return is_stalled or world.now - self._healed_at > limit_s

    def _is_excused(self) -> bool:
        """Return whether Go peers cause the stall; otherwise raise ``Violation``.

        If the cluster needs the blocked voter, unblock it, allow more time, and return False.
        """
        if self._is_held_needed():
            self._release_held()
            self._progress_at = self._healed_at = self.world.now
            return False
        if not self._is_gos_own_stall():
            self._report()
        return True

    def _release_held(self) -> None:
        if self._held is not None:
            self._held.release()
            self._held = None

    def _is_held_needed(self) -> bool:
        """Return whether too few voters accept entries without the blocked one."""
        if self._held is None:
            return False
        unable = {self._held.id, *(s.id for s in self.world.everyone if self._refuses_entries(s))}
        latest = [server.log.latest.configuration for server in self.world.everyone]
        return any(
            c.is_voter(self._held.id) and len(set(c.voters) - unable) < c.quorum() for c in latest
        )

    def _is_blocked_by_go(self) -> bool:
        """Return whether a leader's majority needs a Go peer that refuses all entries."""
        for leader in self.world.everyone:
            if leader.role is Role.LEADER:
                configuration = leader.log.latest.configuration
                voters = [self.world.servers[voter] for voter in configuration.voters]
                able = [v for v in voters if not v.is_go or not self._refuses_entries(v)]
                return len(able) < configuration.quorum()
        return False

    def _refuses_entries(self, server: Server) -> bool:
        """Return whether ``server`` refuses all entries until the others have committed without it.

        Such a server has a restored snapshot that was not committed (mixed-cluster rule 11), or it is a
        Go peer whose log after its snapshot conflicts with the cluster's (rule 15).
        """
        agreed = self.world.commitment.entries
        if server.began_with in agreed.restored and not agreed.holds(*server.began_with):
            return True
        if isinstance(server, GoServer) and server.is_blind_to_snapshot:
            return True
        if not isinstance(server.disk, GoDisk) or not server.disk.store or not agreed:
            return False
        first = server.disk.store[min(server.disk.store)]
        leaders = (server.log for server in self.world.everyone if server.role is Role.LEADER)
        if any(
            len(log) >= first.index > 1 and not log.holds(first.index, first.term)
            for log in leaders
        ):
            return True
        if first.index <= len(agreed):
            return first.index > 1 and not agreed.holds(first.index, first.term)
        return first.term < agreed[-1].term

    def _is_gos_own_stall(self) -> bool:
        world = self.world
        if self._is_left_to_go():
            world.marks["Go: a leader leaves a Go peer behind"] += 1
            return True
        if self._is_blocked_by_go():
            world.marks["Go: a majority needs a voter that refuses all entries"] += 1
            return True
        if nobody_electable_without_go(world, self._held):
            world.marks["Go: its voters refuse all who could lead"] += 1
            return True
        return False

    def _is_left_to_go(self) -> bool:
        """Return whether a Go peer leads, and cannot update any of the servers that are behind.

        A Go leader never repairs a Go follower with a stale tail after its snapshot, or with a hole in
        its log; a Python leader does (mixed-cluster rule 15). While it has its whole log, it also sends
        no snapshot to a server whose restored snapshot was never committed (rule 11).
        """
        world = self.world
        for leader in world.everyone:
            if leader.is_go and leader.role is Role.LEADER:
                last = leader.log[-1]
                members = [world.servers[member] for member in leader.log.latest.configuration.ids]
                behind = [
                    member
                    for member in members
                    if member is not self._held
                    and not (self._is_level(member) and member.disk.holds(last.index, last.term))
                ]
                return bool(behind) and all(server.is_go or server.is_astray for server in behind)
        return False

    def _are_level(self) -> bool:
        return all(self._is_level(server) for server in self.world.everyone)

    def _is_level(self, server: Server) -> bool:
        """Return whether ``server`` has applied all committed entries, if it is a member."""
        if server is self._held:
            return True
        commitment = self.world.commitment
        agreed = len(commitment.entries)
        if not commitment.entries.latest.configuration.has(server.id):
            return True
        if server.applied != agreed or server.is_astray:
            return False
        if server.digest != commitment.digests[agreed]:
            violated("recovery", f"{server.id}'s state at {agreed} is another than the replay")
        return True

    def _report(self) -> None:
        world = self.world
        states = "; ".join(
            f"{server.id} {server.role.value}, term {server.hard_state.term}, log {len(server.log)}, "
            f"applied {server.applied}, owes {len(server.inbound)} answers, "
            f"goes by {server.log.latest}"
            for server in world.everyone
        )
        violated(
            "recovery",
            f"{world.now - self._healed_at:.1f} s after the last fault, "
            f"{world.now - self._progress_at:.1f} s without progress, {len(self._fresh)} fresh "
            f"writes, {len(world.commitment.entries)} committed. {states}",
        )
