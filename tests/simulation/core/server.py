"""A simulated process: a core (``Machine``) with a clock, a disk and a state machine."""

from __future__ import annotations

import math
from collections import deque
from typing import TYPE_CHECKING

from raft_over_libp2p.core.events import (
    Applied,
    Event,
    Persisted,
    RequestReceived,
    SnapshotStored,
    SpaceFreed,
)
from raft_over_libp2p.core.interfaces import InitialState
from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raft_over_libp2p.core.ready import (
    Call,
    HardState,
    LeaderChanged,
    Observation,
    ReadRefused,
    ReadState,
    Ready,
    Removed,
    Role,
    RoleChanged,
    TransferEnded,
)
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.errors import DiskFull, StorageError
from raft_over_libp2p.types import NO_TERM, CallID, Index, LogEntry, ServerID, Term, WriteID
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.simulation.core.check_heartbeats import HeartbeatCheck
from tests.simulation.core.check_loading import check_progress
from tests.simulation.core.check_transfers import TransferCheck
from tests.simulation.core.disk import Disk
from tests.simulation.core.entry_log import EntryLog
from tests.simulation.core.log_writing import LogWriting
from tests.simulation.core.moments import moments_of
from tests.simulation.core.network import Flight
from tests.simulation.core.real_disk import RealDisk
from tests.simulation.core.snapshot_keeping import SnapshotKeeping
from tests.simulation.core.snapshot_store import Snapshot, digest_after
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.world import World


_STATUS_EVERY_TURNS = 8
"""Turns between two status checks. A check takes about as long as an event."""
_MOST_SPINS = 100
PROBE_INTERVAL_S = 1.0


