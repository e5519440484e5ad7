"""Checks membership changes (thesis 4.1, Ongaro 2015; mixed-cluster rules 10, 14)."""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING

from raft_over_libp2p.core.messages import RequestVoteRequest
from raft_over_libp2p.core.ready import Removed, Role, Write
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.types import NO_INDEX, Index, LogType, ServerID, Term
from raft_over_libp2p.wire.configuration import decode_configuration
from tests.simulation.core.check_loading import check_voters
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.check_commitment import CommitmentCheck
    from tests.simulation.core.server import Server


class MembershipCheck:
    """Relies on the configurations in the logs, not on those that the servers report."""

    def __init__(self, commitment: CommitmentCheck) -> None:
        self.commitment = commitment

    def write(self, server: Server, write: Write) -> None:
        """Check configurations that a leader appends. Call this before ``server.log`` changes."""
        term = server.leading_term
        if term is None:
            return
        for position, entry in enumerate(write.append):
            if entry.type is LogType.CONFIGURATION and entry.term == term:
                self._appended(server, write, position, term)

    def _appended(self, server: Server, write: Write, position: int, term: Term) -> None:
        world, entry = server.world, write.append[position]
        world.marks["configuration appended"] += 1
        if not server.is_go:
            check_voters(server, decode_configuration(entry.data))
        # The leader may have committed entries that it has not announced yet.
        world.commitment.deposed(server)
        agreed = self.commitment.entries
        open_before = [p for p in server.log.placed if p.index > len(agreed)]
        twice = any(e.type is LogType.CONFIGURATION for e in write.append[:position])
        if open_before or twice:
            violated(
                "one configuration at a time",
                f"{server.id} appends {entry!r} while {open_before} is not agreed on",
            )
        # A newer leader may have committed later entries, so search for this term. The terms of
        # committed entries never decrease.
        first_of_term = bisect_left(agreed, term, key=lambda agreed_on: agreed_on.term)
        if first_of_term == len(agreed) or agreed[first_of_term].term != term:
            violated(
                "a configuration after a commit of the own term",
                f"{server.id} appends {entry!r}; agreed on are {len(agreed)} entries, the last "
                f"{agreed[-1] if agreed else None!r}",
            )

    @staticmethod
    def proposed(server: Server, prev_index: Index) -> None:
        """Check that an accepted change was based on the latest configuration (rule 19)."""
        if prev_index not in {NO_INDEX, server.log.latest.index}:
            violated(
                "a change of what was seen",
                f"{server.id} changes {server.log.latest}, though asked to change {prev_index}",
            )

    def status(self, server: Server, status: CoreStatus) -> None:
        """Check the configuration that a server reports, also after restarts and truncations."""
        latest = server.log.latest
        if (status.configuration_index, status.configuration) != (
            latest.index,
            latest.configuration,
        ):
            violated(
                "the configuration in force",
                f"{server.id} goes by {status.configuration} of {status.configuration_index}; "
                f"its log and snapshot say {latest}",
            )
        if latest.index < server.agreed_configuration_index:
            violated(
                "configurations never go back",
                f"{server.id} knew the one of {server.agreed_configuration_index} to be agreed "
                f"on, and now goes by {latest}",
            )
        # A crash may lose a committed entry that is not durable on this server.
        committed = server.log.in_force_at(min(status.commit_index, status.durable_index))
        server.agreed_configuration_index = max(server.agreed_configuration_index, committed.index)
        if (
            status.role is Role.LEADER
            and latest.index <= status.commit_index
            and not latest.configuration.is_voter(server.id)
        ):
            violated(
                "a removed leader ends",
                f"{server.id} leads {status.term} though {latest} is agreed on",
            )

    def removed(self, server: Server, removed: Removed) -> None:
        """Check that the configuration at ``removed.index`` does not contain ``server``."""
        server.world.marks["removal told"] += 1
        agreed = self.commitment.entries
        placed = agreed.in_force_at(removed.index)
        if removed.index > len(agreed):
            # The server does not know that its removal is committed, but a majority refuses to elect it.
            server.world.marks["removal presumed"] += 1
            placed = server.log.latest
        if placed.index != removed.index or placed.configuration.has(server.id):
            violated("only the removed are told", f"{server.id} is told {removed}, but {placed}")

    @staticmethod
    def is_shout(server: Server, peer: ServerID, request: RequestVoteRequest) -> bool:
        """Return whether ``server`` must ignore the term of ``request``, because ``peer`` was removed.

        That is so if neither the configuration at the last applied entry nor a later one contains
        ``peer``, and the log of ``peer`` is not newer than that of ``server``.
        """
        log = server.log
        known = [p for p in log.placed if p.index >= log.in_force_at(server.applied).index]
        if not known or any(placed.configuration.has(peer) for placed in known):
            return False
        ours = (log[-1].term, len(log))
        return (request.last_log_term, request.last_log_index) <= ours

    @staticmethod
    def shouted(server: Server, before: Term, request: RequestVoteRequest) -> None:
        """Check that the request of a removed server did not change the term."""
        server.world.marks["shout of a removed server"] += 1
        if server.hard_state.term != before:
            violated(
                "a removed server moves no term",
                f"{server.id} went from {before} to {server.hard_state.term} after {request}",
            )
