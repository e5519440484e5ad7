"""The first election after ``recover_cluster`` (mixed-cluster rule 26).

Each survivor is recovered alone, and turns its own log into a snapshot, with the entries that were never
committed. So the snapshots differ. A majority of the survivors may lack entries that the old cluster
committed, and may not know the terms in which it did so.

Invariants
----------
1. Every term of the new cluster exceeds the terms of all old entries, because a recovery adds ``TERM_GAP``
   to the term. So an index and a term still name one entry. A survivor whose snapshot contradicts the
   leader's log notices that, and replaces the snapshot (rule 11).
2. The first leader has the newest log of all voters. That log contains every committed entry that any of
   them has (Raft §5.4). So a survivor neither campaigns nor votes until it knows the end of each voter's
   log, and then only for a log that is at least as new as all of them.
3. A log with an entry of the new cluster descends from the newest log. For such a log the rules of Raft
   are enough, so a majority elects every later leader.

Whether a server waits follows from its term, snapshot and log. So a crash or a repeated recovery cannot
make it forget to wait, and any ``Stores`` will do.

On a transport without greetings, a survivor asks for votes at once, and only the voters wait.
Go peers and earlier releases do not wait. If they are a majority, they may elect an older log.
"""

from collections.abc import Callable
from typing import Final

from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.gate.admission import log_end
from raft_over_libp2p.types import Index, LogPosition, ServerID

TERM_GAP: Final = 1_000_000
"""Far more elections than a survivor can have missed, and far less than ``limits.MAX_AHEAD``."""
CONFIGURATION_INDEX: Final = Index(1)
"""The index that hashicorp/raft gives the configuration of a recovered cluster."""


def is_recovering(core: CoreStatus) -> bool:
    """Return whether this server was recovered, and has no entry of the new cluster yet."""
    return (
        core.term - core.last_log_term >= TERM_GAP
        and core.last_index == core.snapshot_index
        and core.configuration_index == CONFIGURATION_INDEX
    )


class Survivors:
    """The ends of the other voters' logs, as they stated them since this server started."""

    def __init__(self, is_foreign: Callable[[ServerID], object]) -> None:
        self._is_foreign = is_foreign
        self._ends: dict[ServerID, LogPosition] = {}

    def hear(self, core: CoreStatus, peer: ServerID, end: LogPosition) -> None:
        """Keep the ``end`` from a greeting, or from a request for a vote."""
        if is_recovering(core) and core.configuration.is_voter(peer):
            if self._is_foreign(peer):
                self._ends.pop(peer, None)
            else:
                self._ends[peer] = end

    def refusal(self, core: CoreStatus, candidate: LogPosition, voter: ServerID) -> str:
        """Return why ``voter`` must not be asked to elect a log that ends at ``candidate``, or ""."""
        if not is_recovering(core) or candidate.term > core.last_log_term + TERM_GAP:
            return ""
        end = log_end(core) if voter == core.server_id else self._ends.get(voter, candidate)
        if candidate < end:
            # The voter refuses, but learns the term. Without pre-votes, it could never catch up with it.
            return ""
        is_newest = all(candidate >= end for end in self._ends.values())
        return self._absent(core) or ("" if is_newest else "another survivor has a newer log")

    def obstacle(self, core: CoreStatus) -> str:
        """Return for whom this server waits and what to do, or an empty text."""
        if core.leader is not None or not is_recovering(core):
            return ""
        why = self._absent(core)
        newest = max(self._ends, key=self._ends.__getitem__, default=None)
        if not why and newest and self._ends[newest] > log_end(core):
            why = f"the recovery waits for {newest}. That voter has the newest log, and has to lead"
        return why and (
            f"{why}. Recover all voters with the same members, and start them. If one is lost, "
            "recover the others again without it"
        )

    def _absent(self, core: CoreStatus) -> str:
        absent = [
            f"{peer} (not recovered with these members)" if self._is_foreign(peer) else peer
            for peer in core.configuration.voters
            if peer != core.server_id and peer not in self._ends
        ]
        if not absent:
            return ""
        return f"the recovery waits for {', '.join(absent)}. Its first election needs all voters"
