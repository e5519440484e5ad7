"""A simulated disk, with durable data, pending writes, and crashes that lose some of them.

Writes follow the contract of ``core.ready``: first the hard state, then a reset or truncation, then
the entries, then one sync, and last the removal of a prefix. Several writes may share a sync. A
crash before the end of the sync keeps any prefix of these writes, and may keep a part of the next
one. The newest hard state may also become durable before the other writes of its sync.

Snapshots are in a separate store. Each one is durable as a whole or missing.
"""

import random
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace

from raft_over_libp2p.core.ready import HardState, Write
from raft_over_libp2p.types import Index, LogEntry, Term, WriteID
from tests.simulation.core.entry_log import AgreedLog, EntryLog
from tests.simulation.core.snapshot_store import SnapshotStore
from tests.simulation.core.violation import violated


class Disk:
    """One server's disk. It is also the core's ``LogReader``, which reads only durable entries."""

    __slots__ = (
        "agreed",
        "flushing",
        "hard_state",
        "image",
        "queue",
        "record",
        "removed_upto",
        "snapshots",
    )

    def __init__(
        self,
        hard_state: HardState,
        entries: Sequence[LogEntry],
        record: Callable[[HardState], None],
        *,
        agreed: AgreedLog | None = None,
        retain: int = 2,
    ) -> None:
        """Call ``record`` with each hard state when it becomes durable.

        ``agreed`` contains the cluster's committed entries, and thus those that snapshots cover.
        """
        self.hard_state = hard_state
        self.image = EntryLog(entries)
        self.agreed = agreed if agreed is not None else AgreedLog()
        self.snapshots = SnapshotStore(retain)
        self.queue: deque[Write] = deque()
        """Writes that are not durable yet, oldest first. The first ``flushing`` are being synced."""
        self.flushing = 0
        self.record = record
        self.removed_upto = 0
        """Entries up to this index may be deleted at any time, so the core must not read them."""

    # -- LogReader

    def first_index(self) -> Index:
        return Index(self.image.first)

    def last_index(self) -> Index:
        return Index(len(self.image))

    def term(self, index: Index) -> Term:
        self._check_readable(index, index)
        return self.image[index - 1].term

    def entries(self, low: Index, high: Index, max_bytes: int) -> Sequence[LogEntry]:
        self._check_readable(low, high)
        found: list[LogEntry] = []
        budget = max_bytes
        for entry in self.image[low - 1 : high]:
            budget -= entry.size
            if found and budget < 0:
                break
            found.append(entry)
        return found

    def _check_readable(self, low: Index, high: Index) -> None:
        if not self.image.first <= low <= high <= len(self.image) or low <= self.removed_upto:
            first = max(self.image.first, self.removed_upto + 1)
            violated(
                "log reader",
                f"asked for {low}..{high} of a durable log from {first} to {len(self.image)}",
            )
        for write in self.queue:
            if write.truncate_from is not None and write.truncate_from <= high:
                violated("log reader", f"asked for {low}..{high}, which a pending write truncates")
            if write.reset_to is not None:
                violated("log reader", f"asked for {low}..{high}, which a pending write discards")

    def holds(self, index: int, term: Term) -> bool:
        """Return whether the log or a snapshot would still contain this entry after a crash now."""
        return self.image.holds(index, term) or (
            self.snapshots.covers(index)
            and self.covered(self.snapshots.newest_index).holds(index, term)
        )

    def covered(self, index: int) -> EntryLog:
        """Return the entries that the snapshot at ``index`` covers."""
        return self.agreed.up_to(index, self.snapshots.term_at(index))

    # -- writes and crashes

    def submit(self, write: Write) -> None:
        self.queue.append(write)
        if write.reset_to is not None:
            self.removed_upto = write.reset_to - 1
        if write.remove_prefix is not None:
            self.removed_upto = max(self.removed_upto, write.remove_prefix)

    def complete(self) -> WriteID:
        """Make the writes of the current sync durable; return the ID of the last one."""
        for _ in range(self.flushing):
            write = self.queue.popleft()
            self._apply(write)
        self.flushing = 0
        return write.id

    def complete_all(self) -> None:
        """Make all submitted writes durable, without a confirmation to the core."""
        self.flushing = len(self.queue)
        if self.flushing:
            self.complete()

    def crash(self, dice: random.Random) -> int:
        """Keep a random part of the pending writes, as a power failure may; return how many are lost."""
        submitted = len(self.queue)
        candidates, hard_states = submitted, True
        if self.flushing > 1 and dice.random() < 0.3:
            self._newest_hard_state_first()
            candidates, hard_states = self.flushing, False
        whole = dice.randint(0, candidates)
        for _ in range(whole):
            self._apply(self.queue.popleft(), hard_states=hard_states)
        if whole < candidates:
            self._tear(self.queue[0], dice, hard_states=hard_states)
        self._forget()
        return submitted - whole

    def fail_full(self, dice: random.Random) -> None:
        """Fail the pending writes because the disk is full. The hard state may still become durable."""
        if dice.random() < 0.5:
            self._newest_hard_state_first()
        self._forget()

    def has_space(self) -> bool:
        """Return whether a test write succeeds."""
        return True

    def _forget(self) -> None:
        self.queue.clear()
        self.flushing = 0

    def recover(self) -> None:
        """Make the log match the newest snapshot before a core starts (mixed-cluster rule 12)."""
        image, newest = self.image, self.snapshots.newest
        covered = newest.meta.index if newest is not None else 0
        before = image.first - 1
        is_gone = before > covered
        if is_gone and not self.agreed.is_refuted(before, self.snapshots.term_at(before)):
            violated(
                "no entry is lost",
                f"the log begins at {image.first}, and the newest snapshot ends at {covered}",
            )
        if newest is not None:
            if is_gone or not self._follows(covered, newest.meta.term):
                image.reset(self.covered(covered))
            if newest.meta.term > self.hard_state.term:
                self._set_hard_state(replace(self.hard_state, term=newest.meta.term, vote=None))
        self.removed_upto = image.first - 1

    def _follows(self, covered: int, term: Term) -> bool:
        image = self.image
        if len(image) < image.first:
            return image.first == covered + 1
        if image.first == covered + 1:
            return image[covered].term >= term
        return image.holds(covered, term)

    def _newest_hard_state_first(self) -> None:
        for position in range(self.flushing - 1, -1, -1):
            hard_state = self.queue[position].hard_state
            if hard_state is not None:
                self._set_hard_state(hard_state)
                return

    def _tear(self, write: Write, dice: random.Random, *, hard_states: bool) -> None:
        """Apply a part of ``write``: its hard state, then its truncation, then some entries."""
        stage = dice.randint(0, 3)
        if stage >= 1 and hard_states and write.hard_state is not None:
            self._set_hard_state(write.hard_state)
        if stage >= 2:
            self._remove(write)
        if stage == 3 and write.append:
            self.image.add(write.append[: dice.randrange(len(write.append))])

    def _remove(self, write: Write) -> None:
        if write.reset_to is not None:
            if not self.snapshots.covers(write.reset_to - 1):
                violated("reset behind a snapshot", f"the log is reset to {write.reset_to}")
            self.image.reset(self.covered(write.reset_to - 1))
        if write.truncate_from is not None:
            self.image.cut(write.truncate_from)

    def _apply(self, write: Write, *, hard_states: bool = True) -> None:
        if hard_states and write.hard_state is not None:
            self._set_hard_state(write.hard_state)
        self._remove(write)
        if write.append:
            if write.append[0].index != len(self.image) + 1:
                violated(
                    "contiguous writes",
                    f"batch {write.id} appends at {write.append[0].index} to a log of "
                    f"{len(self.image)}",
                )
            self.image.add(write.append)
        if write.remove_prefix is not None:
            self.image.remove_prefix(write.remove_prefix)

    def _set_hard_state(self, hard_state: HardState) -> None:
        self.hard_state = hard_state
        self.record(hard_state)
