"""Chooses how a pin or an unpin reaches the log. No other module makes a part of that choice.

:class:`PinWriter` reads the stored pin, lets its caller decide, and chooses whether the write gets a
condition. :class:`PinSender` chooses the way to the leader, by what the leader of the term supports:

==================  ==================================  ===================================
Write               First choice                        Otherwise
==================  ==================================  ===================================
no condition        ``Raft.propose``                    the RPC ``LogPin`` or ``LogUnpin``
one condition       ``Raft.propose_if``                 as several conditions
several conditions  the RPC ``LogIfUnchanged``          ``conditional.compare_and_send``
==================  ==================================  ===================================

Invariants
----------
1. A write takes another way, or is decided again, only if it was definitely not done. After one change
   of a call was committed, every failure of that call is ``OutcomeUnknown``.
2. A decision that depends on the stored pin is committed only if that pin is unchanged. A Go leader cannot
   check this, so under it a write that reaches the leader at the same time may be overwritten.
3. Such a decision sees a stored pin only after a sync. An old pin could make the caller refuse a valid
   request, and the leader checks no refusal. A new CID needs no sync, because the leader checks its absence.
   A write with ``may_overwrite`` also makes its first attempt without a sync, because a sync would halve
   the rate of repeated pins and unpins. It syncs only if the leader refuses that attempt.
4. A peer with a full disk applies no entries, so it cannot get in sync. Each write of a ``PinWriter``
   then has a condition, and only the leader's reply tells the outcome.
5. No checkpoint lies between reading the stored pin and the decision.
6. A leader counts as a Python leader until it has shown otherwise in its term. That is safe, because a
   write with a condition works under any leader.
7. A follower's copy of a pin can differ from the leader's even after a sync, as after a Go peer's snapshot.
   The leader then refuses each conditional write of that pin, so the write fails after a few attempts.
   Without its condition, the write could drop a name that only the leader's copy has.
8. Under a Go leader, the writes of a full peer wait for their turn (``go_turns``). A condition is compared
   after that wait, so the wait lets no write overwrite a change of a stored pin.
"""

import math
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from functools import partial
from itertools import count
from typing import Final
from weakref import WeakValueDictionary

import trio

from keys.peer_id import PeerID
from node.api.pin_names import has_record
from node.consensus import conditional
from node.consensus.conditional import MAX_REQUEST_BYTES, MAX_REQUEST_CHANGES, PinLog, Write
from node.consensus.forwarding import Forwarder, RemoteCall, call_to_commit, leader_lacks
from node.consensus.go_turns import GoTurns
from node.consensus.interface import ServedConsensus, pinset_of
from node.consensus.write_groups import WriteGroups
from node.consensus_config import ConsensusConfig
from node.rpc.limits import MAX_CONCURRENT_CALLS_OUT
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    ForwardingUnsupported,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
)
from raft_over_libp2p.raft.leader_support import READ_INDEX
from raft_over_libp2p.raft.raft import Raft

_MAX_GO_CHANGES: Final = MAX_CONCURRENT_CALLS_OUT // 2
"""The maximum number of changes sent to a Go leader at once.
Each change takes one RPC slot, and the other slots stay free for other requests."""
_OWN_STATE_S: Final = 2.0
"""For a follower to apply the changes after the leader has responded."""
_MAX_EQUAL_REFUSALS: Final = 3
"""Fewer refusals of one pin may have a harmless cause: other writes have changed it, and changed it back."""


def may_go_lead(consensus: ServedConsensus) -> bool:
    """Return False only if the leader is known to be a Python peer, of any release.

    A follower asks each leader for a read index to get in sync, and only a Go leader has none.
    """
    return _may_go_lead(consensus.raft)


def _may_go_lead(raft: Raft[bytes, PinState]) -> bool:
    return not raft.is_leader and (not raft.is_in_sync or leader_lacks(raft, READ_INDEX))


