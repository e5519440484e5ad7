"""Transfers leadership if the leader cannot connect to a member, but another voter can.

Two members behind NAT cannot connect to each other. If one of them leads, the other gets no entries
and cannot write. Raft does not correct that, because the leader still has a majority.

These rules keep leadership from going back and forth:

- The new leader reaches every member that the old one reaches, and at least one more. So in a
  network that does not change, each transfer leaves fewer members stranded, and the transfers end.
- Both peers apply the same test: a member is reached if it answers ``Cluster.ID``. An open
  connection is no evidence, because a frozen member keeps its connections.
- Two searches must choose the same voter. The pause between them doubles with each transfer by this
  peer, which slows the transfers down in a network that keeps changing.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node import limits
from node.rpc.client import CallNotSent, CallOutcomeUnknown, RemoteError, RpcClient
from node.rpc.methods import NON_VOTERS
from node.rpc.peer_description import ask_description, ask_peers, describe_all
from node.rpc.wire import EMPTY_STRUCT
from raft_over_libp2p.errors import OutcomeUnknown, RaftError, RemoteProtocolError

if TYPE_CHECKING:
    from node.consensus import Consensus

_FIRST_PAUSE_S: Final = 4.0
_LONGEST_SEARCH_PAUSE_S: Final = 32.0
"""Longest pause between two searches for a better leader.

The pause grows while no voter reaches a silent member, because that member is probably down.
"""
_LONGEST_CONFIRMATION_S: Final = 600.0
_CALM_S: Final = 3600.0
"""After this long without a transfer, the pause before confirming an offer resets to ``_FIRST_PAUSE_S``."""
_NO_ANSWER: Final = (CallNotSent, CallOutcomeUnknown, RemoteError, RemoteProtocolError)


class _Offer(NamedTuple):
    """A voter that would be a better leader. Offers compare as tuples, and the greatest is the best."""

    gain: int
    is_python: bool
    """Python voters are preferred, because a Go leader supports neither linearisable reads nor non-voters."""
    voter: PeerID
    stranded: frozenset[PeerID]
    """The members that this voter reaches and the leader does not."""


class LeaderPlacement:
    """Transfers this peer's leadership if another voter reaches more members."""

    def __init__(
        self,
        consensus: Consensus,
        client: RpcClient,
        *,
        silent_members: Callable[[], Collection[str]],
        name_of: Callable[[PeerID], str],
        report: Callable[[str], None],
    ) -> None:
        """``silent_members`` returns the IDs of the members that do not respond to this peer's Raft."""
        self._consensus = consensus
        self._client = client
        self._silent_members = silent_members
        self._name_of = name_of
        self._report = report

    async def run(self) -> None:
        """Look for a better leader whenever this peer leads and a member is silent, until cancelled."""
        confirmation_s, transferred_at = _FIRST_PAUSE_S, trio.current_time()
        while True:
            first = await self._wait_for_offer()
            if trio.current_time() - transferred_at > _CALM_S:
                confirmation_s = _FIRST_PAUSE_S
            await trio.sleep(confirmation_s)
            second = await self._best_offer()
            if second is not None and second.voter == first.voter:
                await self._transfer(second)
                transferred_at = trio.current_time()
                confirmation_s = min(2 * confirmation_s, _LONGEST_CONFIRMATION_S)

    async def _wait_for_offer(self) -> _Offer:
        pause_s = _FIRST_PAUSE_S
        while True:
            await trio.sleep(pause_s)
            if offer := await self._best_offer():
                return offer
            pause_s = (
                min(2 * pause_s, _LONGEST_SEARCH_PAUSE_S) if self._silent() else _FIRST_PAUSE_S
            )

    def _silent(self) -> list[PeerID]:
        """Return the members that do not respond; none unless this peer leads."""
        is_leader = self._consensus.raft.is_leader
        return list(map(PeerID.parse, self._silent_members())) if is_leader else []

    async def _best_offer(self) -> _Offer | None:
        """Ask the voters whom they reach, if this peer leads and does not reach all members."""
        silent = self._silent()
        described = await describe_all(silent, lambda peer: ask_description(self._client, peer))
        missed = frozenset(peer for peer, each in zip(silent, described, strict=True) if each.error)
        if not missed:
            return None
        needed = set(self._consensus.peers()) - missed
        offers: list[_Offer] = []

        async def ask(voter: PeerID) -> None:
            with suppress(*_NO_ANSWER, ValueError):
                answers = await ask_peers(self._client, voter, timeout_s=limits.GRAPH_CALL_S)
                reached = {PeerID.parse(each.id) for each in answers if not each.error}
                if reached >= needed and (stranded := missed & reached):
                    offers.append(
                        _Offer(len(stranded), await self._is_python(voter), voter, stranded)
                    )

        status = self._consensus.status()
        async with trio.open_nursery() as nursery:
            for voter in status.core.configuration.voters:
                # A voter with a full disk has an error, and cannot lead.
                if (seen := status.peers.get(voter)) and not seen.last_error:
                    nursery.start_soon(ask, PeerID.parse(voter))
        return max(offers, default=None)

    async def _is_python(self, voter: PeerID) -> bool:
        try:
            await self._client.call(
                voter, NON_VOTERS, EMPTY_STRUCT, timeout_s=limits.OVERVIEW_CALL_S
            )
        except _NO_ANSWER:
            return False
        return True

    async def _transfer(self, offer: _Offer) -> None:
        voter = self._name_of(offer.voter)
        stranded = ", ".join(sorted(map(self._name_of, offer.stranded)))
        self._report(f"this peer cannot reach {stranded}, but {voter} can; asking {voter} to lead")
        try:
            await self._consensus.transfer_leadership(offer.voter)
        except OutcomeUnknown as error:
            self._report(f"it is unknown whether {voter} leads now: {error}")
        except RaftError as error:
            self._report(f"the transfer of leadership to {voter} failed: {error}")
