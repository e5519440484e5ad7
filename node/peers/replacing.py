"""Keeps the places of members up to date, and removes a member whose place a new peer has taken.

Invariants
----------
- A member is removed only if this peer dials its place and reaches the new peer, and no member gets an
  answer from the old one. ``Consensus.log_rm_peer`` then decides whether the voters can do without it.
- A member that lost its folder but not its key is removed only after it has said that it is blank.
- A peer claims one place. A name that several members have announced is no place, also while they are down.
- The place of a silent member is not given to another member. So a new peer can still claim it, if DNS
  showed the place only after that peer had joined.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from keys.peer_id import PeerID
from node.config.founders import dns_names_of
from node.peers.founder_calls import ASK_S, FounderCalls, Report
from node.peers.places import Holder, Places
from node.rpc.asking import ask_all, ask_description, successes
from node.rpc.methods import REACHES
from raft_over_libp2p.errors import NoLeader, NotAMember, ProposalRefused, RaftError
from raft_over_libp2p.raft.founding import ask_each
from raft_over_libp2p.transport.founders import Stage
from raft_over_libp2p.types import ServerID, Suffrage

if TYPE_CHECKING:
    from node.consensus import Consensus

_REMOVE_S: Final = 10.0


@dataclass(eq=False, repr=False)
class Replacing:
    """The part of a member in the replacement of lost peers."""

    _consensus: Consensus
    _places: Places
    _calls: FounderCalls
    _report: Callable[[str], None]

    # -- learning the places

    async def learn_entries(self, reports: Mapping[str, Report]) -> None:
        """Take the places that listed peers know, and the entries at which members answer."""
        holders = dict(self._places.holders)
        for report in reports.values():
            for address, holder in report.holders.items():
                known = holders.setdefault(address, holder)
                is_newer = self._is_member(holder) and not self._is_member(known)
                if holder.is_shared or (is_newer and not known.is_shared):
                    holders[address] = holder
        found = {entry: str(report.peer) for entry, report in reports.items()}
        await self._store(holders, found, answering=set(found.values()))

    async def learn_names(self, entries: Mapping[str, PeerID], own: Sequence[str]) -> None:
        """Ask the members for their DNS names. ``entries`` are the listed peers, ``own`` our addresses."""
        others = [peer for peer in self._consensus.peers() if peer != self._consensus.peer_id]
        described = await ask_each(
            others, partial(ask_description, self._calls.client, timeout_s=ASK_S)
        )
        names = {str(self._consensus.peer_id): dns_names_of(own)} | {
            str(peer): dns_names_of(each.addresses)
            for peer, each in described.items()
            if not each.error
        }
        listed = {entry: str(peer) for entry, peer in entries.items()}
        named = {
            each[0]: peer for peer, each in names.items() if each and peer not in listed.values()
        }
        holders = {
            address: holder
            for address, holder in self._places.holders.items()
            if address in self._places.entries
            or holder.is_shared
            or holder.peer not in names
            or named.get(address) == holder.peer
        }
        count = Counter(name for each in names.values() for name in each)
        for name, peer in named.items():
            if count[name] > 1 and name not in self._places.entries:
                holders.setdefault(name, Holder(peer))
                holders[name] = replace(holders[name], is_shared=True)
        found = {name: peer for name, peer in named.items() if count[name] == 1}
        await self._store(holders, found | listed, answering=set(names))

    async def _store(
        self, holders: dict[str, Holder], found: Mapping[str, str], *, answering: set[str]
    ) -> None:
        """Give each place in ``found`` to its member, and note who votes."""
        for address, peer in sorted(found.items()):
            old = holders.get(address)
            is_free = old is None or not self._is_member(old) or old.peer in answering
            if is_free and self._is_member(Holder(peer)) and not (old and old.is_shared):
                holders[address] = Holder(peer)
        members = self._consensus.raft.configuration()
        for address, holder in holders.items():
            if (suffrage := members.suffrage(ServerID(holder.peer))) is not None:
                holders[address] = replace(holder, is_non_voter=suffrage is Suffrage.NONVOTER)
        await self._places.update(holders)

    def _is_member(self, holder: Holder) -> bool:
        return self._consensus.raft.configuration().has(ServerID(holder.peer))

    # -- serving a new peer

    async def check_in_sync(self) -> None:
        """Raise ``NoLeader`` unless this peer knows who the members are."""
        try:
            await self._consensus.wait_for_sync(timeout_s=ASK_S)
        except RaftError as error:
            raise NoLeader(f"it is not in sync with a leader: {error}") from error

    async def give_place(self, new: PeerID, address: str) -> Holder:
        """Remove the member that ``new`` replaces at ``address``, if any. Return ``new`` as a holder.

        Raises:
            RaftError: ``new`` is to ask again.

        """
        before = await self._forget_blank(new)
        old = self._places.holders.get(address)
        if not self._places.is_place(address) or (old and old.is_shared):
            return before or Holder(str(new))
        found = await self._calls.peer_at(address)
        if old is not None and old.peer != str(new) and self._is_member(old):
            if await self._is_running(PeerID.parse(old.peer), new):
                self._report(f"{new} claims {address}, but {old.peer} still answers and stays")
                old = None
            elif found == new:
                await self._replace(PeerID.parse(old.peer), new, address)
            else:
                why = found if isinstance(found, str) else f"{found} answers there"
                raise ProposalRefused(f"it does not reach this peer at {address}: {why}")
        if found != new:
            return before or Holder(str(new))
        holder = Holder(str(new), any(each and each.is_non_voter for each in (before, old)))
        await self._places.update(self._places.holders | {address: holder})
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

    async def _is_running(self, old: PeerID, new: PeerID) -> bool:
        if old == self._consensus.peer_id:
            return True
        witnesses = [peer for peer in self._consensus.peers() if peer not in {old, new}]
        return any(successes(await ask_all(witnesses, partial(self._reaches, old))).values())

    async def _replace(self, old: PeerID, new: PeerID, address: str) -> None:
        await self._remove(old)
        self._report(f"removed {old}, which does not answer; {new} takes its place at {address}")

    async def _remove(self, peer: PeerID) -> None:
        with suppress(NotAMember):
            await self._consensus.log_rm_peer(peer, timeout_s=_REMOVE_S)

    async def _reaches(self, old: PeerID, witness: PeerID) -> bool:
        if witness == self._consensus.peer_id:
            return await self._calls.answers(old)
        return await REACHES.call(self._calls.client, witness, old, timeout_s=2 * ASK_S)
