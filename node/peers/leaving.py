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
5. The removal is checked like any other (``node.consensus.majority_rule``), before the note is written and
   before a leader transfers its leadership. So a peer that must stay changes nothing.
6. The peer asks again while there is time, also after an unknown outcome. If it stopped as a voter, the
   others could be left without a majority. A later refusal does not make that outcome known.

A request for the removal that arrives only after the peer has restarted and deleted its note acts
like ``peers rm``.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import trio
from msgspec.structs import replace

from keys.peer_id import PeerID
from node.peers.absence_note import Absence, AbsenceNote
from node.peers.removal_proof import is_removed
from node.rpc.asking import ask_description
from node.rpc.client import RpcClient
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    ChangeConflict,
    NoLeader,
    NotAMember,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
    RaftError,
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
_PROBE_S: Final = 1.0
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
    """Remove this peer. Retry until ``deadline``, because other members may be leaving too."""
    refusal: RaftError = NoLeader("there is no leader")
    doubt = ""  # Why an attempt may have removed this peer.
    with trio.move_on_at(deadline):
        while consensus.raft.configuration().voters != (consensus.raft.server_id,):
            earlier_doubt = doubt
            try:
                await _prepare(consensus, deadline)
                if not doubt:  # An error of the disk then means that nothing was changed.
                    write_note()
                doubt = "the leader did not answer in time"
                await consensus.log_rm_peer(consensus.peer_id, timeout_s=_left_s(deadline))
            except OutcomeUnknown as error:
                doubt = str(error)
            except (NoLeader, NotLeader, ProposalRefused) as error:
                doubt = earlier_doubt
                if isinstance(error, NotAMember) and not doubt:
                    return Departure(Outcome.NOT_DONE, "it is no member")
                # Report why the removal was refused, and not that a later attempt timed out.
                if isinstance(error, ChangeConflict) or not isinstance(refusal, ChangeConflict):
                    refusal = error
            else:
                return Departure(Outcome.DONE)
            if doubt and await _is_removed(consensus, client):
                return Departure(Outcome.DONE)
            await trio.sleep(_RETRY_S)
        return Departure(Outcome.NOT_DONE, "it is the last voter")
    if not doubt:
        return Departure(Outcome.NOT_DONE, str(refusal))
    return (
        Departure(Outcome.DONE) if _knows_removal(consensus) else Departure(Outcome.UNKNOWN, doubt)
    )


async def _prepare(consensus: Consensus, deadline: float) -> None:
    """Return when the removal may be asked for. Errors mean that nothing was changed."""
    await consensus.check_removal(consensus.peer_id, timeout_s=_left_s(deadline))
    # Transfer leadership first, or the others would wait for an election timeout.
    if consensus.raft.is_leader:
        with suppress(RaftError):
            await consensus.transfer_leadership(timeout_s=_TRANSFER_S)
    await consensus.raft.wait_for_leader(timeout_s=_left_s(deadline))


def _left_s(deadline: float) -> float:
    """Let a call time out before the deadline, so that its error says whether it may have been done."""
    return time_left_s(deadline - _RETRY_S)


def _knows_removal(consensus: Consensus) -> bool:
    core = consensus.status().core
    return core.configuration_committed and not core.configuration.has(core.server_id)


async def _is_removed(consensus: Consensus, client: RpcClient) -> bool:
    """Tell whether this peer's log or the other voters show its removal. A new leader does not tell it."""
    if _knows_removal(consensus):
        return True
    is_proven = False

    async def ask(voter: str) -> None:
        nonlocal is_proven
        described = await ask_description(client, PeerID.parse(voter))
        if voter in described.cluster_peers and await is_removed(client, own, described):
            is_proven = True
            nursery.cancel_scope.cancel()

    own = consensus.peer_id
    with trio.move_on_after(_PROBE_S):
        async with trio.open_nursery() as nursery:
            for voter in set(consensus.raft.configuration().voters) - {str(own)}:
                nursery.start_soon(ask, voter)
    return is_proven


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
