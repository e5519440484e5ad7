"""A Go peer's disk, with the contents of hashicorp/raft's ``raft.db`` and snapshot folder.

Term and vote are three keys: ``CurrentTerm``, ``LastVoteTerm`` and ``LastVoteCand``. Each is written
and synced separately, so a crash may leave half of a vote. The log may have gaps, because installing
a snapshot does not replace it.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from raft_over_libp2p.core.ready import HardState, SnapshotMeta
from raft_over_libp2p.types import NO_TERM, LogEntry, ServerID, Term
from tests.simulation.core.disk import Disk
from tests.simulation.core.entry_log import AgreedLog
from tests.simulation.core.snapshot_store import Snapshot, SnapshotStore

if TYPE_CHECKING:
    from tests.simulation.core.check_commitment import CommitmentCheck


class GoDisk(Disk):
    """``store`` is the peer's real log. ``image`` is the log from entry 1 on, for the checkers."""

    __slots__ = ("current_term", "store", "vote_candidate", "vote_term")

    def __init__(
        self,
        hard_state: HardState,
        entries: Sequence[LogEntry],
        record: Callable[[HardState], None],
        *,
        agreed: AgreedLog,
        retain: int,
    ) -> None:
        super().__init__(hard_state, entries, record, agreed=agreed, retain=retain)
        self.current_term = hard_state.term
        self.vote_term = NO_TERM
        self.vote_candidate: ServerID | None = None
        self.store: dict[int, LogEntry] = {entry.index: entry for entry in entries}

    # -- the stable store

    def set_current_term(self, term: Term) -> None:
        self.current_term = term
        self.hard_state = HardState(term)

    def set_vote_term(self, term: Term) -> None:
        self.vote_term = term

    def set_vote_candidate(self, candidate: ServerID) -> None:
        """Write the second half of a vote, which makes the vote durable."""
        self.vote_candidate = candidate
        self.hard_state = HardState(self.vote_term, candidate)
        self.record(self.hard_state)

    # -- the log store

    @property
    def last_log(self) -> tuple[int, Term]:
        """The index and term of the last entry in the store."""
        if not self.store:
            return 0, NO_TERM
        last = max(self.store)
        return last, self.store[last].term

    def store_logs(self, entries: Sequence[LogEntry]) -> None:
        """Store ``entries``, even if that leaves a gap in the log."""
        follows = entries[0].index == len(self.image) + 1
        for entry in entries:
            self.store[entry.index] = entry
        if follows:
            self.image.add(entries)
        else:
            self.show()

    def delete_from(self, first: int) -> None:
        """Remove the entries from ``first`` on."""
        for index in [index for index in self.store if index >= first]:
            del self.store[index]
        self.show()

    def delete_upto(self, last: int) -> None:
        """Remove the entries up to ``last`` from ``store``, but not from ``image``."""
        for index in [index for index in self.store if index <= last]:
            del self.store[index]

    def add_snapshot(self, snapshot: Snapshot) -> None:
        self.snapshots.add(snapshot)
        self.show()

    def begin_again(self, commitment: CommitmentCheck, after: Term) -> None:
        """Replace all snapshots by one that covers all committed entries.

        Keep entries of terms after ``after`` that follow the snapshot without a gap. A leader with a
        gap in its log could never bring its followers up to date.
        """
        last, placed = commitment.entries[-1], commitment.entries.latest
        meta = SnapshotMeta(
            index=last.index,
            term=last.term,
            configuration=placed.configuration,
            configuration_index=placed.index,
        )
        self.snapshots = SnapshotStore(self.snapshots.retain)
        kept: dict[int, LogEntry] = {}
        index = last.index + 1
        while (entry := self.store.get(index)) is not None and entry.term > after:
            kept[index] = entry
            index += 1
        self.store = kept
        self.add_snapshot(Snapshot(meta, commitment.digests[-1]))

    def show(self) -> None:
        """Rebuild ``image`` from the newest snapshot and the entries that follow it without a gap."""
        covered = self.snapshots.newest_index
        self.image.reset(self.covered(covered))
        following: list[LogEntry] = []
        while (entry := self.store.get(covered + len(following) + 1)) is not None:
            following.append(entry)
        self.image.add(following)
        self.image.first = 1

    # -- crashes: every write above is synced before it returns

    def crash(self, dice: random.Random) -> int:
        del dice
        return 0

    def recover(self) -> None:
        """Do nothing, because hashicorp/raft does not repair its log at the start."""
