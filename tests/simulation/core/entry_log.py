"""Logs for the checkers, complete from entry 1 on, with their configurations.

Entries that only a snapshot covers are taken from the committed log, so that the checkers can
compare whole logs. ``first`` is the index at which the server's own log begins.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from raft_over_libp2p.types import NO_INDEX, NO_TERM, Configuration, Index, LogEntry, LogType, Term
from raft_over_libp2p.wire.configuration import GoConfigurationCodec

_SEGMENT_ENTRIES = 3
"""Entries in a segment. Compaction deletes only whole segments."""


@dataclass(frozen=True, slots=True, repr=False)
class Placed:
    """A configuration, with the index and term of its entry."""

    index: Index
    term: Term
    configuration: Configuration

    def __repr__(self) -> str:
        members = [
            f"{server.id} {server.suffrage.name.lower()}" for server in self.configuration.servers
        ]
        return f"({self.index}, {self.term}) [{', '.join(members)}]"


_NOTHING = Placed(NO_INDEX, NO_TERM, Configuration())


class EntryLog(list[LogEntry]):
    """A list in which position 0 is entry 1. Change it only by the methods below."""

    __slots__ = ("first", "placed")

    def __init__(self, entries: Iterable[LogEntry] = ()) -> None:
        super().__init__()
        self.first = 1
        self.placed: list[Placed] = []
        self.add(tuple(entries))

    def clone(self) -> EntryLog:
        """Return an independent copy."""
        twin = EntryLog()
        list.extend(twin, self)
        twin.first = self.first
        twin.placed = list(self.placed)
        return twin

    def add(self, entries: Sequence[LogEntry]) -> None:
        """Append ``entries``."""
        for entry in entries:
            if entry.type is LogType.CONFIGURATION:
                configuration = GoConfigurationCodec().decode(entry.data)
                self.placed.append(Placed(entry.index, entry.term, configuration))
        self.extend(entries)

    def cut(self, first_removed: int) -> None:
        """Remove the entries from ``first_removed`` on."""
        del self[first_removed - 1 :]
        while self.placed and self.placed[-1].index >= first_removed:
            self.placed.pop()

    def reset(self, past: EntryLog) -> None:
        """Replace the log by ``past``, which a snapshot covers."""
        self[:] = past
        self.placed = list(past.placed)
        self.first = len(past) + 1

    def remove_prefix(self, upto: int) -> None:
        """Delete the segments that contain no entry after ``upto``."""
        self.first = max(self.first, upto // _SEGMENT_ENTRIES * _SEGMENT_ENTRIES + 1)

    def holds(self, index: int, term: Term) -> bool:
        """Return whether the entry at ``index`` has this term. Every log matches at index 0."""
        return len(self) >= index and (index == 0 or self[index - 1].term == term)

    @property
    def latest(self) -> Placed:
        """The newest configuration in the log, committed or not (thesis 4.1)."""
        return self.placed[-1] if self.placed else _NOTHING

    def in_force_at(self, index: int) -> Placed:
        """Return the newest configuration up to ``index``."""
        position = bisect_right(self.placed, index, key=lambda placed: placed.index)
        return self.placed[position - 1] if position else _NOTHING


class AgreedLog(EntryLog):
    """The committed entries, and the snapshots that users restored on Go leaders.

    hashicorp/raft's user restore creates a snapshot at an index that no log contains. The leader and
    its followers use the snapshot before a majority has it. Here, no-ops of the leader's term
    represent that index and the indexes that the restore skips. They are committed with a later
    entry, or never.
    """

    __slots__ = ("restored",)

    def __init__(self) -> None:
        super().__init__()
        self.restored: dict[tuple[int, Term], tuple[LogEntry, ...]] = {}
        """The no-ops that represent each restored snapshot, by its index and term."""

    def restore(self, last: int, index: int, term: Term) -> None:
        """Record a snapshot that a user restored on the leader of ``term``, whose log ended at ``last``."""
        skipped = range(last + 1, index + 1)
        no_ops = tuple(LogEntry(Index(at), term, LogType.NOOP) for at in skipped)
        self.restored[index, term] = no_ops

    def up_to(self, index: int, term: Term) -> EntryLog:
        """Return the entries that a snapshot at ``index`` and ``term`` covers."""
        no_ops = self.restored.get((index, term), ())
        log = EntryLog()
        list.extend(log, self[: index - len(no_ops)])
        log.placed = [placed for placed in self.placed if placed.index <= len(log)]
        log.add(no_ops)
        return log

    def is_refuted(self, index: int, term: Term) -> bool:
        """Return whether other entries were committed in place of this restored snapshot."""
        no_ops = self.restored.get((index, term))
        if no_ops is None or len(self) < no_ops[0].index:
            return False
        return not self.holds(no_ops[0].index, term)
