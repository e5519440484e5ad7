"""What the core needs from its owner: the durable log, random numbers and the initial state."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from raft_over_libp2p.core.ready import HardState, SnapshotMeta
from raft_over_libp2p.types import (
    NO_INDEX,
    NO_TERM,
    CallID,
    Configuration,
    Index,
    LogEntry,
    Term,
    WriteID,
)


class Random(Protocol):
    """A source of random numbers, such as ``random.Random``."""

    def random(self) -> float:
        """Return a float in [0, 1)."""
        ...

    def uniform(self, a: float, b: float) -> float:
        """Return a float in [a, b]."""
        ...


class LogReader(Protocol):
    """The durable log. The core reads old entries from it, which are not in memory any more.

    The core reads only persisted entries that no pending write truncates.
    """

    def first_index(self) -> Index:
        """Return the index of the oldest entry, or last index + 1 if the log is empty."""
        ...

    def last_index(self) -> Index:
        """Return the index of the newest durable entry, or first index - 1 if the log is empty."""
        ...

    def term(self, index: Index) -> Term:
        """Return the term of the entry at ``index``, which must be in the log."""
        ...

    def entries(self, low: Index, high: Index, max_bytes: int) -> Sequence[LogEntry]:
        """Return the entries from ``low`` to ``high``, both included.

        Stops at ``max_bytes``, but returns at least one entry.

        Raises:
            CorruptLog: a record does not match its checksum.

        """
        ...


class ConfigurationCodec(Protocol):
    """Encodes and decodes the configuration in ``LogEntry.data``, as ``wire.configuration`` does."""

    def encode(self, configuration: Configuration) -> bytes: ...

    def decode(self, data: bytes) -> Configuration:
        """Return the configuration in ``data``.

        Raises:
            RaftError: ``data`` is not a configuration.

        """
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class InitialState:
    """The state from which a core starts, read from the disk.

    ``configuration_entries`` are the log's entries of ``CONFIGURATION_TYPES`` after the snapshot,
    oldest first. ``first_call`` and ``first_write`` continue the numbering of an earlier core in
    this process, so that a late response never matches a new call. With ``is_disk_full``, the core
    does not campaign and accepts no entries until ``SpaceFreed`` (mixed-cluster rule 9).
    With ``is_restoring``, it does not campaign and hands out no entries until ``SnapshotRestored``.
    ``snapshot_bytes`` is the size of the snapshot, and ``entry_sizes`` has that of each entry of the log.
    With ``is_disk_low``, the core compacts its log as early as on a full disk.
    """

    hard_state: HardState = HardState(NO_TERM, None)
    snapshot: SnapshotMeta | None = None
    configuration_entries: tuple[LogEntry, ...] = ()
    applied_index: Index = NO_INDEX
    first_call: CallID = CallID(1)
    first_write: WriteID = WriteID(1)
    is_disk_full: bool = False
    is_restoring: bool = False
    snapshot_bytes: int = 0
    entry_sizes: Sequence[int] = ()
    is_disk_low: bool = False
