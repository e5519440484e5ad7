"""Checks which entries servers commit and apply (Raft 5.4.2, 5.4.3)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.types import Configuration, LogEntry, Term
from tests.simulation.core.entry_log import AgreedLog
from tests.simulation.core.snapshot_store import digest_after
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.server import Server


class CommitmentCheck:
    """Records the committed entries, and checks that every server agrees with them."""

    def __init__(self) -> None:
        self.entries = AgreedLog()
        self.digests = [0]
        """The digest of the empty state, and of the state after each committed entry."""
        self.committed_in: list[Term] = []
        """The term of the leader that committed each entry. These terms never decrease."""
        self.handed_out: int = 0
        """The highest index that any server has passed to its state machine."""

    def claim(self, server: Server, index: int) -> None:
        """Check that ``index``, which ``server`` treats as committed, is durable on a majority."""
        # A server treats the snapshot that it started from as committed, although one that a user
        # restored may not be.
        if index <= max(len(self.entries), server.began_with[0]):
            return
        status = server.status()
        term = server.leading_term
        if term is None:
            violated(
                "commitment",
                f"{server.id} does not lead and says {index} is committed; leaders committed "
                f"{len(self.entries)}",
            )
        log = server.log
        if status.commit_index > len(log):
            violated("commitment", f"{server.id} committed {status.commit_index} of {len(log)}")
        counted: int = status.commit_index
        while counted > index and log[counted - 1].term != term:
            counted -= 1
        self._count(server, counted, term)
        new = log[len(self.entries) : counted]
        self.entries.add(new)
        for entry in new:
            self.digests.append(digest_after(self.digests[-1], entry))
            self.committed_in.append(term)

    def digest_at(self, index: int, term: Term) -> int:
        """Return the digest of the state that a snapshot at ``index`` and ``term`` must contain."""
        no_ops = self.entries.restored.get((index, term), ())
        digest = self.digests[index - len(no_ops)]
        for entry in no_ops:
            digest = digest_after(digest, entry)
        return digest

    def may_believe(self, index: int, term: Term, said_in: Term) -> bool:
        """Return whether the leader of term ``said_in`` may treat this snapshot as committed.

        It may do so with a snapshot that a user restored, unless a leader of ``said_in`` or of an
        earlier term committed other entries in its place.
        """
        entries = self.entries
        no_ops = entries.restored.get((index, term))
        if no_ops is None or not entries.is_refuted(index, term):
            return no_ops is not None or entries.holds(index, term)
        return self.committed_in[no_ops[0].index - 1] > said_in

    def deposed(self, server: Server) -> None:
        """Check entries that ``server`` committed as leader but has not announced or applied."""
        if server.status().commit_index > len(self.entries):
            self.claim(server, len(self.entries) + 1)

    def _count(self, server: Server, index: int, term: Term) -> None:
        entry = server.log[index - 1]
        if entry.term != term:
            violated(
                "commitment of own term only",
                f"{server.id}, leader of {term}, committed {entry!r} of term {entry.term}",
            )
        # A leader counts the voters of its latest configuration. For entries that it committed just
        # before it appended that configuration, it counted the voters of the previous one.
        latest, before = server.log.latest, server.log.in_force_at(index)
        if server.is_go and len(server.log.in_force_at(index - 1).configuration.voters) == 1:
            # A sole Go voter commits the addition of a second voter alone (raft.go: it counts by the
            # old configuration until the new one is stored). Any majority of two includes it.
            before = server.log.in_force_at(index - 1)
        if not self._is_held(server, latest.configuration, index, term) and (
            latest is before or not self._is_held(server, before.configuration, index, term)
        ):
            violated(
                "commitment by majority",
                f"{server.id} committed ({index}, {term}), which is not durable on a majority of "
                f"{latest}",
            )

    @staticmethod
    def _is_held(server: Server, by: Configuration, index: int, term: Term) -> bool:
        servers = server.world.servers
        voters = by.voters
        holders = sum([servers[voter].disk.holds(index, term) for voter in voters])
        return holders > len(voters) // 2

    def apply(self, server: Server, entries: list[LogEntry]) -> None:
        """Check that ``server`` applies the next committed entries, and has them on its own disk."""
        last = entries[-1].index
        self.claim(server, last)
        agreed, image = self.entries, server.disk.image
        expected: int = server.applied
        for entry in entries:
            expected += 1
            if entry.index != expected:
                violated(
                    "apply in order",
                    f"{server.id} is handed {entry!r} after {expected - 1} was applied",
                )
            first = agreed[expected - 1]
            if first is not entry and first != entry:
                violated("state machine safety", f"{server.id} applies {entry!r}, others {first!r}")
            if len(image) < expected or image[expected - 1].term != entry.term:
                violated(
                    "apply only what is durable",
                    f"{server.id} is handed {entry!r}; its disk holds {len(image)} entries",
                )
        self.handed_out = max(self.handed_out, int(last))

    def status(self, server: Server, status: CoreStatus) -> None:
        """Check the indexes and the term that a server reports."""
        if status.commit_index < server.commit_index:
            violated(
                "commit never goes back",
                f"{server.id} went from {server.commit_index} to {status.commit_index}",
            )
        server.commit_index = status.commit_index
        if status.last_index != len(server.log) or status.commit_index > status.last_index:
            violated(
                "commit within the log",
                f"{server.id} says commit {status.commit_index}, last {status.last_index}; "
                f"it wrote {len(server.log)} entries",
            )
        if not status.applied_index <= server.applied <= status.commit_index:
            violated(
                "commit within the log",
                f"{server.id} says applied {status.applied_index} of {status.commit_index}; "
                f"it was handed {server.applied}",
            )
        disk = server.disk
        if status.durable_index > len(disk.image) and not disk.snapshots.covers(
            status.durable_index
        ):
            violated(
                "durable is durable",
                f"{server.id} says {status.durable_index} is durable; "
                f"its disk holds {len(server.disk.image)}",
            )
        if status.term < server.disk.hard_state.term:
            violated(
                "term never goes back",
                f"{server.id} is in {status.term}, its disk in {server.disk.hard_state.term}",
            )
        if status.role is not Role.LEADER and status.peers:
            violated("status", f"{server.id} does not lead and reports on peers")