class PinWriter:
    """Writes what a caller decides from the stored pin of a CID.

    ``decide`` takes the stored pin, or None, and returns the new one. It may raise an error to refuse the
    write, and it may be called several times. The methods also raise the errors of ``Consensus.log_pin``.
    """

    def __init__(self, consensus: ServedConsensus) -> None:
        self._consensus = consensus
        self._locks: WeakValueDictionary[bytes, trio.Lock] = WeakValueDictionary()

    async def commit[NewPinT: Pin | None](
        self,
        cid: bytes,
        decide: Callable[[Pin | None], NewPinT],
        deadline: float,
        *,
        may_overwrite: bool = False,
    ) -> tuple[Pin | None, NewPinT]:
        """Commit a user's pin or unpin. Return the stored pin and the new one.

        The write has a condition, because an unseen write may have added a name. Under a Go leader,
        the write of a new CID has none.
        Pass ``may_overwrite`` if ``decide`` refuses no ordinary pin that has one name.
        """
        consensus, raft = self._consensus, self._consensus.raft
        if not raft.is_disk_full:
            # A comparison needs a sync, which takes several of a Go leader's ``commit_timeout``. So under
            # Go, a CID that is nowhere in this peer's log is written without either.
            if (is_go := leader_lacks(raft, READ_INDEX)) and raft.may_apply_soon(cid):
                await self.sync(deadline)
            if may_overwrite and not (is_go or has_record(stored := pinset_of(consensus).get(cid))):
                if await self.write_if_unchanged(stored, new := decide(stored), deadline):
                    return stored, new
                # ``change`` does not sync for a CID that this peer has just seen removed.
                await self.sync(deadline)
            if not is_go or cid in pinset_of(consensus) or cid in self._locks:
                return await self.change(cid, decide, deadline)
        # A Go leader checks no condition, so only the lock keeps this peer's writes of one CID apart.
        async with self._locked(cid, deadline):
            new = decide(stored := pinset_of(consensus).get(cid))
            await self.write(stored, new, deadline)
        return stored, new

    @asynccontextmanager
    async def _locked(self, cid: bytes, deadline: float) -> AsyncIterator[None]:
        lock = self._locks.setdefault(cid, trio.Lock())
        try:
            lock.acquire_nowait()
        except trio.WouldBlock:
            with trio.move_on_at(deadline) as waiting:
                await lock.acquire()
            if waiting.cancelled_caught:
                raise ProposalRefused("earlier writes of this CID did not end in time") from None
        try:
            yield
        finally:
            lock.release()

    async def write(self, stored: Pin | None, new: Pin | None, deadline: float) -> None:
        """Replace the pin that the caller has just read by ``new``, or remove it for None."""
        if self._consensus.raft.is_disk_full:
            if not await self.write_if_unchanged(stored, new, deadline):
                raise ProposalRefused(
                    "this peer's disk is full, and its copy of the pin is out of date; ask another member"
                )
        elif new:
            await self._consensus.log_pin(new, timeout_s=time_left_s(deadline))
        elif stored:
            await self._consensus.log_unpin(stored, timeout_s=time_left_s(deadline))

    async def change[NewPinT: Pin | None](
        self,
        cid: bytes,
        decide: Callable[[Pin | None], NewPinT],
        deadline: float,
    ) -> tuple[Pin | None, NewPinT]:
        """Decide and write until no other write comes first. Return the stored pin and the new one.

        Nothing is written if ``decide`` returns the very object that it got.
        """
        if cid in pinset_of(self._consensus):
            await self.sync(deadline)
        # Concurrent writes of one CID would make each other start again, so they wait for a lock.
        async with self._locked(cid, deadline):
            stored, refusals = pinset_of(self._consensus).get(cid), 0
            while refusals < _MAX_EQUAL_REFUSALS:
                new = decide(stored)
                if new is stored or await self.write_if_unchanged(stored, new, deadline):
                    return stored, new
                await self.sync(deadline)
                refused, stored = stored, pinset_of(self._consensus).get(cid)
                refusals = refusals + 1 if stored == refused else 0
            raise ProposalRefused(
                "this peer's copy of the pin differs from the leader's. Ask the leader, or correct "
                "the pin with `raft-node check`"
            )

    async def write_if_unchanged(self, old: Pin | None, new: Pin | None, deadline: float) -> bool:
        """Make one attempt to replace ``old`` by ``new``. Return False if the pin is another by now."""
        timeout_s = time_left_s(deadline)
        return all(await self._consensus.log_if_unchanged([(old, new)], timeout_s=timeout_s))

    async def prepare(self, deadline: float) -> None:
        """Get in sync unless this peer is, or its disk is full: then the leader checks the write."""
        if not (self._consensus.raft.is_in_sync or self._consensus.raft.is_disk_full):
            await self.sync(deadline)

    async def sync(self, deadline: float) -> None:
        """Wait until this peer's pinset has all acknowledged writes."""
        # Without a timeout of its own, the wait obeys ``leader_timeout_s``.
        with trio.move_on_at(deadline):
            return await self._consensus.wait_for_sync()
        self._consensus.leader()
        raise ProposalRefused("this peer is not in sync with the leader yet; repeat the request")


