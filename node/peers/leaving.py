"""Removes this peer from its cluster when it stops, in such a way that it can return.

Invariants
----------
1. Leaving changes no file but the absence note. The peer keeps its log, its vote and its record of
   pins. ``node.peers.returning`` decides at the next start whether the peer can go on with that log.
2. The note is durable before the peer asks to be removed, and before a new peer asks to be added.
   So a peer that left, or has not finished joining, has the note after a crash at any point.
3. The note is deleted only when the peer is a member, or when its removal was definitely not done.
4. A peer with a log asks to be added only while it has the note. A peer that was removed while it
   was down still finds itself in its log, but has no leader. So it writes the note only while it has a
   leader. It therefore never undoes a ``peers rm``.
5. The leader never removes the last voter. The peer does not ask unless a majority of the other
   voters works, and one of them is connected to the rest of that majority. Otherwise nothing could be
   committed any more, even after its return.

A request for the removal that arrives only after the peer has restarted and deleted its note acts
like ``peers rm``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import trio
from msgspec.structs import replace

from keys.peer_id import PeerID
from node.peers.absence_note import Absence, AbsenceNote
from node.rpc.client import CallNotSent, CallOutcomeUnknown, RemoteError, RpcClient
from node.rpc.methods import PEER_REPORT
from node.rpc.peer_description import ask_description
from node.rpc.peer_report import decode_report
from node.rpc.wire import EMPTY_STRUCT
from raft_over_libp2p.errors import (
    NoLeader,
    NotAMember,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
    RaftError,
    RemoteProtocolError,
    StorageError,
)
from raft_over_libp2p.types import Suffrage

if TYPE_CHECKING:
    from node.consensus import Consensus

LEAVE_S: Final = 5.0
"""Timeout for all attempts to leave.

