"""One server's disk, with the project's storage code on a fake file system.

It has the interface of ``Disk``, so the rest of the simulator works with both:

- A submitted batch is only queued. When its sync ends in the simulation, ``DiskWriter`` writes all
  batches of that sync as one write, as in the driver.
- ``image``, ``hard_state`` and ``snapshots`` mirror what the storage code reported as durable. The
  checkers count majorities by them. The core reads the real log.
- A crash interrupts the current write after a random change of the file system, or after the last one
  but before the write is reported. Then either all data is kept, because only the process was killed,
  or power was lost: any subset of the unsynced changes is kept, and writes may be torn.
- A start calls ``DataFolder.open`` and ``load_initial_state``, like the driver. The data on the disk
  must equal the mirror, or the mirror with the first parts of the interrupted write: its hard state,
  its reset, and its entries. Recovery must have the same result as ``Disk.recover`` with that mirror.
- A full disk fails one write of the batch, which may be written in part, and all later ones.
- A failed sync ends the process. Its data stays visible until power is lost.
- A flipped bit in a file of a stopped server must be refused at the start, be reported as a torn batch
  or an unusable snapshot, or have no effect. In the first two cases, the file is then restored.

The random choices here have their own generator, so they do not change the runs of other seeds.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from raft_over_libp2p.core.interfaces import InitialState
from raft_over_libp2p.core.ready import HardState, SnapshotMeta, Write
from raft_over_libp2p.errors import DiskFull, DurabilityLost, StorageError, TooManyOpenFiles
from raft_over_libp2p.raft.disk_writer import DiskWriter, merge_writes
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.recovery import load_initial_state
from raft_over_libp2p.types import Index, LogEntry, ServerID, Term, WriteID
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from raft_over_libp2p.wire.log_entry import encode_entry
from tests.simulation.core.disk import Disk
from tests.simulation.core.disk_faults import (
    after_power_loss,
    breaking,
    copy_of,
    file_sizes,
    full_from,
    power_failing,
)
from tests.simulation.core.entry_log import AgreedLog, EntryLog
from tests.simulation.core.real_disk_profile import RealDiskProfile
from tests.simulation.core.real_snapshots import RealSnapshots
from tests.simulation.core.violation import violated
from tests.support.raft.fake_filesystem import FakeFileSystem

if TYPE_CHECKING:
    from tests.simulation.core.world import World


_CODEC: Final = GoConfigurationCodec()
_FOLDER: Final = "/data/raft"
_ALL_BYTES: Final = 1 << 40


@dataclass(frozen=True, slots=True)
class _Outcome:
    """A state that a start may find. The entries up to ``may_go`` may be missing."""

    hard_state: HardState
    image: EntryLog
    may_go: int = 0

    def is_found(self, state: HardState, first: int, entries: Sequence[LogEntry]) -> bool:
        image = self.image
        return (
            self.hard_state == state
            and image.first <= first <= max(image.first, self.may_go + 1)
            and image[first - 1 :] == list(entries)
        )


class RealDisk(Disk):
    """The disk of one server. A server whose folder is emptied gets a new one."""

    __slots__ = (
        "_failure",
        "_is_down",
        "_profile",
        "_was_cut_short",
        "_writer",
        "_writing",
        "dice",
        "folder",
        "fs",
        "is_broken",
        "real_snapshots",
        "server_id",
        "was_flipped",
        "world",
    )

    folder: DataFolder

    def __init__(
        self,
        world: World,
        profile: RealDiskProfile,
        server_id: ServerID,
        hard_state: HardState,
        entries: Sequence[LogEntry],
        record: Callable[[HardState], None],
    ) -> None:
        """Create the folder of a stopped server. The arguments are as for ``Disk``."""
        super().__init__(
            hard_state,
            entries,
            record,
            agreed=world.commitment.entries,
            retain=world.profile.retain,
        )
        self.world = world
        self.dice: random.Random = world.disk_dice
        self.server_id = server_id
        self.fs = FakeFileSystem()
        self.is_broken = False
        self.was_flipped = False
        """Whether a snapshot may contain a flipped bit that was not detected."""
        self._profile = profile
        self._writing: Write | None = None
        """The write that the storage code has not reported as durable."""
        self._failure: StorageError | None = None
        self._was_cut_short = False
        self.snapshots = self.real_snapshots = RealSnapshots(world.profile.retain, self)
        self.fs.mkdir("/data")
        self.fs.sync_directory("/")
        self.folder = self._open(self.fs)
        if hard_state != self.folder.stable.load():
            self.folder.stable.save(hard_state)
        _encode(entries)
        self.folder.log.write(None, entries)
        self._writer = self._new_writer()
        self._is_down = True

    # -- LogReader

    def first_index(self) -> Index:
        return self.folder.log.first_index()

    def last_index(self) -> Index:
        return self.folder.log.last_index()

    def term(self, index: Index) -> Term:
        self._check_readable(index, index)
        return self.folder.log.term(index)

    def entries(self, low: Index, high: Index, max_bytes: int) -> Sequence[LogEntry]:
        self._check_readable(low, high)
        return self.folder.log.entries(low, high, max_bytes)

    # -- writing

    def complete(self) -> WriteID:
        """Write the batches of the current sync.

        Raises:
            DurabilityLost: the disk failed, and the process must end.

        """
        write = self._begin()
        if self.draws_io_error():
            with breaking(self.fs, self.dice), self.noting_breakage():
                self._write()
        else:
            self._write()
        self._writing = None
        for _ in range(self.flushing):
            self.queue.popleft()
        self.flushing = 0
        self._apply(write)
        self.image.first = self.first_index()
        if len(self.image) != self.last_index():
            violated("storage", f"the log ends at {self.last_index()} after {write}")
        return write.id

    def fail_full(self, dice: random.Random) -> None:
        """Fail one write of the batch, and all later ones, because the disk is full."""
        del dice
        if not self.flushing:
            self._forget()  # there was no space for a snapshot, not for the log
            return
        write = self._begin()
        # Each of these parts of the batch takes at least one write.
        least = sum((write.hard_state is not None, write.reset_to is not None, _has_batch(write)))
        refused = self.dice.randint(1, max(1, least))
        try:
            with full_from(self.fs, self.dice, refused):
                if refused == 1 and write.hard_state is not None:
                    self.fs.partial_bytes = 0  # the hard state fits into one block
                self._write()
        except DiskFull:
            self.world.marks["real disk: full"] += 1
        # Without DiskFull, nothing was written: the new entries were truncated before the sync.
        self._forget()

    def has_space(self) -> bool:
        """Check with the storage code that the disk has space."""
        self.folder.log.check_space()
        return True

    def crash(self, dice: random.Random) -> int:
        """End the process during its current write. Return the number of queued batches."""
        del dice
        submitted = len(self.queue)
        if self.flushing and not self.is_broken and self.dice.random() < 0.9:
            self._begin()
            with power_failing(self.fs, self.dice):
                self._write()
        self._forget()
        self._is_down = True
        return submitted

    def draws_io_error(self) -> bool:
        """Draw whether the next operation fails."""
        chance = self._profile.io_fails
        return bool(chance) and self.world.has_faults and self.dice.random() < chance

    @contextmanager
    def noting_breakage(self) -> Iterator[None]:
        """Record whether the disk failed, so that this process writes nothing more.

        An unexpected exception counts as a failure, too, as in ``raft.disk_writer``.
        """
        try:
            yield
        except DurabilityLost:
            self.world.marks["real disk: EIO"] += 1
            self.is_broken = True
            raise
        except MemoryError as error:
            self.world.marks["real disk: an unexpected exception"] += 1
            self.is_broken = True
            raise DurabilityLost("a write ended unexpectedly") from error
        except TooManyOpenFiles:
            self.world.marks["real disk: too many open files"] += 1
            raise

    def _begin(self) -> Write:
        """Submit the batches of the current sync. Return them as one write."""
        writes = [self.queue[position] for position in range(self.flushing)]
        for write in writes:
            _encode(write.append)
            self._writer.submit(write)
        self._writing = merge_writes(writes)
        return self._writing

    def _write(self) -> None:
        self._failure = None
        self._writer.flush()
        if self._failure is not None:
            raise self._failure

    def _new_writer(self) -> DiskWriter:
        def persisted(_write: WriteID) -> None:
            pass

        def failed(error: StorageError) -> None:
            self._failure = error

        return DiskWriter(self.folder.log, self.folder.stable, persisted=persisted, failed=failed)

    # -- starting

    def recover(self) -> None:
        """Load the data for a new core, after a crash or in a process whose disk was full."""
        try:
            self._start_at_last()
        except StorageError as error:
            violated("storage", f"{self.server_id} refuses what a crash left: {error}")

    def _start_at_last(self) -> None:
        if self._is_down:
            self._end_process()
            while self.world.has_faults and self.dice.random() < self._profile.dies_at_start:
                self.world.marks["real disk: power fails in a start"] += 1
                self._die_at_start()
                self._end_process()
            self._flip_a_bit()
        self._start()

    def _start(self) -> None:
        """Load the data as the driver does, and check it."""
        if self._is_down:
            self.folder = self._open(self.fs)
            self._is_down = self.is_broken = False
        self._take_over_what_is_found()
        initial = self._load(self.folder)
        super().recover()
        self._check(initial)
        self._writer = self._new_writer()
        self._writing = None
        self._was_cut_short = False

    def _die_at_start(self) -> None:
        """Lose power during a start or right after it. Data that a start has loaded must stay."""
        if self.dice.random() < 0.5:
            self._start()
            self._is_down = True
            return
        self._was_cut_short = True
        with power_failing(self.fs, self.dice):
            self._load(self._open(self.fs))

    def _end_process(self) -> None:
        if self.dice.random() < self._profile.kill_share:
            self.world.marks["real disk: killed"] += 1
            self.fs.kill()
        else:
            self.world.marks["real disk: power lost"] += 1
            if self.fs.has_unsynced():
                self.world.marks["real disk: power lost with writes unsynced"] += 1
            self.fs = after_power_loss(self.fs, self.dice)

    def _open(self, fs: FakeFileSystem) -> DataFolder:
        return DataFolder.open(
            _FOLDER,
            self.server_id,
            fs=fs,
            segment_bytes=self._profile.segment_bytes,
            snapshots_retained=self.real_snapshots.retain,
            entropy=self.dice.randbytes,
        )

    @staticmethod
    def _load(folder: DataFolder) -> InitialState:
        return load_initial_state(folder, _CODEC)

    def _take_over_what_is_found(self) -> None:
        state, first, entries = _found(self.folder)
        self.real_snapshots.reload()
        newest = self.real_snapshots.newest
        outcomes = self._outcomes()
        if self._was_cut_short and newest is not None:
            outcomes += [_recovered(outcome, newest.meta, self.agreed) for outcome in outcomes]
        for outcome in outcomes:
            if outcome.is_found(state, first, entries):
                self.image = outcome.image.clone()
                self.image.first = first
                self._set_hard_state(state)
                return
        violated(
            "storage",
            f"{self.server_id} finds {state} and entries {first} to {first + len(entries) - 1}; "
            f"durable were {self.hard_state} and {self.image.first} to {len(self.image)}, "
            f"and {self._writing} was under way",
        )

    def _outcomes(self) -> list[_Outcome]:
        """Return the states that the interrupted write may have left."""
        outcomes = [_Outcome(self.hard_state, self.image)]
        write = self._writing
        if write is None:
            return outcomes
        state = write.hard_state or self.hard_state
        outcomes.append(_Outcome(state, self.image))
        may_go = write.remove_prefix or 0
        image = self.image.clone()
        if write.reset_to is not None:
            image.reset(self.covered(write.reset_to - 1))
            outcomes.append(_Outcome(state, image.clone()))
        if write.truncate_from is not None:
            image.cut(write.truncate_from)
        image.add(write.append)
        outcomes.append(_Outcome(state, image, may_go))
        return outcomes

    def _check(self, initial: InitialState) -> None:
        """Compare the result of the recovery with the mirror."""
        image, newest = self.image, self.real_snapshots.newest
        configurations = tuple(
            image[placed.index - 1]
            for placed in image.placed
            if newest is None or placed.index > newest.meta.index
        )
        meta = newest.meta if newest is not None else None
        expected = (self.hard_state, image[image.first - 1 :], image.first, configurations, meta)
        state, first, entries = _found(self.folder)
        found = (state, list(entries), first, initial.configuration_entries, initial.snapshot)
        if found != expected or initial.hard_state != state:
            violated("storage", f"{self.server_id} starts with {found}, and {expected} is right")

    # -- damage

    def _flip_a_bit(self) -> None:
        """Flip one bit while the server is down. If it is detected, restore it."""
        if not self.world.has_faults or self.dice.random() >= self._profile.bit_flips:
            return
        self.fs = copy_of(self.fs)
        damaged, sound = copy_of(self.fs), copy_of(self.fs)
        files = [(path, size) for path, size in file_sizes(damaged, "/data") if size]
        path, size = self.dice.choice(files)
        if self.was_flipped and "/snapshots/" in path:
            return  # the earlier flipped bit may hide the checksum that detects this one
        damaged.flip_bit(path, self.dice.randrange(size), self.dice.randrange(8))
        folder = self._open(sound)
        expected = (self._load(folder), _found(folder))
        kept = copy_of(damaged)
        try:
            folder = self._open(damaged)
            found = (self._load(folder), _found(folder))
        except StorageError:
            self.world.marks["real disk: flipped bit refused"] += 1
            return
        if folder.log.torn is not None or folder.snapshots.skipped:
            self.world.marks["real disk: flipped bit reported"] += 1
            return
        if found != expected:
            violated("storage", f"a flipped bit in {path} is taken for {found}, not {expected}")
        self.world.marks["real disk: flipped bit harmless"] += 1
        self.was_flipped = self.was_flipped or "/snapshots/" in path
        self.fs = kept


def _found(folder: DataFolder) -> tuple[HardState, int, Sequence[LogEntry]]:
    log = folder.log
    first = log.first_index()
    return folder.stable.load(), int(first), log.entries(first, log.last_index(), _ALL_BYTES)


def _recovered(outcome: _Outcome, newest: SnapshotMeta, agreed: AgreedLog) -> _Outcome:
    """Return ``outcome`` after an interrupted start that reset the log behind the snapshot."""
    image = EntryLog()
    image.reset(agreed.up_to(newest.index, newest.term))
    state = outcome.hard_state
    if newest.term > state.term:
        state = replace(state, term=newest.term, vote=None)
    return _Outcome(state, image)


def _has_batch(write: Write) -> bool:
    return bool(write.append) or write.truncate_from is not None


def _encode(entries: Sequence[LogEntry]) -> None:
    for entry in entries:
        encode_entry(entry)