class PinSender:
    """Takes the pins and unpins of ``Consensus`` to the leader."""

    def __init__(
        self, oplog: PinLog, forwarder: Forwarder, config: ConsensusConfig, nursery: trio.Nursery
    ) -> None:
        self._oplog, self._raft = oplog, oplog.raft
        self._forwarder = forwarder
        self._config = config
        self._groups = WriteGroups(nursery, self._send_by_rpc)
        self.go_turns: GoTurns | None = None
        """None in a bare ``Consensus``, whose writes never wait for a turn."""

    def _turn(self, op: LogOp, deadline: float) -> AbstractAsyncContextManager[None]:
        turns = self._needed_turns()
        return turns.turn(op.subject.allocations, deadline) if turns else nullcontext()

    def _needed_turns(self) -> GoTurns | None:
        raft = self._raft
        # A peer with a full disk cannot get in sync, so it would wait under a Python leader, too.
        is_go = leader_lacks(raft, READ_INDEX) if raft.is_disk_full else _may_go_lead(raft)
        return self.go_turns if is_go and raft.leader() else None

    async def send(self, op: LogOp, timeout_s: float | None, forwarded_by: PeerID | None) -> None:
        """Commit ``op`` without a condition."""
        raft, config = self._raft, self._config
        deadline = self._forwarder.deadline_after(timeout_s)
        if forwarded_by is None and not raft.is_disk_full:
            if raft.leader() is None:
                left_s = min(time_left_s(deadline), config.leader_timeout_s)
                await raft.wait_for_leader(timeout_s=left_s)
            with suppress(ForwardingUnsupported):
                left_s = min(time_left_s(deadline), config.network_timeout_s)
                return await self._oplog.propose(op, timeout_s=left_s)
        async with self._turn(op, deadline):
            return await self._forwarder.run_at_leader(
                lambda left_s: self._oplog.commit_op(op, timeout_s=left_s),
                call_to_commit(op),
                timeout_s=time_left_s(deadline),
                forwarded_by=forwarded_by,
            )

    async def send_if_unchanged(self, writes: list[Write], timeout_s: float | None) -> list[bool]:
        """Commit each of ``writes`` whose condition holds, and return which were committed."""
        raft = self._raft
        deadline = self._forwarder.deadline_after(timeout_s)
        if len(writes) != 1 or len(writes[0].entry) > MAX_REQUEST_BYTES:
            return await self._send_by_rpc(writes, deadline)
        [write] = writes
        # A peer that loads a snapshot or has a full disk applies nothing, and might not learn the outcome.
        if raft.is_in_sync:
            most_s = math.inf if raft.is_leader else self._config.network_timeout_s
            left_s = min(time_left_s(deadline), most_s)
            with suppress(NotLeader, ProposalRefused):  # These say nothing about the condition.
                await raft.propose_if(
                    write.entry, write.expected_digest, timeout_s=left_s, apply_s=_OWN_STATE_S
                )
                return [True]
        return [await self._groups.log(write, deadline)]

    async def _send_by_rpc(self, writes: Sequence[Write], deadline: float) -> list[bool]:
        raft = self._raft
        if self.go_turns and raft.leader() is None:  # The need for turns depends on the leader.
            left_s = min(time_left_s(deadline), self._config.leader_timeout_s)
            await raft.wait_for_leader(timeout_s=left_s)
        done: dict[int, bool] = {}
        for places in self._requests_of(writes):
            part = [writes[place] for place in places]
            try:
                async with self._turn(part[0].op, deadline):
                    done.update(zip(places, await self._request(part, deadline), strict=True))
            except (NoLeader, ProposalRefused) as error:
                if any(done.values()):
                    raise conditional.partly_done(error) from error
                raise
        if done and not raft.is_leader and not raft.is_disk_full:
            left_s = min(_OWN_STATE_S, time_left_s(deadline))
            with suppress(NoLeader, ProposalRefused):  # The outcome is known all the same.
                await raft.wait_for_sync(timeout_s=left_s)
        return [done[place] for place in range(len(writes))]

    def _requests_of(self, writes: Sequence[Write]) -> Iterator[list[int]]:
        """Divide the places of ``writes`` into requests. A request in a turn has one list of holders."""
        is_old = leader_lacks(self._raft, conditional.LOG_CHANGES)
        places = count()
        for part in conditional.split(writes, _MAX_GO_CHANGES if is_old else MAX_REQUEST_CHANGES):
            has_turns = self._needed_turns() is not None
            groups: dict[object, list[int]] = {}
            for write in part:
                groups.setdefault(has_turns and write.op.subject.allocations, []).append(
                    next(places)
                )
            yield from groups.values()

    async def _request(self, writes: Sequence[Write], deadline: float) -> list[bool]:
        if len(writes[0].entry) > MAX_REQUEST_BYTES and not self._raft.is_leader:
            raise ProposalRefused(
                f"the pin {writes[0].op.subject.cid_text} has more than {MAX_REQUEST_BYTES} bytes, so "
                "only the leader can change it"
            )
        done = await self._forwarder.run_at_leader(
            partial(conditional.commit_as_leader, self._oplog, writes),
            RemoteCall(conditional.LOG_CHANGES, [(w.expected_digest, w.entry) for w in writes]),
            at_go_leader=partial(
                conditional.compare_and_send, self._oplog, self._forwarder, writes
            ),
            timeout_s=time_left_s(deadline),
            forwarded_by=None,
        )
        if len(done) == len(writes):
            return done
        raise OutcomeUnknown("the changes may be applied: the reply of the leader is malformed")
