"""A server of a transcript: a core with a disk, which carries out each ``Ready``."""

from dataclasses import dataclass, field
from enum import Enum

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.events import Applied, Persisted, SnapshotStored, SnapshotTaken
from raft_over_libp2p.core.interfaces import InitialState
from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.ready import HardState, Ready, SnapshotMeta, StoreSnapshot, Write
from raft_over_libp2p.types import CallID, Index, LogType, ServerID, Term, WriteID
from tests.support.raft.logs import CODEC, MemoryLog


@dataclass
class Dice:
    """A random generator with a constant result, so the number of draws does not change a transcript."""

    fraction: float

    def random(self) -> float:
        return self.fraction

    def uniform(self, a: float, b: float) -> float:
        return a + (b - a) * self.fraction


class Disk(Enum):
    """How the disk handles writes."""

    GOOD = "good"
    HELD = "held"
    FULL = "full"


@dataclass
class ScenarioServer:
    """``state`` contains the applied commands. It is lost when the process ends."""

    id: ServerID
    config: RaftConfig
    dice: Dice
    log: MemoryLog
    hard_state: HardState
    machine: Machine = field(init=False)
    is_up: bool = True
    life: int = 0
    disk: Disk = Disk.GOOD
    unsynced: list[Write] = field(default_factory=list)
    unstored: list[StoreSnapshot] = field(default_factory=list)
    state: list[str] = field(default_factory=list)
    snapshots: dict[Index, tuple[SnapshotMeta, list[str]]] = field(default_factory=dict)
    spooled: dict[CallID, list[str]] = field(default_factory=dict)
    seen_term: int = 0
    seen_commit: int = 0

    def start(self, now: float, *, after_full_disk: bool = False) -> None:
        """Create a machine from the durable state. After a full disk, the process continues (rule 9)."""
        meta, self.state = self.snapshots[max(self.snapshots)] if self.snapshots else (None, [])
        self.state = list(self.state)
        if meta and not self._agrees_with(meta):
            self.log.kept, self.log.first = [], meta.index + 1
        old = self.machine if after_full_disk else None
        self.machine = Machine(
            server_id=self.id,
            config=self.config,
            log=self.log,
            initial=InitialState(
                hard_state=self.hard_state,
                snapshot=meta,
                configuration_entries=tuple(
                    e for e in self.log.kept if e.type is LogType.CONFIGURATION
                ),
                # Entry 1 is the bootstrap configuration, which is always committed.
                applied_index=Index(1) if self.log.kept and not meta else Index(0),
                first_call=old.next_call if old else CallID(1),
                first_write=old.next_write if old else WriteID(1),
                is_disk_full=after_full_disk,
            ),
            rng=self.dice,
            codec=CODEC,
            now=now,
        )
        self.unsynced.clear()
        self.unstored.clear()
        self.spooled.clear()
        status = self.machine.status(now)
        self.seen_term, self.seen_commit = status.term, status.commit_index

    def _agrees_with(self, meta: SnapshotMeta) -> bool:
        log = self.log
        return log.last_index() >= meta.index and (
            meta.index < log.first or log.term(meta.index) == meta.term
        )

    def sync(self, now: float, count: int | None = None) -> None:
        """Make the first ``count`` (default: all) of the waiting writes durable."""
        done, self.unsynced = self.unsynced[:count], self.unsynced[len(self.unsynced[:count]) :]
        for write in done:
            self.hard_state = write.hard_state or self.hard_state
            self.log.write(write)
        if done:
            self.machine.handle(Persisted(done[-1].id), now)

    def work(self, ready: Ready, now: float) -> list[str]:
        """Carry out ``ready`` except for its messages. Return the applied commands."""
        if ready.adopt_snapshot:
            meta, call = ready.adopt_snapshot.meta, ready.adopt_snapshot.call
            self.state = list(self.spooled.pop(call))
            self.snapshots[meta.index] = (meta, list(self.state))
        if ready.take_snapshot:
            meta = ready.take_snapshot
            self.snapshots[meta.index] = (meta, list(self.state))
            self.machine.handle(SnapshotTaken(meta.index), now)
        commands = [e.data.decode() for e in ready.committed if e.type is LogType.COMMAND]
        self.state.extend(commands)
        if ready.committed:
            self.machine.handle(Applied(ready.committed[-1].index), now)
        self.unstored.extend(ready.store_snapshot)
        if self.disk is not Disk.HELD:
            self.store_snapshots(now)
        for call in ready.drop_snapshot:
            self.spooled.pop(call, None)
        if ready.write:
            self.unsynced.append(ready.write)
        return commands

    def store_snapshots(self, now: float) -> None:
        """Make the received snapshots durable."""
        stored, self.unstored = self.unstored, []
        for store in stored:
            self.machine.handle(SnapshotStored(store.call), now)

    def replace_disk(self, log: MemoryLog, term: int, now: float) -> None:
        """Restart with a different log and term."""
        self.log, self.hard_state = log, HardState(Term(term))
        self.start(now)
