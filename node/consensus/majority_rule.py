"""The rule for every change of voters: a majority of the future voters must store a new entry first.

It runs on the leader, and needs only a ``Raft``.

Invariants
----------
- The entry is appended after the request (thesis 4.2.1). An earlier acknowledgement would not show that
  a voter still runs, and still has its log and space on its disk.
- A voter that still loads a snapshot stores entries, but cannot lead. It does not count for a promotion, a
  demotion or a removal. It counts for an addition, which only needs a commit.
- The entry need not be committed. So a voter whose full disk stops all writes can be removed.
- A member that is promoted has stored the entry too. A new voter starts as a learner, so the present
  voters must be able to commit without it. The core promotes it only when it has caught up.
- The change names the configuration that was checked (``prev_index``). If another change comes in
  between, the check is repeated.
- The check changes no member. So each of its errors means that the change was not done.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

import trio

from node import limits
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.core.quorum import majority
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    ChangeConflict,
    ChangeInProgress,
    NotAMember,
    NotLeader,
    OutcomeUnknown,
    still_loading,
)
from raft_over_libp2p.types import Configuration, Index, ServerID, Suffrage

if TYPE_CHECKING:
    from raft_over_libp2p.core.status import CoreStatus
    from raft_over_libp2p.raft.raft import Raft

_WRITES_TO_CATCH_UP: Final = 4
"""On slow disks, a member that keeps up still needs the time of so many writes to store a new entry."""
_POLL_S: Final = 0.02
_VERBS: Final = {
    ChangeKind.ADD_STAGING: "added",
    ChangeKind.ADD_VOTER: "promoted",
    ChangeKind.DEMOTE_VOTER: "demoted",
    ChangeKind.REMOVE_SERVER: "removed",
}


class CheckedChange(NamedTuple):
    """A change that the rule allows."""

    kind: ChangeKind
    member: ServerID
    configuration_index: Index
    """The committed configuration that was checked."""
    voters: set[ServerID]
    """The future voters."""
    working: set[ServerID]
    """Those that have stored the new entry so far. Empty if the change needs no check."""


async def change_voters(
    raft: Raft[Any, Any],
    kind: Literal[ChangeKind.ADD_VOTER, ChangeKind.DEMOTE_VOTER, ChangeKind.REMOVE_SERVER],
    member: ServerID,
    *,
    timeout_s: float,
    before_change: Callable[[CheckedChange], Awaitable[None]] | None = None,
) -> Index:
    """Promote, demote or remove ``member`` if the rule allows it. Return the configuration's index.

    ``before_change`` runs after each successful check, and may refuse the change.

    Raises:
        NotLeader, ProposalRefused: nothing was changed; see :func:`check_change`.
        OutcomeUnknown: the change was appended, and may be committed.

    """
    deadline = trio.current_time() + timeout_s
    change = {
        ChangeKind.ADD_VOTER: raft.add_voter,
        ChangeKind.DEMOTE_VOTER: raft.demote_voter,
        ChangeKind.REMOVE_SERVER: raft.remove_server,
    }[kind]
    while True:
        checked = await check_change(raft, kind, member, timeout_s=time_left_s(deadline))
        if before_change is not None:
            await before_change(checked)
        index = checked.configuration_index
        try:
            return await change(member, prev_index=index, timeout_s=time_left_s(deadline))
        except ChangeConflict:
            if raft.status().core.configuration_index == index:
                raise


async def check_change(
    raft: Raft[Any, Any], kind: ChangeKind, member: ServerID, *, timeout_s: float
) -> CheckedChange:
    """Apply the rule to a change of ``member``, without making the change.

    The voters get an election timeout to store the entry, but at least ``SILENT_MEMBER_S``, and at most
    half of the time that is left.

    Raises:
        NotLeader: this server does not lead, or stopped leading.
        NotAMember: ``member`` is not in the configuration, and ``kind`` is not ``ADD_STAGING``.
        ChangeInProgress: another change stays open, the member to promote has not caught up, or a needed
            voter still loads a snapshot.
        ChangeConflict: the future voters would have no majority; names those that do not work.
        ProposalRefused: no entry could be appended in time.

    """
    deadline = trio.current_time() + timeout_s
    while True:
        core = await committed_status(raft, deadline)
        voters = future_voters(core.configuration, kind, member)
        if kind is not ChangeKind.ADD_STAGING and voters == set(core.configuration.voters):
            return CheckedChange(kind, member, core.configuration_index, voters, set())
        needed = {member} if kind is ChangeKind.ADD_VOTER else set()
        working, loading = await _working(raft, core, kind, voters, needed, deadline)
        if raft.status().core.configuration_index == core.configuration_index:
            break
    if needed & loading:
        raise not_loaded(kind, member, needed)
    if not needed <= working:
        raise _not_promoted(raft, member)
    if len(working) < majority(len(voters)) <= len(working | loading):
        raise not_loaded(kind, member, loading)
    if len(working) < majority(len(voters)):
        raise no_majority(kind, member, voters, working)
    return CheckedChange(kind, member, core.configuration_index, voters, working)


def future_voters(
    configuration: Configuration, kind: ChangeKind, member: ServerID
) -> set[ServerID]:
    """Return the voters that must commit the change. Raises the errors of :func:`check_change`."""
    voters = set(configuration.voters)
    if kind is ChangeKind.ADD_STAGING:
        return voters
    if not configuration.has(member):
        raise NotAMember(f"{member} is not a member of this cluster")
    if kind is ChangeKind.ADD_VOTER:
        return voters | {member}
    if voters != {member}:
        return voters - {member}
    has_non_voter = any(each.suffrage is Suffrage.NONVOTER for each in configuration.servers)
    if kind is ChangeKind.REMOVE_SERVER and not has_non_voter:
        raise ChangeConflict("cannot remove ourselves from a 1-peer cluster")  # as IPFS Cluster
    raise refusal(kind, member, "it is the only voter. Promote another member first")


def refusal(kind: ChangeKind, member: ServerID, reason: str) -> ChangeConflict:
    """Return the error that refuses a change of ``member``."""
    return ChangeConflict(f"{member} was not {_VERBS[kind]}: {reason}")


def not_loaded(kind: ChangeKind, member: ServerID, loading: set[ServerID]) -> ChangeInProgress:
    """Return the error of a change that would rely on the ``loading`` members."""
    return ChangeInProgress(str(refusal(kind, member, still_loading(loading))))


def no_majority(
    kind: ChangeKind, member: ServerID, voters: set[ServerID], working: set[ServerID]
) -> ChangeConflict:
    """Return the error that names the future ``voters`` that do not work."""
    return refusal(
        kind,
        member,
        f"writes would stop, because only {len(working)} of the {len(voters)} voters would work. "
        f"These are down, lag, or cannot store entries: {', '.join(sorted(voters - working))}",
    )


async def committed_status(raft: Raft[Any, Any], deadline: float) -> CoreStatus:
    """Return the status of this leader once no change is open. Errors are those of :func:`check_change`."""
    await raft.verify_leader(timeout_s=round(time_left_s(deadline), 3))
    end = _end_of_wait(raft, deadline)
    while not (core := raft.status().core).configuration_committed and core.role is Role.LEADER:
        if trio.current_time() >= end:
            raise ChangeInProgress("another membership change is open: try again")
        await trio.sleep(_POLL_S)
    if core.role is not Role.LEADER:
        raise NotLeader(core.leader)
    return core


async def _working(
    raft: Raft[Any, Any],
    before: CoreStatus,
    kind: ChangeKind,
    voters: set[ServerID],
    needed: set[ServerID],
    deadline: float,
) -> tuple[set[ServerID], set[ServerID]]:
    """Append an entry, and return those of ``voters`` that store an entry that ``before`` lacks.

    The first set has those that count for ``kind``, and the second those that do not, because they load.
    Returns early when the first is a majority that includes ``needed``, or when the members change.
    """
    end = _end_of_wait(raft, deadline)
    with suppress(OutcomeUnknown):
        await raft.barrier(timeout_s=time_left_s(end))
    while True:
        core = raft.status().core
        if core.role is not Role.LEADER or core.term != before.term:
            raise NotLeader(core.leader)
        stored = {peer.peer: peer.match_index for peer in core.peers}
        stored[core.server_id] = core.durable_index
        working = {voter for voter in voters if stored.get(voter, 0) > before.last_index}
        loading = working & {peer.peer for peer in core.peers if peer.is_loading}
        if kind is not ChangeKind.ADD_STAGING:
            working -= loading
        if (
            (len(working) >= majority(len(voters)) and needed <= working)
            or core.configuration_index != before.configuration_index
            or trio.current_time() >= end
        ):
            return working, loading - working
        await trio.sleep(_POLL_S)


def _end_of_wait(raft: Raft[Any, Any], deadline: float) -> float:
    """Leave half of the time, so that a refusal reaches the caller, or the change is committed."""
    now = trio.current_time()
    wait_s = max(raft.reloadable_config().election_timeout_s, limits.SILENT_MEMBER_S)
    wait_s = max(wait_s, _WRITES_TO_CATCH_UP * raft.status().core.disk_write_s)
    return now + min(wait_s, (deadline - now) / 2)


def _not_promoted(raft: Raft[Any, Any], member: ServerID) -> ChangeConflict:
    status = raft.status()
    if reason := status.unusable.get(member):
        return refusal(ChangeKind.ADD_VOTER, member, f"it {reason}")
    seen = status.peers.get(member)
    silent_s = None if seen is None else seen.last_contact_s
    if seen is None or silent_s is None or silent_s > limits.SILENT_MEMBER_S:
        return refusal(ChangeKind.ADD_VOTER, member, "it does not respond to the leader")
    return ChangeInProgress(
        f"{member} was not promoted: it has not caught up yet, and lacks {seen.lag_entries} entries"
    )