``SHUTDOWN_S`` must cover this, running requests and the last snapshot.
"""
_JOINING_S: Final = 2.0
_PROBE_S: Final = 2.0
_TRANSFER_S: Final = 1.5
_RETRY_S: Final = 0.1
_SYNC_S: Final = 5.0


class Outcome(Enum):
    """Whether a peer has left; the values are for the operator."""

    DONE = "this peer has left the cluster, and joins it again at its next start"
    NOT_DONE = "this peer did not leave the cluster"
    UNKNOWN = "it is unknown whether this peer has left the cluster; its next start finds out"


class Departure(NamedTuple):
    """The result of :func:`leave`."""

    outcome: Outcome
    reason: str = ""

    def __str__(self) -> str:
        return f"{self.outcome.value}. Reason: {self.reason}" if self.reason else self.outcome.value


async def leave(consensus: Consensus, client: RpcClient, note: AbsenceNote) -> Departure:
    """Remove this peer from the cluster within ``LEAVE_S``. The caller must have stopped asking to join."""
    raft, deadline = consensus.raft, trio.current_time() + LEAVE_S
    if note.has_left() and raft.leader() is None:
        return Departure(Outcome.DONE)
    if note.exists:  # A leader may be adding this peer right now.
        with trio.move_on_after(_JOINING_S):
            await until_member(consensus)
        if not is_confirmed_member(consensus):
            return Departure(Outcome.UNKNOWN, "it had not finished joining")
    if not raft.configuration().has(raft.server_id):
        return Departure(Outcome.NOT_DONE, "it is no member")
    absence = Absence(
        is_non_voter=raft.configuration().suffrage(raft.server_id) is Suffrage.NONVOTER
    )
    try:
        departure = await _remove_self(consensus, client, partial(note.write, absence), deadline)
    except StorageError as error:
        departure = Departure(Outcome.NOT_DONE, str(error))
    with suppress(StorageError):  # The next start then asks the members for the outcome.
        if departure.outcome is Outcome.NOT_DONE:
            note.delete()
        elif departure.outcome is Outcome.DONE:
            note.write(replace(absence, has_left=True))
    return departure


async def _remove_self(
    consensus: Consensus, client: RpcClient, write_note: Callable[[], None], deadline: float
) -> Departure:
    """Remove this peer. Retry while the removal definitely failed, as other members may be leaving too."""
    raft = consensus.raft
    departure = Departure(Outcome.NOT_DONE, "there is no leader")
    with trio.move_on_at(deadline):
        while True:
            if obstacle := await _obstacle(consensus, client):
                return Departure(Outcome.NOT_DONE, obstacle)
            # Transfer leadership first, or the others would wait for an election timeout.
            if raft.is_leader:
                with suppress(RaftError):
                    await consensus.transfer_leadership(timeout_s=_TRANSFER_S)
            while raft.leader() is None:
                await raft.changed()
            write_note()
            # Let the call time out before the deadline, so that its error says whether the removal may have
            # happened.
            if (left_s := deadline - trio.current_time() - _RETRY_S) <= 0:
                return departure
            departure = Departure(Outcome.UNKNOWN, "the leader did not answer in time")
            try:
                await consensus.log_rm_peer(consensus.peer_id, timeout_s=left_s)
            except NotAMember:
                return Departure(Outcome.NOT_DONE, "it is no member")
            except (NoLeader, NotLeader, ProposalRefused) as error:
                departure = Departure(Outcome.NOT_DONE, str(error))
                await trio.sleep(_RETRY_S)
            except OutcomeUnknown as error:
                departure = Departure(Outcome.UNKNOWN, str(error))
                break
            else:
                return Departure(Outcome.DONE)
    core = consensus.status().core
    is_removed = core.configuration_committed and not core.configuration.has(core.server_id)
    return (
        Departure(Outcome.DONE)
        if is_removed and departure.outcome is Outcome.UNKNOWN
        else departure
    )


async def _obstacle(consensus: Consensus, client: RpcClient) -> str:
    """Return why the other voters cannot go on without this peer, or an empty text."""
    raft = consensus.raft
    others = [voter for voter in raft.configuration().voters if voter != raft.server_id]
    if not others:
        return "it is the last voter"
    connected: dict[str, set[str]] = {}
    """Maps each working voter to a set of itself and the voters that it is connected to."""

    def has_majority() -> bool:
        return any(len(each & connected.keys()) > len(others) / 2 for each in connected.values())

    async def probe(voter: str) -> None:
        with suppress(CallNotSent, CallOutcomeUnknown, RemoteProtocolError):
            reached = await _reached_by(client, PeerID.parse(voter), raft.server_id, others)
            if reached is None:
                return
            connected[voter] = {voter, *reached}
            if has_majority():
                nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for voter in others:
            nursery.start_soon(probe, voter)
    if has_majority():
        return ""
    cause = "they cannot connect to each other"
    if unusable := ", ".join(sorted(set(others) - connected.keys())):
        cause = f"these are down, have a full disk, or do not list this peer: {unusable}"
    return f"the other voters would have no majority; {cause}"


async def _reached_by(
    client: RpcClient, voter: PeerID, own: str, others: Sequence[str]
) -> Sequence[str] | None:
    """Return the ``others`` that ``voter`` is connected to, or None if it can commit nothing.

    A voter that has lost its log still responds, but does not list this peer. A Go peer reports no
    connections, so it counts as connected to all.
    """
    if own not in (await ask_description(client, voter, timeout_s=_PROBE_S)).cluster_peers:
        return None
    try:
        reply = await client.call(voter, PEER_REPORT, EMPTY_STRUCT, timeout_s=_PROBE_S)
    except RemoteError:
        return others
    report = decode_report(reply)
    if report.is_disk_full:
        return None
    return others if report.links is None else [*filter(report.links.get, others)]


def is_confirmed_member(consensus: Consensus) -> bool:
    """Tell whether a leader has confirmed that this peer is a member. Its log alone may be out of date."""
    core = consensus.status().core
    suffrage = core.configuration.suffrage(core.server_id)
    is_member = core.configuration_committed and suffrage in {Suffrage.VOTER, Suffrage.NONVOTER}
    return is_member and consensus.raft.is_in_sync


async def until_member(consensus: Consensus) -> None:
    """Return when :func:`is_confirmed_member` holds."""
    while True:
        with suppress(RaftError):
            await consensus.wait_for_sync(timeout_s=_SYNC_S)
        if is_confirmed_member(consensus):
            return
        await trio.sleep(_RETRY_S)