class Server:
    """A process that can crash and restart. ``machine`` is None while the process is down."""

    is_go = False
    """Whether this is a Go peer. Go peers open a stream for each call, and fewer checks apply to them."""

    def __init__(
        self, world: World, server_id: ServerID, hard_state: HardState, entries: list[LogEntry]
    ) -> None:
        self.world = world
        self.id = server_id
        self.config = world.profile.raft
        """The configuration of the running process, or of the next one while the server is down."""
        self.disk = self._new_disk(hard_state, entries)
        self.machine: Machine | None = None
        self.process = 0
        """Number of process starts. The calls of a process end with it."""
        self.core = 0
        """Incremented when a machine starts or ends. After a full disk, the process starts a new machine."""
        self.started_at = 0.0
        """Start time of the machine, on the world's clock."""
        self.clock_offset = 0.0
        self.clock_rate = 1.0
        # State of the process.
        self.outstanding: dict[CallID, Flight] = {}
        self.in_flight: dict[tuple[ServerID, int], int] = {}
        self.inbound: dict[CallID, Flight] = {}
        self.streams: dict[tuple[ServerID, int], deque[Flight]] = {}
        self.inbox: list[Event] = []
        self.is_paused = False
        self.applied = 0
        self.began_with = (0, NO_TERM)
        """Index and term of the snapshot that the state machine was restored from."""
        self.digest = 0
        """Checksum of the state machine after it applied the entry at ``applied``."""
        self.keeping = SnapshotKeeping(self)
        # State of the machine.
        self.log = EntryLog()
        """The machine's log: the durable log with all submitted writes."""
        self.hard_state = hard_state
        self.commit_index = 0
        self.agreed_configuration_index = 0
        """Index of the newest configuration that a machine on this disk knew to be committed."""
        self.acknowledged = (0, NO_TERM)
        """Index and term of the last entry that the server acknowledged."""
        self.transfers = TransferCheck(world.elections)
        self.role = Role.FOLLOWER
        self.leading_term: Term | None = None
        self.turn_appends = 0
        self.proposals: dict[int, tuple[Term, bytes]] = {}
        self.reads: dict[int, tuple[int, float]] = {}
        """Open reads by token: the smallest index that the read may return, and its start time."""
        self._heartbeats = HeartbeatCheck(hard_state.term)
        self._turn_is_due = False
        self._timer_at = math.inf
        self._sweep_is_due = False
        self._turns = 0
        self._spins = 0
        self.writing = LogWriting(self)

    def _new_disk(self, hard_state: HardState, entries: list[LogEntry]) -> Disk:
        agreed, retain = self.world.commitment.entries, self.world.profile.retain
        if (real := self.world.profile.real_disk) is not None:
            record = self._record_hard_state
            return RealDisk(self.world, real, self.id, hard_state, entries, record)
        return Disk(hard_state, entries, self._record_hard_state, agreed=agreed, retain=retain)

    def wipe(self) -> None:
        """Delete all data of a stopped server, including its vote."""
        if self.machine is not None:
            violated("simulator", f"{self.id} is wiped while it runs")
        self.disk = self._new_disk(HardState(NO_TERM), [])
        self.agreed_configuration_index = 0
        self.acknowledged = (0, NO_TERM)
        self.world.elections.forget(self.id)

    # -- start and stop

    def start(self) -> None:
        """Start the process with the durable state."""
        if self.machine is not None:
            violated("one incarnation", f"{self.id} is started while it runs")
        self.process += 1
        self.outstanding = {}
        self.in_flight = {}
        self._sweep_is_due = False
        self.inbox = []
        self.is_paused = False
        self.applied = self.digest = 0
        self.began_with = (0, NO_TERM)
        self.keeping = SnapshotKeeping(self)
        dice = self.world.dice
        # A monotonic clock starts at an arbitrary value.
        self.clock_offset = dice.random() * 1000.0 - self.world.now * self.clock_rate + 1.0
        self._start_machine(CallID(1), WriteID(1), is_disk_full=False)

    def _start_machine(
        self, first_call: CallID, first_write: WriteID, *, is_disk_full: bool
    ) -> None:
        self.core += 1
        self.started_at = self.world.now
        disk = self.disk
        disk.recover()
        newest = disk.snapshots.newest
        if newest is not None and newest.meta.index > self.applied:
            self.restore(newest)
        self.log = disk.image.clone()
        self.hard_state = disk.hard_state
        self.commit_index = self.applied
        self.role = Role.FOLLOWER
        self.leading_term = None
        self.turn_appends = 0
        self._heartbeats = HeartbeatCheck(disk.hard_state.term)
        self.proposals = {}
        self.reads = {}
        self.world.clients.history.crashed(self)
        self._turn_is_due = False
        self._timer_at = math.inf
        self.transfers = TransferCheck(self.world.elections)
        self.writing.machine_starts()
        covered = newest.meta.index if newest is not None else 0
        self.machine = self.world.machine_type(
            server_id=self.id,
            config=self.config,
            log=disk,
            initial=InitialState(
                hard_state=disk.hard_state,
                snapshot=newest.meta if newest is not None else None,
                configuration_entries=tuple(
                    disk.image[placed.index - 1]
                    for placed in disk.image.placed
                    if placed.index > covered
                ),
                applied_index=Index(self.applied),
                first_call=first_call,
                first_write=first_write,
                is_disk_full=is_disk_full,
                is_restoring=self.keeping.is_restoring,
            ),
            rng=self.world.dice,
            codec=GoConfigurationCodec(),
            now=self.local_now(),
        )
        self.check_status()
        self.turn()

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the state machine's state by ``snapshot``."""
        meta, commitment = snapshot.meta, self.world.commitment
        self.applied, self.digest = int(meta.index), snapshot.digest
        self.commit_index = self.applied
        self.began_with = (self.applied, meta.term)
        if commitment.entries.holds(*self.began_with):
            commitment.handed_out = max(commitment.handed_out, self.applied)

    @property
    def is_astray(self) -> bool:
        """Whether the state comes from a user's restored snapshot that conflicts with committed entries."""
        return self.world.commitment.entries.is_refuted(*self.began_with)

    def crash(self) -> None:
        """Kill the process. Unsynced writes may be lost."""
        if self.machine is None:
            return
        for moment in moments_of(self):
            self.world.marks[f"crash while {moment}"] += 1
        lost = self.disk.crash(self.world.dice)
        self.keeping.crash()
        self.world.marks["crash"] += 1
        if lost:
            self.world.marks["crash with writes lost"] += 1
        if self.world.story is not None:
            self.world.tell(f"{self.id} crashes and loses {lost} batches")
        self._end_machine()
        self.outstanding = {}
        self.inbox = []

    def _end_machine(self) -> None:
        self.machine = None
        self.core += 1
        self.role = Role.FOLLOWER
        self.world.network.forget_inbound(self)

    def run_out_of_space(self) -> None:
        """Handle a write that failed on a full disk: start a new machine from the durable state."""
        machine = self.machine
        if machine is None:
            return
        self.world.marks["disk full"] += 1
        for moment in moments_of(self):
            self.world.marks[f"new core while {moment}"] += 1
        if self.world.story is not None:
            self.world.tell(f"{self.id} has no space left and starts a new machine")
        next_call, next_write = machine.next_call, machine.next_write
        self.disk.fail_full(self.world.dice)
        for call in self.inbound:
            self.keeping.drop(call)
        self._end_machine()
        self.inbox = [
            event
            for event in self.inbox
            if not isinstance(event, Persisted | Applied | RequestReceived)
        ]
        self._start_machine(next_call, next_write, is_disk_full=True)
        self.world.push(self.world.now + PROBE_INTERVAL_S, self._probe_disk, self.core)

    def _probe_disk(self, core: int) -> None:
        """Check whether the disk has space again, as the driver does."""
        if core != self.core:
            return
        if self.world.is_full(self) or not self.disk.has_space():
            self.world.push(self.world.now + PROBE_INTERVAL_S, self._probe_disk, core)
        else:
            self.deliver(SpaceFreed())

    # -- time

    def local_now(self) -> float:
        return self.clock_offset + self.world.now * self.clock_rate

    def hold(self) -> None:
        """Pause the main loop if this is a Go peer."""

    def release(self) -> None:
        """Resume the main loop if this is a Go peer."""

    def begin_stream(self, flight: Flight) -> None:
        """Handle the header of an InstallSnapshot. Only Go peers read the snapshot in their main loop."""

    def end_stream(self, flight: Flight, *, whole: bool) -> None:
        """Handle the end or the reset of a snapshot stream. Only Go peers need it."""

    def pause(self) -> None:
        """Stop the process, as SIGSTOP does."""
        self.is_paused = True

    def resume(self) -> None:
        """Handle the events that arrived meanwhile, and then the timers that are due."""
        self.is_paused = False
        if self.machine is not None:
            self._take_in(self.core)

    def _arm_timer(self) -> None:
        machine = self.machine
        if machine is None:
            return
        deadline = machine.next_timer()
        if deadline == math.inf:
            return
        world = self.world
        at = (deadline - self.clock_offset) / self.clock_rate
        if at <= world.now:
            self._spins += 1
            if self._spins > _MOST_SPINS:
                violated("timers", f"{self.id} asks for {deadline} again and again")
            at = world.now
        else:
            self._spins = 0
        if at < self._timer_at:
            self._timer_at = at
            world.push(at + 1e-7, self._on_timer, self.core)

    def _on_timer(self, core: int) -> None:
        if core != self.core:
            return
        self._timer_at = math.inf
        if not self.is_paused and not self._turn_is_due:
            self.turn()

    # -- event loop

    def deliver(self, event: Event) -> None:
        """Pass an event to the machine, at once or in a batch a little later."""
        machine = self.machine
        if machine is None:
            return
        if self.is_paused or self._turn_is_due:
            self.inbox.append(event)
            return
        world = self.world
        if world.profile.turn_s:
            self.inbox.append(event)
            self._turn_is_due = True
            world.push(
                world.now + world.dice.random() * world.profile.turn_s, self._take_in, self.core
            )
            return
        self._note(event)
        shout = self._shout_in(event)
        before = self.hard_state.term
        machine.handle(event, self.local_now())
        self.turn()
        if shout is not None and self.machine is machine:
            world.membership.shouted(self, before, shout)

    def deliver_later(self, event: Event) -> None:
        """Deliver an event after the current turn."""
        self.world.push(self.world.now, self._deliver_if_running, (event, self.process))

    def _deliver_if_running(self, late: tuple[Event, int]) -> None:
        event, process = late
        if process == self.process:
            self.deliver(event)

    def _take_in(self, core: int) -> None:
        if core != self.core or self.is_paused:
            return
        self._turn_is_due = False
        machine = self.machine
        if machine is None:
            return
        now = self.local_now()
        inbox, self.inbox = self.inbox, []
        for event in inbox:
            self._note(event)
            machine.handle(event, now)
        self.turn()

    def _note(self, event: Event) -> None:
        """Record the inputs that the checkers compare with the outputs of this turn."""
        if type(event) is RequestReceived:
            request = event.request
            if type(request) is AppendEntriesRequest:
                self.turn_appends += 1
                if request.is_heartbeat:
                    self._heartbeats.calls.append(event.call)
            elif type(request) is TimeoutNowRequest:
                self.transfers.was_asked(self, event.call)
        elif type(event) is Persisted:
            self._heartbeats.told_term = self.disk.hard_state.term
        elif type(event) is SnapshotStored:
            self.keeping.told(event.call)

    def _shout_in(self, event: Event) -> RequestVoteRequest | None:
        """Return the vote request in ``event`` if this server knows that the candidate was removed."""
        if type(event) is not RequestReceived or type(event.request) is not RequestVoteRequest:
            return None
        is_shout = self.world.membership.is_shout(self, event.peer, event.request)
        return event.request if is_shout else None

    def turn(self) -> None:
        """Handle due timers and the machine's outputs until nothing is left to do now."""
        machine = self.machine
        again = True
        while again and machine is not None and self.machine is machine:
            now = self.local_now()
            if machine.next_timer() <= now:
                machine.handle_timer(now)
            ready = machine.take_ready()
            if self.transfers.has_failed_snapshot and not self.is_go:
                self.transfers.may_have_begun(self)
            again = self._do(ready, now)
            self.turn_appends = 0
        if self.machine is not None:
            if self._heartbeats.calls:
                self._heartbeats.turn_ends(self)
            self._turns += 1
            if self._turns % _STATUS_EVERY_TURNS == 0:
                self.check_status()
            if self.transfers.is_open:
                self.transfers.turn_ends(self)
            self._arm_timer()

    def check_status(self) -> None:
        """Check the machine's status."""
        status = self.status()
        self.world.commitment.status(self, status)
        self.world.membership.status(self, status)
        check_progress(self, status)

    def status(self) -> CoreStatus:
        machine = self.machine
        if machine is None:
            violated("simulator", f"{self.id} is down and has no status")
        return machine.status(self.local_now())

    def _do(self, ready: Ready, now: float) -> bool:
        """Carry out ``ready``. Return whether the machine received an event in doing so."""
        if ready.fork:
            violated("leader completeness", f"{self.id} reports a fork: {ready.fork}")
        if ready.adopt_snapshot is not None:
            try:
                self.keeping.make_durable(ready.adopt_snapshot)
            except DiskFull:
                self.run_out_of_space()
                return False
            except StorageError:
                self.world.crash(self)
                return False
        deposed = self._observe(ready.observations) if ready.observations else False
        dies = False
        if ready.write is not None:
            dies = self.writing.write(ready.write)
        if ready.send:
            self._send(ready, dies)
        if dies:
            self.world.marks["crash before a write"] += 1
            self.world.crash(self)
            return False
        self._keep_snapshots(ready)
        fed = self._apply(ready.committed, now) if ready.committed else False
        if ready.read_states:
            self._read_states(ready.read_states)
        if deposed and self.leading_term is not None:
            self.world.commitment.deposed(self)
            self.leading_term = None
        return fed

    def _keep_snapshots(self, ready: Ready) -> None:
        if ready.adopt_snapshot is not None:
            self.keeping.adopt(ready.adopt_snapshot)
            self.world.clients.history.applied(self)
            self.check_status()
        if ready.write is not None and ready.write.remove_prefix is not None:
            self.world.snapshots.compaction(self, ready.write.remove_prefix)
        if ready.take_snapshot is not None:
            self.keeping.take(ready.take_snapshot)
        for stored in ready.store_snapshot:
            self.keeping.store(stored)
        for call in ready.drop_snapshot:
            self.keeping.drop(call)

    def _observe(self, observations: list[Observation]) -> bool:
        deposed = False
        for observation in observations:
            if self.world.story is not None:
                self.world.tell(f"{self.id} observes {observation}")
            if isinstance(observation, RoleChanged):
                self.role = observation.role
                if observation.role is Role.LEADER:
                    self.keeping.check_has_state("leads")
                    self.leading_term = observation.term
                    deposed = False
                    self.world.marks["election"] += 1
                    self.world.elections.elected(self, observation.term)
                else:
                    deposed = True
                    self.proposals.clear()
            elif isinstance(observation, LeaderChanged) and observation.leader is not None:
                self.world.elections.leads(observation.leader, observation.term)
            elif isinstance(observation, TransferEnded):
                self.transfers.ended(self, observation)
            elif isinstance(observation, Removed):
                self.world.membership.removed(self, observation)
        return deposed

    def _record_hard_state(self, hard_state: HardState) -> None:
        self.world.elections.vote_durable(self.id, hard_state)

    # -- messages

    def _send(self, ready: Ready, dies: bool) -> None:
        world = self.world
        sent = ready.send
        if dies:
            sent = sent[: world.dice.randint(0, len(sent))]
        for output in sent:
            if isinstance(output, Call):
                if world.story is not None:
                    world.tell(f"{self.id} calls {output.peer} #{output.call}: {output.request}")
                world.durability.request(self, output.peer, output.request)
                world.network.send_call(self, output)
            else:
                flight = self.inbound.pop(output.call, None)
                if flight is None:
                    violated("replies", f"{self.id} answers {output}, which is not open")
                if world.story is not None:
                    world.tell(f"{self.id} answers {flight.source.id} #{output.call}: {output}")
                world.durability.response(self, flight, output)
                if ready.adopt_snapshot is None or ready.adopt_snapshot.call != output.call:
                    self.keeping.drop(output.call)
                world.network.send_reply(self, output, flight)

    def arm_sweep(self) -> None:
        """Schedule the timeouts of the open calls. One event serves all of them."""
        if not self._sweep_is_due and self.outstanding:
            self._sweep_is_due = True
            first = next(iter(self.outstanding.values()))
            self.world.push(max(first.deadline, self.world.now), self._sweep, self.process)

    def _sweep(self, process: int) -> None:
        if process != self.process:
            return
        self._sweep_is_due = False
        for flight in list(self.outstanding.values()):
            if flight.deadline > self.world.now:
                break
            self.world.network.fail(flight)
        self.arm_sweep()

    # -- clients

    def _apply(self, entries: list[LogEntry], now: float) -> bool:
        world = self.world
        self.keeping.check_has_state("applies entries")
        world.commitment.apply(self, entries)
        self.applied = int(entries[-1].index)
        if world.story is not None:
            world.tell(f"{self.id} applies up to {self.applied}")
        for entry in entries:
            self.digest = digest_after(self.digest, entry)
        self.commit_index = max(self.commit_index, self.applied)
        if self.proposals:
            for entry in entries:
                proposed = self.proposals.pop(entry.index, None)
                if proposed is not None:
                    world.clients.came_out(entry, *proposed, world.now)
        world.clients.history.applied(self)
        machine = self.machine
        if machine is None:
            return False
        if world.profile.apply_s:
            latency = world.dice.random() * world.profile.apply_s
            world.push(world.now + latency, self._applied, (self.core, self.applied))
            return False
        machine.handle(Applied(Index(self.applied)), now)
        return True

    def _applied(self, done: tuple[int, int]) -> None:
        core, index = done
        if core == self.core:
            self.deliver(Applied(Index(index)))

    def _read_states(self, states: list[ReadState | ReadRefused]) -> None:
        for state in states:
            asked = self.reads.pop(state.token, None)
            if asked is None:
                violated("reads", f"{self.id} answers {state}, which nobody waits for")
            if isinstance(state, ReadState):
                self.world.marks["read"] += 1
                floor, began = asked
                self.world.clients.read(self, floor, state.index)
                self.world.clients.history.confirmed(self, state.token, began, state.index)
            else:
                self.world.marks["read refused"] += 1
