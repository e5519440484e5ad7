"""Keeps the places of members up to date, and removes a member whose place a new peer has taken.

Invariants
----------
- A member is removed only if this peer dials its place and reaches the new peer, and no member gets an
  answer from the old one. ``Consensus.log_rm_peer`` then decides whether the voters can do without it.
- A member that lost its folder but not its key is removed only after it has said that it is blank.
- The place of a silent member is not given to another member. So a new peer can still claim it, if DNS
  showed the place only after that peer had joined.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from keys.peer_id import PeerID
from node.config.founders import is_dns_name, place_of
from node.peers.founder_calls import ASK_S, CALL_FAILED, Claim, FounderCalls, Report, decode, encode
from node.peers.places import Holder, Places
from node.rpc.methods import REACHES
from node.rpc.peer_description import ask_description
from node.rpc.wire import decode_bytes, encode_bytes
from raft_over_libp2p.errors import NoLeader, NotAMember, ProposalRefused, RaftError
from raft_over_libp2p.raft.founding import ask_each
from raft_over_libp2p.transport.founders import Stage
from raft_over_libp2p.types import ServerID, Suffrage

if TYPE_CHECKING:
    from node.consensus import Consensus

_REMOVE_S: Final = 10.0


class Replacing:
    """The part of a member in the replacement of lost peers."""

    def __init__(
        self,
        consensus: Consensus,
        places: Places,
        calls: FounderCalls,
        report: Callable[[str], None],
    ) -> None:
        self._consensus = consensus
        self._places = places
        self._calls = calls
        self._report = report

    # -- learning the places

    def learn_entries(self, reports: Mapping[str, Report]) -> None:
        """Take the places that listed peers know, and the entries at which members answer."""
        holders = dict(self._places.holders)
        for report in reports.values():
            for address, holder in report.holders.items():
                known = holders.get(address)
                if known is None or (self._is_member(holder) and not self._is_member(known)):
                    holders[address] = holder
        found = {entry: str(report.peer) for entry, report in reports.items()}
        self._store(holders, found, answering=set(found.values()))

    async def learn_names(self, entries: Mapping[str, PeerID]) -> None:
        """Ask the members for the DNS names that they announce. ``entries`` has the listed peers."""
        names = await ask_each(self._consensus.peers(), self._names_of)
        announced = {str(peer): own for peer, own in names.items() if own is not None}
        count = Counter(name for own in announced.values() for name in own)
        holders = {
            address: holder
            for address, holder in self._places.holders.items()
            if address in self._places.entries or address in announced.get(holder.peer, {address})
        }
        found = {name: peer for peer, own in announced.items() for name in own if count[name] == 1}
        found |= {entry: str(peer) for entry, peer in entries.items()}
        self._store(holders, found, answering={*announced, str(self._consensus.peer_id)})

    async def _names_of(self, member: PeerID) -> set[str] | None:
        if member == self._consensus.peer_id:
            return None  # Only the others can replace this peer.
        described = await ask_description(self._calls.client, member, timeout_s=ASK_S)
        places = map(place_of, described.addresses)
        return None if described.error else set(filter(is_dns_name, places))

    def _store(
        self, holders: dict[str, Holder], found: Mapping[str, str], *, answering: set[str]
    ) -> None:
        """Give each place in ``found`` to its member, and note who votes."""
        for address, peer in sorted(found.items()):
            old = holders.get(address)
            is_free = old is None or not self._is_member(old) or old.peer in answering
            if is_free and self._is_member(Holder(peer)):
                holders[address] = Holder(peer)
        members = self._consensus.raft.configuration()
        for address, holder in holders.items():
            if (suffrage := members.suffrage(ServerID(holder.peer))) is not None:
                holders[address] = Holder(holder.peer, suffrage is Suffrage.NONVOTER)
        self._places.update(holders)

    def _is_member(self, holder: Holder) -> bool:
        return self._consensus.raft.configuration().has(ServerID(holder.peer))

    # -- serving a new peer

    async def check_in_sync(self) -> None:
        """Raise ``NoLeader`` unless this peer knows who the members are."""
        try:
            await self._consensus.wait_for_sync(timeout_s=ASK_S)
        except RaftError as error:
            raise NoLeader(f"it is not in sync with a leader: {error}") from error

    async def give_places(self, new: PeerID, claim: Claim) -> Holder:
        """Remove the members that ``new`` replaces, so that it can join. Return ``new`` as a holder.

        Raises:
            RaftError: ``new`` is to ask again.

        """
        at = await ask_each(filter(self._places.is_place, claim.addresses), self._calls.peer_at)
        replaced = [await self._forget_blank(new)]
        for address, found in at.items():
            old = self._places.holders.get(address)
            if old is not None and old.peer != str(new) and self._is_member(old):
                if found != new:
                    why = found if isinstance(found, str) else f"{found} answers there"
                    raise ProposalRefused(f"it does not reach this peer at {address}: {why}")
                await self._replace(PeerID.parse(old.peer), new, address)
            if found == new:
                replaced.append(old)
        holder = Holder(str(new), any(old and old.is_non_voter for old in replaced))
        taken = {address: holder for address, found in at.items() if found == new}
        self._places.update(self._places.holders | taken)
        return holder

    async def _forget_blank(self, peer: PeerID) -> Holder | None:
        """Remove ``peer`` if it is a member that has kept only its key. Return what it was."""
        suffrage = self._consensus.raft.configuration().suffrage(ServerID(str(peer)))
        if suffrage is None:
            return None
        report = await self._calls.report_of(peer)
        if isinstance(report, str):
            raise ProposalRefused(f"this peer is a member, and did not answer: {report}")
        if report.founding.stage is not Stage.BLANK or report.founding.refusal:
            return None
        await self._remove(peer)
        self._report(f"removed {peer}, which has lost its folder; it joins again")
        return Holder(str(peer), suffrage is Suffrage.NONVOTER)

    async def _replace(self, old: PeerID, new: PeerID, address: str) -> None:
        witnesses = [peer for peer in self._consensus.peers() if peer not in {old, new}]
        reached = await ask_each(witnesses, lambda witness: self._reaches(witness, old))
        if old == self._consensus.peer_id or any(reached.values()):
            self._report(f"{new} has the address {address} of {old}, which still answers and stays")
            return
        await self._remove(old)
        self._report(f"removed {old}, which does not answer; {new} takes its place at {address}")

    async def _remove(self, peer: PeerID) -> None:
        with suppress(NotAMember):
            await self._consensus.log_rm_peer(peer, timeout_s=_REMOVE_S)

    async def _reaches(self, witness: PeerID, old: PeerID) -> bool:
        if witness == self._consensus.peer_id:
            return await self._calls.answers(old)
        with suppress(*CALL_FAILED):
            argument = encode_bytes(old.multihash)
            reply = await self._calls.client.call(witness, REACHES, argument, timeout_s=2 * ASK_S)
            return decode(reply, bool)
        return False

    async def serve_reaches(self, _caller: PeerID, argument: bytes) -> bytes:
        """Serve ``Cluster.Reaches``."""
        return encode(await self._calls.answers(PeerID.from_bytes(decode_bytes(argument))))
