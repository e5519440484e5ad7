"""Checks that acknowledged writes are never lost, and that reads see them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raft_over_libp2p.types import LogEntry, LogType, Term
from tests.simulation.core.history import History
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.check_commitment import CommitmentCheck
    from tests.simulation.core.server import Server


class ClientCheck:
    """Identifies writes by their unique payloads, and checks reads by their index.

    A read at an index sees all writes up to that index. It is linearisable if it sees every write
    that was visible when it began: acknowledged, applied on some server, or seen by an earlier
    read.
    """

    def __init__(self, commitment: CommitmentCheck) -> None:
        self.commitment = commitment
        self.history = History(commitment)
        self.acknowledged: dict[bytes, int] = {}
        self.reads_done = 0
        self._seen_by_reads = 0

    def floor(self) -> int:
        """Return the lowest index that is valid for a read that begins now."""
        return max(self.commitment.handed_out, self._seen_by_reads)

    def read(self, server: Server, floor: int, index: int) -> None:
        """Check a read that ends now and began when :meth:`floor` returned ``floor``."""
        if index < floor:
            violated("linearisable reads", f"{server.id} reads at {index}, but {floor} was visible")
        self.commitment.claim(server, index)
        self.reads_done += 1
        self._seen_by_reads = max(self._seen_by_reads, index)

    def came_out(self, entry: LogEntry, term: Term, data: bytes, now: float) -> None:
        """Record the outcome of proposing ``data`` in ``term``: ``entry`` was applied at its index."""
        if entry.term == term:
            if entry.data != data:
                violated("client writes", f"{entry!r} came out with another payload than {data!r}")
            self.acknowledged[data] = entry.index
            self.history.wrote(data, now)
        else:
            self.history.refused(data)

    def final(self) -> None:
        """Check that the history is linearisable, and that no write is lost or committed twice."""
        self.history.judge()
        seen: dict[bytes, int] = {}
        for entry in self.commitment.entries:
            if entry.type is LogType.COMMAND:
                if entry.data in seen:
                    violated("client writes", f"{entry.data!r} is committed twice")
                seen[entry.data] = entry.index
        for data, index in self.acknowledged.items():
            if seen.get(data) != index:
                violated("client writes", f"the acknowledged {data!r} at {index} is lost")
