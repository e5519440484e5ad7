"""Takes the lead from a Go leader, because Go members mix up the pins in a Go leader's log.

A Go leader omits the empty fields of an entry, and a Go member decodes each entry over the previous one. So
a pin can get the holders, name or expiry of another one (``node.consensus.go_turns``). A Go leader also
checks no condition of a write. Go has no call that transfers leadership, so this peer starts an election
with the flag of a transfer. Voters grant such a vote although they have a leader.

Invariants
----------
1. A peer starts such an election only if it is fit to lead: it votes, is in sync, has room on its disk,
   and neither loads a snapshot nor stops. A majority of the voters has just answered it.
2. It also reaches every member that the Go leader reaches. ``leader_placement`` gives the lead to a Go voter
   only if that voter reaches more members. So in a network that does not change, neither undoes the other.
3. Peers that reach each other never start it in the same term. Each asks all others first, and the one with
   the higher ID gives way. A peer that has started it is in a later term, and so refuses the others.
4. A Go leader that an operator has named stays for its term. The member that took the request tells each
   peer that asks, and that peer tells later ones. Only memory keeps this, so it ends if they all restart.
5. A peer pauses after such an election, and after it has led: it may have handed over for a reason that
   lasts. The pause doubles with each such election, because a lost one leaves the cluster without a leader
   for an election timeout.
6. This peer's own writes have ended before the election, and new ones wait for its result.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import KW_ONLY, dataclass
from enum import IntEnum
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus.forwarding import leader_lacks
from node.consensus.go_turns import GoTurns
from node.rpc.asking import ask_all, ask_peers
from node.rpc.client import RpcClient
from node.rpc.errors import CallNotSent, MethodMissing, RpcError
from node.rpc.limits import DESCRIBE_S
from node.rpc.methods import CLAIM_LEAD
from node.rpc.remote_method import Method
from node.work.backoff import Backoff
from node.work.task import TaskFailed
from node.work.worker import Worker
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    ChangeConflict,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
)
from raft_over_libp2p.raft.leader_support import READ_INDEX

if TYPE_CHECKING:
    from node.consensus import Consensus

type Reign = tuple[str, int]
"""The ID of a leader, and its term."""

_CHECK_S: Final = 1.0
_PAUSES: Final = Backoff(10.0, 600.0)
_CALM_S: Final = 3600.0
"""After this long without an election of this peer, the pause is the first one again."""
_ATTEMPT_S: Final = 30.0
"""For this peer's writes to end, and for the election."""
_MAX_SYNCS: Final = 5
"""A peer that lacks the newest entry loses the election. So it waits this many syncs for the log to rest."""


class _Answer(IntEnum):
    """The reply of ``CLAIM_LEAD``."""

    AGREED = 0
    NOT_NOW = 1
    CHOSEN = 2
    """An operator has named that leader."""


