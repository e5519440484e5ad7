"""Transfers leadership to a voter that reaches more members, or needs a relay for fewer of them.

Two members behind NAT cannot connect directly. If one of them leads, the other gets its entries through
a relay. Without a relay it gets none, and cannot write. Raft corrects neither, because the leader still
has a majority.

These rules keep leadership from going back and forth:

- The new leader reaches every member that the old one reaches. It also reaches one more, or needs a
  relay for fewer of them. So in a network that does not change, each transfer leaves fewer members
  stranded, or as many stranded and fewer relayed. The transfers therefore end.
- A Go voter must reach one more, because Go members mix up pins under a Go leader. ``takeover`` takes the
  lead back as soon as a Python voter reaches as many.
- A relayed connection of the leader counts only after ``_LASTING_S``, because a direct one may replace it.
- Both peers apply the same test: a member is reached if it answers ``Cluster.ID``. An open
  connection is no evidence, because a frozen member keeps its connections.
- Two searches must choose the same voter. The pause between them doubles with each transfer by this
  peer, which slows the transfers down in a network that keeps changing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus.topology import relayed_pairs
from node.rpc.asking import ask_all, ask_description, ask_peers, successes
from node.rpc.client import RpcClient
from node.rpc.errors import RpcError
from node.rpc.methods import NON_VOTERS, PEER_REPORT
from node.rpc.peer_report import RelayReport
from node.work.backoff import Backoff
from raft_over_libp2p.errors import OutcomeUnknown, RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus

_SEARCH_PAUSES: Final = Backoff(4.0, 32.0)
"""Between two searches for a better leader.

The pause grows while no voter reaches a silent member, because that member is probably down.
"""
_CONFIRMATION_PAUSES: Final = Backoff(4.0, 600.0)
_CALM_S: Final = 3600.0
"""After this long without a transfer, the pause before confirming an offer is the first one again."""
_LASTING_S: Final = 12.0
"""A member must be relayed for this long before the leader looks for a better voter.

