"""One server's snapshots in the project's ``FileSnapshotStore``, on a fake file system.

The checkers see ``_kept``, the snapshots that were reported as durable. A snapshot that was being
written when the process ended may be complete or missing, which ``reload`` checks. A snapshot contains
the checksum of the simulated state as text, and padding, so that it spans several sectors.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from raft_over_libp2p.errors import CorruptSnapshot, DiskFull
from raft_over_libp2p.storage.interface import SnapshotInfo, SnapshotSink
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore
from raft_over_libp2p.types import Index, Term
from tests.simulation.core.disk_faults import breaking, full_from, power_failing
from tests.simulation.core.snapshot_store import Snapshot, SnapshotStore
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.real_disk import RealDisk


_DIGITS: Final = 10
_READ_BYTES: Final = 4096


class RealSnapshots(SnapshotStore):
    """The snapshots on ``disk``, which opens the store again after each crash."""

    def __init__(self, retain: int, disk: RealDisk) -> None:
        super().__init__(retain)
        self._disk = disk
        self._known: dict[str, Snapshot] = {}
        self._sealed: dict[Snapshot, SnapshotSink] = {}
        self._unfinished: list[Snapshot] = []
        """Snapshots that were being written when the process ended."""
        self._has_died = False

    @property
    def _store(self) -> FileSnapshotStore:
        return self._disk.folder.snapshots

    def add(self, snapshot: Snapshot) -> None:
        """Write ``snapshot`` as ``raft.snapshots`` does.

        Raises:
            DurabilityLost: the disk failed, and the process must end.

        """
        if self._disk.is_broken or self._has_died:
            return
        self._unfinished.append(snapshot)
        self._maybe_failing(self._write, snapshot)
        self._unfinished.pop()

    def seal(self, snapshot: Snapshot) -> None:
        """Write a leader's snapshot, but do not adopt it yet. Errors are as for :meth:`add`."""
        if not self._disk.is_broken and not self._has_died:
            self._maybe_failing(self._seal, snapshot)

    def _seal(self, snapshot: Snapshot) -> None:
        sink = self._begin(snapshot)
        sink.seal().close()
        self._sealed[snapshot] = sink

    def drop(self, snapshot: Snapshot) -> None:
        """Remove a sealed snapshot."""
        sink = self._sealed.pop(snapshot, None)
        if sink is not None and not self._disk.is_broken:
            sink.cancel()

    def _maybe_failing(self, work: Callable[[Snapshot], None], snapshot: Snapshot) -> None:
        if self._disk.draws_io_error():
            fails = breaking(self._disk.fs, self._disk.dice, opens_files=True)
            with fails, self._disk.noting_breakage():
                work(snapshot)
        else:
            work(snapshot)

    def lose(self, snapshot: Snapshot) -> None:
        """End the process while it writes ``snapshot``."""
        if self._disk.is_broken or self._has_died:
            return
        self._has_died = True
        self._unfinished.append(snapshot)
        with power_failing(self._disk.fs, self._disk.dice):
            self._write(snapshot)

    def fail_full(self, snapshot: Snapshot) -> None:
        """Fail to write ``snapshot`` or its metadata, because the disk is full."""
        disk = self._disk
        before = self._store.list()
        try:
            with full_from(disk.fs, disk.dice, disk.dice.choice((1, 2, 3))):
                self._write(snapshot)
        except DiskFull:
            if self._store.list() != before:
                violated("storage", f"a snapshot without space changed {before}")
            return
        violated("storage", "a snapshot was written to a full disk")

    def find(self, index: Index, term: Term) -> Snapshot | None:
        """Read the snapshot at ``index`` and ``term``. Return None if it is missing or damaged."""
        for info in self._store.list():
            if (info.meta.index, info.meta.term) == (index, term):
                return self._read(info)
        return None

    def reload(self) -> None:
        """Read all snapshots after a start. Check their contents, and that the newest one is not lost."""
        before = self.newest
        found: list[Snapshot] = []
        for info in reversed(self._store.list()):
            snapshot = self._read(info)
            if snapshot is not None:
                self._check_known(info, snapshot)
                self._known[info.snapshot_id] = snapshot
                found.append(snapshot)
        self._kept = found
        self._unfinished = []
        self._sealed.clear()
        self._has_died = False
        newest = self.newest
        if before is None or self._disk.was_flipped:
            return
        if newest is None or _age(newest) < _age(before):
            violated("storage", f"the snapshot at {before.meta.index} was durable and is gone")

    def _check_known(self, info: SnapshotInfo, snapshot: Snapshot) -> None:
        known = self._known.get(info.snapshot_id)
        for expected in [known] if known is not None else self._unfinished:
            if (expected.meta, expected.digest) == (snapshot.meta, snapshot.digest):
                return
        violated("storage", f"snapshot {info.snapshot_id} is {snapshot}, and {known} was written")

    def _begin(self, snapshot: Snapshot) -> SnapshotSink:
        world = self._disk.world
        sink = self._store.create(snapshot.meta, int(world.now * 1000.0))
        sink.write(b"%0*d" % (_DIGITS, snapshot.digest))
        sink.write(b"." * (1 + snapshot.meta.index * 37 % 1500))
        return sink

    def _write(self, snapshot: Snapshot) -> None:
        sealed = self._sealed.pop(snapshot, None)
        info = (sealed or self._begin(snapshot)).finish()
        self._known[info.snapshot_id] = snapshot
        listed = self._store.list()
        self._known = {each.snapshot_id: self._known[each.snapshot_id] for each in listed}
        self._kept = [self._known[each.snapshot_id] for each in reversed(listed)]

    def _read(self, info: SnapshotInfo) -> Snapshot | None:
        try:
            reader = self._store.open(info)
        except CorruptSnapshot as error:
            if not self._disk.was_flipped:
                violated("storage", f"snapshot {info.snapshot_id} is damaged: {error}")
            return None
        try:
            return Snapshot(info.meta, int(reader.read(_READ_BYTES)[:_DIGITS]))
        finally:
            reader.close()


def _age(snapshot: Snapshot) -> tuple[int, int]:
    return snapshot.meta.term, snapshot.meta.index
