"""Takes, stores and installs the snapshots of one process. It writes one snapshot at a time."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from raft_over_libp2p.core.events import (
    SnapshotNotStored,
    SnapshotNotTaken,
    SnapshotRestored,
    SnapshotStored,
    SnapshotTaken,
)
from raft_over_libp2p.core.messages import InstallSnapshotRequest
from raft_over_libp2p.core.ready import SnapshotMeta, StoreSnapshot
from raft_over_libp2p.errors import DiskFull, DurabilityLost, StorageError, TooManyOpenFiles
from raft_over_libp2p.limits import MAX_SNAPSHOTS_SPOOLED
from raft_over_libp2p.types import CallID, ServerID, Term
from tests.simulation.core.snapshot_store import Snapshot
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.server import Server


@dataclass(frozen=True, slots=True)
class _Job:
    """A snapshot to write: the server's own, or one from a leader."""

    snapshot: Snapshot
    done: Callable[[], None]
    failed: Callable[[str], None]
    is_own: bool


class SnapshotKeeping:
    """Lives as long as the process. A new machine gets the results of writes that the old one began."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._process = server.process
        self._jobs: deque[_Job] = deque()
        self._spooled: dict[CallID, Snapshot] = {}
        self._prepared: dict[CallID, Snapshot] = {}
        self._sent_in: dict[CallID, Term] = {}
        self._judged_in: dict[CallID, Term] = {}
        self._undecoded: set[CallID] = set()
        self.first_acknowledged = (0, 0)
        """The term of the latest adoption, and its index unless the server had acknowledged that before."""
        self.is_restoring = False
        """Whether the state machine still decodes the snapshot that was adopted last."""

    def crash(self) -> None:
        """Drop unfinished snapshots. The server's own may already be durable."""
        world = self._server.world
        for job in self._jobs:
            snapshot = job.snapshot
            if job.is_own and world.dice.random() < 0.4:
                world.marks["snapshot durable, nobody told"] += 1
                with suppress(StorageError):  # the process ends in either case
                    self._server.disk.snapshots.add(snapshot)
            else:
                world.marks["snapshot lost in a crash"] += 1
                self._server.disk.snapshots.lose(snapshot)

    @property
    def is_busy(self) -> bool:
        """Whether a snapshot is being written."""
        return bool(self._jobs)

    @property
    def has_sealed(self) -> bool:
        """Whether a leader's snapshot is stored, but neither installed nor dropped yet."""
        return bool(self._prepared)

    # -- the server's own snapshots

    def take(self, meta: SnapshotMeta) -> None:
        """Take a snapshot of the current state."""
        server = self._server
        world = server.world
        self.check_has_state("takes a snapshot")
        world.snapshots.taken(server, meta)

        def done() -> None:
            world.marks["snapshot taken"] += 1
            server.deliver(SnapshotTaken(meta.index))

        def failed(reason: str) -> None:
            world.marks["snapshot not taken"] += 1
            server.transfers.has_failed_snapshot = True
            server.deliver(SnapshotNotTaken(meta.index, reason))

        self._begin(_Job(Snapshot(meta, server.digest), done, failed, is_own=True))

    # -- snapshots from a leader

    def spool(
        self, call: CallID, peer: ServerID, request: InstallSnapshotRequest, snapshot: Snapshot
    ) -> None:
        """Keep the snapshot that arrived with ``call``, if the machine wants it and there is room."""
        server = self._server
        machine = server.machine
        if machine is None or not machine.is_worth_receiving(peer, request, server.local_now()):
            return
        if len(self._spooled) < MAX_SNAPSHOTS_SPOOLED:
            self._spooled[call] = snapshot
            self._sent_in[call] = request.term

    def store(self, stored: StoreSnapshot) -> None:
        """Verify the snapshot of a call, and write it to disk."""
        server = self._server
        world = server.world
        snapshot = self._spooled.pop(stored.call, None)
        if snapshot is None:
            world.marks["snapshot not spooled"] += 1
            server.deliver_later(SnapshotNotStored(stored.call, "its bytes were dropped"))
            return
        if snapshot.meta != stored.meta:
            violated("snapshots", f"{server.id} is to store {stored}, and {snapshot} came")

        def done() -> None:
            world.marks["snapshot stored"] += 1
            self._prepared[stored.call] = snapshot
            if world.profile.restore_s and world.dice.random() < 0.5:
                self._undecoded.add(stored.call)
            server.deliver(SnapshotStored(stored.call, stored.call not in self._undecoded))

        def failed(reason: str) -> None:
            world.marks["snapshot not stored"] += 1
            server.deliver(SnapshotNotStored(stored.call, reason))

        self._begin(_Job(snapshot, done, failed, is_own=False))

    def told(self, call: CallID) -> None:
        """Record the term in which the machine learns that the snapshot of ``call`` is stored."""
        self._judged_in[call] = self._server.status().term

    def make_durable(self, stored: StoreSnapshot) -> None:
        """Make a restart begin with the stored snapshot of a call.

        Raises:
            DiskFull: there is no space for the snapshot's directory entry. A new machine must start.
            StorageError: the process must end.

        """
        server = self._server
        snapshot = self._prepared.get(stored.call)
        if snapshot is None or snapshot.meta != stored.meta:
            violated("snapshots", f"{server.id} adopts {stored}, and {snapshot} was prepared")
        if server.world.is_full(server) and server.world.disk_dice.random() < 0.5:
            server.world.marks["snapshot not adopted: disk full"] += 1
            raise DiskFull
        server.disk.snapshots.add(snapshot)

    def adopt(self, stored: StoreSnapshot) -> None:
        """Replace the state machine's state by the stored snapshot of a call."""
        server = self._server
        snapshot = self._prepared.pop(stored.call)
        sent_in, judged_in = self._sent_in[stored.call], self._judged_in[stored.call]
        server.world.snapshots.adopted(server, snapshot, sent_in, judged_in)
        is_new = server.acknowledged[0] < stored.meta.index
        self.first_acknowledged = (judged_in, stored.meta.index if is_new else 0)
        server.restore(snapshot)
        if stored.call in self._undecoded:
            self.is_restoring, world = True, server.world
            world.marks["snapshot adopted before it is decoded"] += 1
            world.push(
                world.now + world.dice.random() * world.profile.restore_s, self._restored, None
            )

    def _restored(self, _: object) -> None:
        if self._server.process == self._process:
            self.is_restoring = False
            self._server.deliver(SnapshotRestored())

    def check_has_state(self, does: str) -> None:
        """Report a violation if the server is still restoring a snapshot. ``does`` names its action."""
        if self.is_restoring:
            violated("a restoring server waits", f"{self._server.id} {does}, and lacks its state")

    def drop(self, call: CallID) -> None:
        """Discard the snapshot of ``call``."""
        prepared = self._prepared.pop(call, None)
        if prepared is not None:
            self._server.disk.snapshots.drop(prepared)
        self._spooled.pop(call, None)

    # -- background writes

    def _begin(self, job: _Job) -> None:
        self._jobs.append(job)
        if len(self._jobs) == 1:
            self._work()

    def _work(self) -> None:
        world = self._server.world
        low, high = world.profile.flush_s
        latency = low + (high - low) * world.dice.random()
        if world.dice.random() < world.profile.slow_snapshot:
            latency += 3.0 * world.dice.random() ** 2
        world.push(world.now + latency, self._end, None)

    def _end(self, _: object) -> None:
        server = self._server
        world = server.world
        if server.process != self._process or server.machine is None:
            return
        if server.id in world.stuck_disks or self.is_restoring:
            world.push(world.now + 0.01, self._end, None)
            return
        job = self._jobs.popleft()
        snapshot, snapshots = job.snapshot, server.disk.snapshots
        if self._jobs:
            self._work()
        if snapshot.is_damaged:
            job.failed("its checksum is wrong")
        elif world.is_full(server) or world.dice.random() < world.profile.snapshot_fails:
            snapshots.fail_full(snapshot)
            job.failed("the disk is full")
        else:
            try:
                (snapshots.add if job.is_own else snapshots.seal)(snapshot)
            except TooManyOpenFiles as error:
                job.failed(str(error))
                return
            except DurabilityLost:
                world.crash(server)
                return
            job.done()