Together with the confirmation, this leaves time for four direct dials after the circuit has opened.
"""


class _Offer(NamedTuple):
    """A voter that would be a better leader. Offers compare as tuples, and the greatest is the best."""

    gain: int
    is_python: bool
    fewer_relayed: int
    """How many more members the leader reaches through a relay than this voter does."""
    voter: PeerID
    stranded: frozenset[PeerID]
    """The members that this voter reaches and the leader does not."""


@dataclass(eq=False, repr=False)
class LeaderPlacement:
    """Transfers this peer's leadership if another voter reaches more members, or more of them directly."""

    _consensus: Consensus
    _client: RpcClient
    _: KW_ONLY
    silent_members: Callable[[], Collection[str]]
    """Returns the IDs of the members that do not respond to this peer's Raft."""
    name_of: Callable[[PeerID], str]
    report: Callable[[str], None]
    relay: Callable[[], RelayReport] = RelayReport

    def __post_init__(self) -> None:
        self._relayed_since: dict[str, float] = {}

    async def run(self) -> None:
        """Look for a better leader while a member is silent or relayed, until cancelled."""
        confirmation_s, transferred_at = _CONFIRMATION_PAUSES.first_s, trio.current_time()
        while True:
            first = await self._wait_for_offer()
            if trio.current_time() - transferred_at > _CALM_S:
                confirmation_s = _CONFIRMATION_PAUSES.first_s
            await trio.sleep(confirmation_s)
            second = await self._best_offer()
            if second is not None and second.voter == first.voter:
                await self._transfer(second)
                transferred_at = trio.current_time()
                confirmation_s = _CONFIRMATION_PAUSES.after(confirmation_s)

    async def _wait_for_offer(self) -> _Offer:
        pause_s = _SEARCH_PAUSES.first_s
        while True:
            await trio.sleep(pause_s)
            if offer := await self._best_offer():
                return offer
            has_searched = self._silent() or self._relayed()
            pause_s = _SEARCH_PAUSES.after(pause_s if has_searched else 0)

    def _relayed(self) -> set[PeerID]:
        """Return the members that have been relayed for ``_LASTING_S``; none unless this peer leads."""
        now, raft = trio.current_time(), self._consensus.raft
        relayed = self.relay().relayed.keys() & raft.configuration().ids if raft.is_leader else ()
        since = self._relayed_since = {peer: self._relayed_since.get(peer, now) for peer in relayed}
        return {PeerID.parse(peer) for peer in since if now - since[peer] >= _LASTING_S}

    def _silent(self) -> list[PeerID]:
        """Return the members that do not respond; none unless this peer leads."""
        is_leader = self._consensus.raft.is_leader
        return list(map(PeerID.parse, self.silent_members())) if is_leader else []

    async def _best_offer(self) -> _Offer | None:
        """Ask the voters whom they reach, if this peer leads and does not reach all members directly."""
        described = await ask_all(self._silent(), partial(ask_description, self._client))
        missed = frozenset(peer for peer, each in successes(described).items() if each.error)
        relayed = self._relayed() - missed
        if not missed and not relayed:
            return None
        needed = set(self._consensus.peers()) - missed
        candidates: dict[PeerID, tuple[bool, frozenset[PeerID]]] = {}

        async def ask(voter: PeerID) -> None:
            answers = await ask_peers(self._client, voter, timeout_s=limits.GRAPH_CALL_S)
            reached = {PeerID.parse(each.id) for each in answers if not each.error}
            if reached >= needed and ((stranded := missed & reached) or relayed):
                candidates[voter] = await self._is_python(voter), stranded

        status = self._consensus.status()
        # A voter with a full disk has an error. It cannot lead, and neither can a loading one.
        able = {
            peer for peer, its in status.peers.items() if not (its.last_error or its.is_loading)
        }
        await ask_all((PeerID.parse(v) for v in status.core.configuration.voters if v in able), ask)
        if not candidates:
            return None
        # The questions above made the voters open the circuits that they need.
        counts = await self._count_relayed(needed)
        offers = [
            _Offer(
                len(stranded),
                is_python,
                len(relayed) - counts.get(voter, len(needed)),
                voter,
                stranded,
            )
            for voter, (is_python, stranded) in candidates.items()
        ]
        better = (its for its in offers if its.gain or (its.is_python and its.fewer_relayed > 0))
        return max(better, default=None)

    async def _count_relayed(self, members: set[PeerID]) -> dict[PeerID, int]:
        """Return how many of ``members`` each of them reaches through a relay. A Go member does not tell."""
        own = self._consensus.peer_id
        ask = partial(
            PEER_REPORT.call, self._client, argument=None, timeout_s=limits.OVERVIEW_CALL_S
        )
        reports = {str(own): self.relay()}
        answers = await ask_all(sorted(members - {own}), ask)
        reports |= {str(peer): its.relay for peer, its in successes(answers).items() if its.relay}
        ids = set(map(str, members))
        pairs = relayed_pairs(self._consensus.raft.configuration().ids, reports)
        counts = Counter(end for pair in pairs if ids.issuperset(pair) for end in pair)
        return {peer: counts[str(peer)] for peer in members if str(peer) in reports}

    async def _is_python(self, voter: PeerID) -> bool:
        try:
            await NON_VOTERS.call(self._client, voter, None, timeout_s=limits.OVERVIEW_CALL_S)
        except RpcError:
            return False
        return True

    async def _transfer(self, offer: _Offer) -> None:
        voter = self.name_of(offer.voter)
        names = ", ".join(sorted(map(self.name_of, offer.stranded or self._relayed())))
        if offer.stranded:
            reason = f"this peer cannot reach {names}, but {voter} can"
        else:
            reason = f"this peer reaches {names} only through a relay, and {voter} needs fewer relayed links"
        self.report(f"{reason}; asking {voter} to lead")
        try:
            await self._consensus.transfer_leadership(offer.voter)
        except OutcomeUnknown as error:
            self.report(f"it is unknown whether {voter} leads now: {error}")
        except RaftError as error:
            self.report(f"the transfer of leadership to {voter} failed: {error}")
