"""The log and the disk that the naive specification expects of one server."""

from collections import deque
from collections.abc import Sequence

from raft_over_libp2p.core.ready import HardState, SnapshotMeta, Write
from raft_over_libp2p.errors import RaftError
from raft_over_libp2p.types import Configuration, LogEntry, LogType
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.simulation.core.violation import violated
from tests.support.raft.traced_machine import Start

_CODEC = GoConfigurationCodec()


class NaiveLog:
    """The terms and configurations of a log. Compaction removes nothing from it."""

    def __init__(self, start: Start) -> None:
        self.base = start.first_index - 1
        self.terms: list[int] = list(start.terms)
        self.snapshot = (int(start.snapshot_index), int(start.snapshot_term))
        self.configurations: list[tuple[int, Configuration]] = [(0, Configuration())]
        self.configurations += start.configurations
        # The disk.
        self.durable = self.last_index
        self.hard_state = start.hard_state
        self._writes: deque[tuple[int, HardState | None, list[int]]] = deque()
        self._persisted = 0

    @property
    def last_index(self) -> int:
        return self.base + len(self.terms)

    @property
    def last_term(self) -> int:
        return self.term(self.last_index) or 0

    def term(self, index: int) -> int | None:
        """Return the term at ``index``, or None if there is no entry or its term is unknown."""
        if self.base < index <= self.base + len(self.terms):
            return self.terms[index - self.base - 1]
        if index == self.snapshot[0]:
            return self.snapshot[1]
        return 0 if index == 0 else None

    def end(self) -> tuple[int, int]:
        """Return term and index of the last entry. They show which log is more up to date (Raft 5.4.1)."""
        return (self.last_term, self.last_index)

    def configuration_at(self, index: int) -> tuple[int, Configuration]:
        """Return the configuration in force at ``index``, with the index of its entry."""
        for placed in reversed(self.configurations):
            if placed[0] <= index:
                return placed
        return self.configurations[0]

    @property
    def latest(self) -> Configuration:
        return self.configurations[-1][1]

    # -- changes

    def grow(self, term: int, count: int) -> None:
        """Append ``count`` entries of ``term``."""
        self.terms += [term] * count

    def first_new(self, prev: int, entries: Sequence[LogEntry]) -> int | None:
        """Return the index of the first entry that this log lacks or has with another term."""
        for index, entry in enumerate(entries, prev + 1):
            if index > self.snapshot[0] and self.term(index) != entry.term:
                return index
        return None

    def take(self, first: int, entries: Sequence[LogEntry]) -> bool:
        """Replace the log from ``first`` on. Return False if a configuration does not decode."""
        try:
            found = [
                (int(entry.index), _CODEC.decode(entry.data))
                for entry in entries
                if entry.index >= first and entry.type is LogType.CONFIGURATION
            ]
        except RaftError:
            return False
        self.cut(first)
        self.terms += [int(entry.term) for entry in entries if entry.index >= first]
        self.configurations += found
        return True

    def cut(self, first: int) -> None:
        """Remove the entries from ``first`` on."""
        if first > self.last_index:
            return
        del self.terms[first - self.base - 1 :]
        self.durable = min(self.durable, first - 1)
        for _, _, end in self._writes:
            end[0] = min(end[0], first - 1)
        while self.configurations[-1][0] >= first:
            self.configurations.pop()

    def install(self, meta: SnapshotMeta) -> None:
        """Install a snapshot. Keep later entries only if the log has the snapshot's last entry (Raft 7)."""
        index, term = int(meta.index), int(meta.term)
        is_kept = self.term(index) == term and self.durable >= index
        if not is_kept:
            self.base, self.terms, self.durable = index, [], index
            for _, _, end in self._writes:
                end[0] = 0
        later = [placed for placed in self.configurations if is_kept and placed[0] > index]
        self.configurations = [(int(meta.configuration_index), meta.configuration), *later]
        self.snapshot = (index, term)

    # -- the disk

    def write(self, write: Write) -> None:
        """Check that a submitted batch matches the log."""
        for entry in write.append:
            if self.term(entry.index) != entry.term:
                violated("naive log", f"writes entry {entry.index} of term {entry.term}")
        if write.append and write.append[-1].index != self.last_index:
            violated("naive log", f"writes up to {write.append[-1].index} of {self.last_index}")
        if write.remove_prefix is not None and write.remove_prefix > self.snapshot[0]:
            violated("naive log", f"removes up to {write.remove_prefix}, snapshot {self.snapshot}")
        self._writes.append((int(write.id), write.hard_state, [self.last_index]))

    def persisted(self, batch: int) -> None:
        """Mark the batches up to ``batch`` as durable, except for entries that were truncated since."""
        while self._writes and self._writes[0][0] <= batch:
            _, hard_state, end = self._writes.popleft()
            self.durable = max(self.durable, end[0])
            if hard_state is not None:
                self.hard_state = hard_state
