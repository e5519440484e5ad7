"""The latest and the committed configuration of the cluster (thesis 4.1).

A server uses a configuration as soon as its entry is in the log, committed or not. If that entry is
truncated, the previous configuration is used again.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from raft_over_libp2p.types import NO_INDEX, Configuration, Index, ServerID


@dataclass(frozen=True, slots=True)
class PlacedConfiguration:
    """A configuration and the index of its entry in the log."""

    index: Index
    configuration: Configuration


class Membership:
    """The configurations that this server uses or may have to return to.

    All except the latest are committed, because a leader begins no change before the previous one is
    committed.
    """

    def __init__(self, base: PlacedConfiguration, later: Iterable[PlacedConfiguration]) -> None:
        """Start from the snapshot's configuration (or none) and the log's, oldest first."""
        self._placed = [base, *later]
        """Oldest first. The first one was in force at the last applied entry."""
        self._commit_index = NO_INDEX

    @property
    def latest(self) -> PlacedConfiguration:
        """The newest configuration in the log. Its voters elect leaders and commit entries."""
        return self._placed[-1]

    @property
    def committed(self) -> PlacedConfiguration:
        """The newest configuration known to be committed."""
        if len(self._placed) == 1 or self.is_latest_committed:
            return self._placed[-1]
        return self._placed[-2]

    @property
    def is_latest_committed(self) -> bool:
        """Whether the latest configuration is known to be committed."""
        return self._placed[-1].index <= self._commit_index

    def append(self, placed: PlacedConfiguration) -> None:
        """Use ``placed`` as the latest configuration."""
        self._placed.append(placed)

    def truncate(self, first_removed: Index) -> bool:
        """Remove configurations from ``first_removed`` on; return whether the latest one changed."""
        before = len(self._placed)
        while len(self._placed) > 1 and self._placed[-1].index >= first_removed:
            self._placed.pop()
        return len(self._placed) != before

    def commit(self, commit_index: Index) -> bool:
        """Set the commit index; return whether this committed the latest configuration."""
        was_committed = self.is_latest_committed
        self._commit_index = commit_index
        return self.is_latest_committed and not was_committed

    def restart(
        self, base: PlacedConfiguration, snapshot_index: Index, *, keeps_later: bool
    ) -> None:
        """Use the configuration ``base`` of a snapshot, and later ones if the log is kept."""
        later = [p for p in self._placed if keeps_later and p.index > snapshot_index]
        self._placed = [base, *later]
        self._commit_index = snapshot_index

    def apply(self, applied_index: Index) -> None:
        """Remove configurations that were replaced at or before ``applied_index``."""
        while len(self._placed) > 1 and self._placed[1].index <= applied_index:
            del self._placed[0]

    @property
    def applied(self) -> PlacedConfiguration:
        """The configuration in force at the last applied entry, for a snapshot at that entry."""
        return self._placed[0]

    def is_voter(self, server_id: ServerID) -> bool:
        """Tell whether ``server_id`` votes in the latest or in the committed configuration."""
        return self.latest.configuration.is_voter(
            server_id
        ) or self.committed.configuration.is_voter(server_id)

    def ever_had(self, server_id: ServerID) -> bool:
        """Tell whether ``server_id`` is in any of these configurations."""
        return any(placed.configuration.has(server_id) for placed in self._placed)

    def has(self, server_id: ServerID) -> bool:
        """Tell whether ``server_id`` is in the latest or in the committed configuration."""
        return self.latest.configuration.has(server_id) or self.committed.configuration.has(
            server_id
        )