@dataclass(eq=False, repr=False)
class Takeover:
    """Takes the lead from Go in the background, and answers the other peers that want to."""

    _consensus: Consensus
    _client: RpcClient
    _turns: GoTurns
    _: KW_ONLY
    name_of: Callable[[PeerID], str]
    report: Callable[[str], None]
    is_enabled: bool = True
    """If false, the peer takes the lead only on request. Set it to false before the peer stops."""

    def __post_init__(self) -> None:
        self._chosen: Reign | None = None
        """The leader that an operator has named."""
        self._claim: Reign | None = None
        """The leader that this peer is about to depose."""
        self._pause_s, self._paused_at, self._campaigned_at = 0.0, -math.inf, -math.inf
        self._has_lost = False
        self.tasks = [
            Worker(
                "lead-takeover",
                self._step,
                interval_s=_CHECK_S,
                has_failed_work=lambda: self._has_lost,
            )
        ]

    @contextmanager
    def choosing(self, leader: PeerID | None, term: int) -> Iterator[None]:
        """Record that an operator has named ``leader`` for ``term``, unless the block's transfer is refused.

        The record precedes the transfer, because another peer may learn of the new leader first.
        """
        earlier = self._chosen
        self._chosen = (str(leader), term) if leader else earlier
        try:
            yield
        except NoLeader, NotLeader, ProposalRefused, CallNotSent:
            self._chosen = earlier
            raise

    def methods(self) -> dict[str, Method]:
        return CLAIM_LEAD.handler(self._answer)

    async def _answer(self, caller: PeerID, reign: Reign) -> int:
        if reign == self._chosen:
            return _Answer.CHOSEN
        is_ahead = self._claim is not None and str(self._consensus.peer_id) < str(caller)
        if is_ahead or self._consensus.raft.current_term > reign[1]:
            return _Answer.NOT_NOW
        self._claim = None
        return _Answer.AGREED

    def _go_reign(self) -> Reign | None:
        """Return the leader, if it is known to be a Go peer."""
        raft = self._consensus.raft
        leader = raft.leader()
        return (leader, raft.current_term) if leader and leader_lacks(raft, READ_INDEX) else None

    def _is_fit(self) -> bool:
        raft = self._consensus.raft
        is_voter = raft.configuration().is_voter(raft.server_id)
        return is_voter and raft.is_in_sync and not (raft.is_disk_full or raft.has_partial_state)

    def _wants(self, reign: Reign) -> bool:
        return self.is_enabled and reign != self._chosen and self._is_fit()

    async def _step(self) -> None:
        now = trio.current_time()
        if self._consensus.raft.is_leader:
            self._paused_at = now
        if now - self._campaigned_at > _CALM_S:
            self._pause_s = 0.0
        reign = self._go_reign()
        if reign is None or reign == self._chosen:
            self._has_lost &= not self._consensus.raft.is_in_sync
        elif self._wants(reign) and now >= self._paused_at + max(self._pause_s, _PAUSES.first_s):
            self._claim = reign
            try:
                if await self._do_others_agree(reign):
                    await self._campaign(
                        reign, lambda: self._claim == reign and self._wants(reign), now + _ATTEMPT_S
                    )
            finally:
                self._claim = None

    async def _do_others_agree(self, reign: Reign) -> bool:
        """Ask the other members. Raises ``TaskFailed`` if this peer reaches too few of them."""
        own, leader = self._consensus.peer_id, PeerID.parse(reign[0])
        ask = partial(CLAIM_LEAD.call, self._client, argument=reign, timeout_s=DESCRIBE_S)
        answers = await ask_all(set(self._consensus.peers()) - {own, leader}, ask)
        if _Answer.CHOSEN in answers.values():
            self._chosen = reign
            self.report(f"the Go peer {self.name_of(leader)} stays leader, as an operator asked")
            return False
        if _Answer.NOT_NOW in answers.values():
            return False
        missed = {p for p, its in answers.items() if not isinstance(its, int | MethodMissing)}
        members = self._consensus.raft.configuration()
        if len(set(members.voters) - set(map(str, missed))) >= members.quorum():
            missed = missed and missed & await self._reached_by(leader)
        if missed:
            names = ", ".join(sorted(map(self.name_of, missed)))
            raise TaskFailed(
                f"the Go peer {self.name_of(leader)} stays leader, because this peer cannot reach {names}"
            )
        return True

    async def _reached_by(self, leader: PeerID) -> set[PeerID]:
        """Return the members that ``leader`` says it reaches. ``leader_placement`` asks the same."""
        with suppress(RpcError):
            described = await ask_peers(self._client, leader, timeout_s=limits.GRAPH_CALL_S)
            return {PeerID.parse(each.id) for each in described if not each.error}
        return set()

    async def take_now(self, *, timeout_s: float) -> None:
        """Take the lead from a Go leader, because an operator asks for it.

        Raises:
            ProposalRefused, NoLeader: this peer is definitely not the leader.
            OutcomeUnknown: the election did not end in time.

        """
        deadline = trio.current_time() + timeout_s
        await self._consensus.wait_for_sync(timeout_s=timeout_s)
        reign = self._go_reign()
        is_done = reign is not None and await self._campaign(reign, self._is_fit, deadline)
        if not is_done and not self._consensus.raft.is_leader:
            raise ChangeConflict(
                "this peer cannot take the lead now: it must vote, be in sync, and have room on its disk"
            )

    async def _campaign(self, reign: Reign, may_begin: Callable[[], bool], deadline: float) -> bool:
        """Depose the leader of ``reign``. Return False if no election was started."""
        raft, name = self._consensus.raft, self.name_of(PeerID.parse(reign[0]))
        async with self._turns.turn(self, deadline):
            for _ in range(_MAX_SYNCS):
                last_index = raft.last_index
                await raft.wait_for_sync(timeout_s=time_left_s(deadline))
                if raft.last_index == last_index:
                    break
            if self._go_reign() != reign or not may_begin() or not raft.depose_leader():
                return False
        self._campaigned_at = self._paused_at = trio.current_time()
        self._pause_s, self._has_lost = _PAUSES.after(self._pause_s), True
        self.report(
            f"taking the lead from {name}, because Go members mix up pins under a Go leader"
        )
        with trio.move_on_at(deadline), suppress(ProposalRefused):  # This peer may stop.
            await raft.observed()  # Until then, the deposed leader is still the published one.
            while raft.leader() is None:
                await raft.observed()
        if raft.is_leader:
            self._has_lost = False
            return True
        text = f"this peer has not won the election against {name}"
        self.report(f"{text}; it starts no other for {self._pause_s:.0f} s")
        raise ChangeConflict(text) if raft.leader() else OutcomeUnknown(text)
