"""Checks votes and elections (Raft 5.2, 5.4.1)."""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING

from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.types import ServerID, Term
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.check_commitment import CommitmentCheck
    from tests.simulation.core.server import Server


STRANGERS_TERM = Term(1_000_000)
"""The term in requests of a server that is in no configuration. No member may adopt it."""


class ElectionCheck:
    """Records every durable vote and every leader."""

    def __init__(self, commitment: CommitmentCheck) -> None:
        self.commitment = commitment
        self.leaders: dict[Term, ServerID] = {}
        self.votes: dict[tuple[ServerID, Term], ServerID] = {}

    def vote_durable(self, voter: ServerID, hard_state: HardState) -> None:
        """Record a vote that became durable. A server has one vote in each term."""
        if hard_state.term >= STRANGERS_TERM:
            violated("a stranger moves no term", f"{voter} went to {hard_state}")
        if hard_state.vote is None:
            return
        key = (voter, hard_state.term)
        first = self.votes.setdefault(key, hard_state.vote)
        if first != hard_state.vote:
            violated(
                "one vote a term",
                f"{voter} voted for {first} and then {hard_state.vote} in {hard_state.term}",
            )

    def forget(self, voter: ServerID) -> None:
        """Delete the votes of ``voter``, whose disk was wiped after its removal."""
        for key in [key for key in self.votes if key[0] == voter]:
            del self.votes[key]

    def leads(self, server: ServerID, term: Term) -> None:
        """Check that no other server ever led ``term``."""
        first = self.leaders.setdefault(term, server)
        if first != server:
            violated("election safety", f"{first} and {server} both lead term {term}")

    def elected(self, server: Server, term: Term) -> None:
        """Check that a new leader has a majority of durable votes, and every committed entry."""
        self.leads(server.id, term)
        image = server.disk.image
        latest = image.latest.configuration
        # A voter of the previous configuration, which is committed, may also campaign
        # (mixed-cluster rule 10).
        if not any(placed.configuration.is_voter(server.id) for placed in image.placed[-2:]):
            violated("election by majority", f"{server.id} leads {term} and is no voter")
        voters = latest.voters
        votes = sum(1 for voter in voters if self.votes.get((voter, term)) == server.id)
        if votes <= len(voters) // 2:
            violated(
                "election by majority",
                f"{server.id} leads term {term} with {votes} durable votes of {voters}",
            )
        self._check_completeness(server, term)

    def _check_completeness(self, server: Server, term: Term) -> None:
        # Log matching is checked for every entry, so comparing the last committed one is enough.
        committed = self.commitment
        count = bisect_left(committed.committed_in, term)
        if count == 0:
            return
        entry = committed.entries[count - 1]
        log = server.log
        if len(log) < count or log[count - 1].term != entry.term:
            violated(
                "leader completeness",
                f"{server.id} leads term {term} without the committed ({entry.index}, {entry.term})",
            )
