"""Requests from a nonmember, and requests with impossible terms and indexes.

The nonmember claims leadership only towards servers that have a leader, or in an older term. A
server without a leader accepts an unknown leader, because the members may have changed while the
server was down. Impossible numbers also come in the name of members, and must change nothing.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    InstallSnapshotRequest,
    ReadIndexRequest,
    Request,
    RequestPreVoteRequest,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.limits import MAX_AHEAD
from raft_over_libp2p.types import NO_INDEX, NO_TERM, CallID, Index, LogEntry, Term
from tests.simulation.core.check_elections import STRANGERS_TERM
from tests.simulation.core.network import Flight

if TYPE_CHECKING:
    from tests.simulation.core.server import Server
    from tests.simulation.core.world import World


def _heartbeat(world: World, term: Term, _: random.Random) -> Request:
    return AppendEntriesRequest(term=term, leader=world.stranger.id)


def _append(world: World, term: Term, dice: random.Random) -> Request:
    """Return an AppendEntries that sends a forged entry after a committed one."""
    index = dice.randint(0, len(world.commitment.entries))
    prev_term = world.commitment.entries[index - 1].term if index else NO_TERM
    prev_term = min(prev_term, term)
    return AppendEntriesRequest(
        term=term,
        leader=world.stranger.id,
        prev_log_index=Index(index),
        prev_log_term=prev_term,
        entries=(LogEntry(Index(index + 1), term, data=b"strange"),),
        leader_commit_index=Index(index + 1),
    )


def _snapshot(world: World, term: Term, _: random.Random) -> InstallSnapshotRequest:
    agreed = world.commitment.entries
    return InstallSnapshotRequest(
        term=term,
        leader=world.stranger.id,
        last_log_index=Index(len(agreed) + 1),
        last_log_term=term,
        configuration=agreed.latest.configuration,
        configuration_index=agreed.latest.index,
        size_bytes=0,
    )


def _vote(world: World, term: Term, dice: random.Random) -> Request:
    return RequestVoteRequest(
        term=dice.choice((term, STRANGERS_TERM)),
        candidate=world.stranger.id,
        last_log_index=NO_INDEX,
        last_log_term=NO_TERM,
        leadership_transfer=dice.random() < 0.5,
    )


def _pre_vote(_: World, term: Term, dice: random.Random) -> Request:
    return RequestPreVoteRequest(
        term=dice.choice((term, STRANGERS_TERM)), last_log_index=NO_INDEX, last_log_term=NO_TERM
    )


def _timeout_now(_: World, __: Term, ___: random.Random) -> Request:
    return TimeoutNowRequest()


def _read_index(_: World, term: Term, __: random.Random) -> Request:
    return ReadIndexRequest(term=term)


STRANGE_REQUESTS: dict[str, Callable[[World, Term, random.Random], Request]] = {
    "stranger: append": _append,
    "stranger: heartbeat": _heartbeat,
    "stranger: pre-vote": _pre_vote,
    "stranger: read index": _read_index,
    "stranger: snapshot": _snapshot,
    "stranger: TimeoutNow": _timeout_now,
    "stranger: vote": _vote,
}
"""Functions that build the requests, by the mark that counts each kind."""
_LAST_TERM = Term(2**64 - 1)
_LEADS = frozenset({"stranger: append", "stranger: heartbeat", "stranger: snapshot"})


def ask_as_a_stranger(world: World, target: Server, dice: random.Random) -> None:
    """Send the running server ``target`` a random request from a nonmember."""
    if target.is_go and not target.log.latest.index:
        return  # a Go peer with an empty log adopts any server's term
    mark = dice.choice(list(STRANGE_REQUESTS))
    term = target.hard_state.term
    if target.is_go or (mark in _LEADS and not _has_leader(target)):
        term = Term(term - 1 - int(dice.random() ** 2 * term))
    elif dice.random() < 0.5:
        term = dice.choice((Term(term - 1), Term(term + 1), Term(term + MAX_AHEAD), _LAST_TERM))
    if term <= NO_TERM:
        return
    world.marks[mark] += 1
    request = STRANGE_REQUESTS[mark](world, term, dice)
    _deliver(world, world.stranger, target, request)


def forge_impossible_number(world: World, target: Server, dice: random.Random) -> None:
    """Send ``target`` a request in a member's name, with a term or index that no server can have reached."""
    member = dice.choice([server for server in world.everyone if server is not target])
    if target.is_go or not target.log.latest.index:
        return
    term, far = target.hard_state.term, len(target.log) + 2 * MAX_AHEAD
    requests: tuple[Request, ...] = (
        AppendEntriesRequest(term=_LAST_TERM, leader=member.id),
        AppendEntriesRequest(
            term=term, leader=member.id, prev_log_index=Index(far), prev_log_term=term, entries=()
        ),
        AppendEntriesRequest(term=term, leader=member.id, leader_commit_index=Index(2**64 - 1)),
        RequestVoteRequest(
            term=_LAST_TERM,
            candidate=member.id,
            last_log_index=Index(far),
            last_log_term=_LAST_TERM,
        ),
        replace(_snapshot(world, term, dice), leader=member.id, last_log_index=Index(far)),
    )
    world.marks["impossible term or index"] += 1
    _deliver(world, member, target, dice.choice(requests))


def _has_leader(target: Server) -> bool:
    """Return whether ``target`` leads, or still has a leader when it handles a request that arrives now.

    A server with an empty log accepts any leader. A paused server handles the request after it
    resumes.
    """
    if target.is_go or target.is_paused:
        return False
    status = target.status()
    if status.last_index == NO_INDEX:
        return False
    if status.role is Role.LEADER:
        return True
    contact_s = status.last_leader_contact_s
    if contact_s is None:
        contact_s = target.world.now - target.started_at
    return contact_s < target.config.election_timeout_s


def _deliver(world: World, source: Server, target: Server, request: Request) -> None:
    flight = Flight(source, target, CallID(0), request, world.now)
    flight.is_duplicate = True
    world.network.deliver(flight)
