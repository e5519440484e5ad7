"""Founds or finds the cluster of a peer that has ``consensus.raft_node.founders``.

The peer dials every entry of the list in rounds. ``raft_over_libp2p.raft.founding`` decides from the answers
whether a blank peer founds a cluster. If it finds a member instead, it claims its address there, and
the member removes the peer that had it before (``node.peers.replacing``). Only then does it ask to join.

Invariant: Raft does not run on a blank peer before that. So the peer can still found a cluster if the
members disappear, and it does not vote with the key of a lost folder.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final, Literal

import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node.config.founders import MAX_ADDRESS_CHARS, dns_names_of
from node.peers.founder_calls import CLAIM_PLACE, REPORT_FOUNDING, Claim, FounderCalls, Report
from node.peers.places import Holder, Places
from node.peers.replacing import Replacing
from node.rpc.error_codes import decode_error
from node.rpc.errors import MethodMissing, RemoteError, RpcError
from node.rpc.methods import REACHES
from node.rpc.remote_method import Method
from node.work.backoff import Backoff
from node.work.task import TaskFailed, run_all
from node.work.worker import Worker
from raft_over_libp2p.errors import NoLeader
from raft_over_libp2p.raft.founding import ListFounding, ask_each, several_clusters
from raft_over_libp2p.transport.founders import Stage

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.swarm.addresses import SwarmAddresses

_WAITING_ROUND_S: Final = 0.5
"""The pause between two rounds of a peer on which Raft does not run yet."""
_MEMBER_ROUND_S: Final = 10.0
"""The same for a member. A change of the members ends the pause."""
_LATE_CLAIM_S: Final = 300.0
"""For DNS to show a peer that has joined that it is listed."""
_CLAIM_S: Final = 40.0
"""For ``Cluster.TakePlace``. The member dials and asks other peers, and then removes one."""


@dataclass(eq=False, repr=False)
class Founders:
    """The rounds of one peer, and its answers to those of the others."""

    _consensus: Consensus
    _places: Places
    _calls: FounderCalls
    _addresses: SwarmAddresses
    _report: Callable[[Literal["info", "error"], str], None]
    """Tells the operator of a founding, a replacement or a conflict."""

    def __post_init__(self) -> None:
        self._founding = ListFounding(self._consensus.raft, self._places)
        self._replacing = Replacing(
            self._consensus, self._places, self._calls, partial(self._report, "info")
        )
        self._reports: dict[str, Report] = {}
        """Those of the last round, by entry."""
        self._may_claim_until = -math.inf
        """Finite if this peer has joined as a blank one, and has claimed no entry yet."""
        self.conflict = ""
        """Says so if a listed peer belongs to another cluster than this one."""
        self.is_new = not self._founding.is_over
        """Whether Raft waited for the founders when this peer started."""
        self.is_non_voter = False
        """Whether this peer replaces a non-voter."""
        self.has_started = trio.Event()
        """Set when Raft runs, and this peer has founded a cluster or may ask to join one."""
        # The step pauses by itself, because a change of the members must end that pause.
        worker = Worker("founders", self._keep_places, errors=(), interval_s=0, retry=Backoff(0, 0))
        self.tasks = (worker,)

    def methods(self) -> dict[str, Method]:
        """Return the RPC methods that this peer serves."""

        async def founder_report(_caller: PeerID, _: None) -> Report:
            return self._own_report()

        async def take_place(caller: PeerID, claim: Claim) -> Holder:
            await self._replacing.check_in_sync()
            await self._ask_all()  # This member may have missed an earlier replacement.
            return await self._replacing.give_place(caller, claim.address)

        return (
            REPORT_FOUNDING.handler(founder_report)
            | CLAIM_PLACE.handler(take_place)
            | REACHES.handler(lambda _, peer: self._calls.answers(peer))
        )

    def members(self) -> list[str]:
        """Return the full multiaddrs of the other listed peers that belong to a cluster.

        There are none while the list leads to several clusters, so that this peer joins neither.
        """
        if self.conflict:
            return []
        return [f"{entry}/p2p/{peer}" for entry, peer in self._active().items()]

    async def run(self) -> None:
        """Found or find the cluster if necessary, and then keep the places up to date, until cancelled.

        Raises:
            StorageError: the first configuration or the places cannot be stored.

        """
        founding = self._founding
        founding.hold("this peer has no cluster yet, and asks the listed peers")
        while not founding.is_over and (obstacle := await self._advance()):
            founding.hold(obstacle)
            await trio.sleep(_WAITING_ROUND_S)
        founding.start()
        self.has_started.set()
        await run_all(self.tasks)

    async def _keep_places(self) -> None:
        """Make one round as a member, and wait for the next one."""
        raft, refusal = self._consensus.raft, ""
        members = raft.configuration()
        await self._ask_all()
        self._compare_clusters()
        if self._own_entries():  # New peers claim their places only at listed members.
            listed = {entry: report.peer for entry, report in self._reports.items()}
            await self._replacing.learn_names(listed, self._addresses.own)
            if trio.current_time() < self._may_claim_until and not self.conflict:
                refusal = await self._claim_place()
        with trio.move_on_after(_MEMBER_ROUND_S):
            await trio.sleep(_WAITING_ROUND_S)
            while raft.configuration() == members:
                await raft.observed()
        if refusal:  # Without the claim, a lost peer would stay a member.
            self._may_claim_until = trio.current_time() + _LATE_CLAIM_S
            raise TaskFailed(f"cannot claim this peer's entry in the list of founders: {refusal}")

    async def _advance(self) -> str:
        """Make one round. Return what to wait for, or "" if Raft may start."""
        answers = await self._ask_all()
        obstacle = self._founding.advance(
            {entry: a if isinstance(a, str) else a.founding for entry, a in answers.items()}
        )
        if obstacle:
            return obstacle
        if self._founding.report().stage is Stage.BLANK:
            self._may_claim_until = trio.current_time() + _LATE_CLAIM_S
            return await self._claim_place()
        self._remember_members()
        self._report("info", f"this peer votes as one of {len(self._places.seats)} founders")
        return ""

    def _compare_clusters(self) -> None:
        reports = {entry: report.founding for entry, report in self._reports.items()}
        reports["this peer"] = self._founding.report()
        # Until a recovery has ended, some of its survivors may still have the earlier ID.
        conflict = several_clusters({n: r for n, r in reports.items() if not r.is_recovering})
        if conflict and not self.conflict:
            self._report("error", f"{conflict}. Each has pins of its own")
        self.conflict = conflict

    async def _ask_all(self) -> Mapping[str, Report | str]:
        answers = await ask_each(self._places.entries, self._ask)
        self._reports = {entry: a for entry, a in answers.items() if isinstance(a, Report)}
        await self._replacing.learn_entries(self._reports)
        self._remember_members()
        return answers

    async def _ask(self, entry: str) -> Report | str:
        peer = await self._calls.peer_at(entry)
        if isinstance(peer, str):
            return peer
        is_own = peer == self._consensus.peer_id
        return self._own_report() if is_own else await self._calls.report_of(peer)

    def _own_report(self) -> Report:
        return Report(self._founding.report(), self._places.holders)

    def _own_entries(self) -> list[str]:
        return [entry for entry, r in self._reports.items() if r.peer == self._consensus.peer_id]

    def _active(self) -> dict[str, PeerID]:
        return {
            entry: report.peer
            for entry, report in self._reports.items()
            if report.founding.stage is Stage.ACTIVE and report.peer != self._consensus.peer_id
        }

    def _remember_members(self) -> None:
        """Store the entries of members as their addresses. The addresses in the log may not last."""
        others = set(self._consensus.peers()) - {self._consensus.peer_id}
        for entry, report in self._reports.items():
            line = f"{entry}/p2p/{report.peer}"
            if report.peer in others and line not in self._addresses.lines():
                self._addresses.remember(report.peer, Multiaddr(line).to_bytes())

    async def _claim_place(self) -> str:
        """Have the listed members make room for this peer. Return why they did not, or ""."""
        entries = self._own_entries()
        if len(entries) > 1:
            return f"several entries lead to this peer: {', '.join(entries)}"
        address = next(iter((*entries, *dns_names_of(self._addresses.own))), "")
        claim = Claim(address if len(address) <= MAX_ADDRESS_CHARS else "")
        is_done, doubt = False, "" if self._active() else "no member answers"
        for entry, member in self._active().items():
            try:
                own = await CLAIM_PLACE.call(self._calls.client, member, claim, timeout_s=_CLAIM_S)
                self.is_non_voter |= own.is_non_voter
                is_done = True
            except MethodMissing:  # The member has no list of founders.
                continue
            except RpcError as error:
                cause = decode_error(str(error)) if isinstance(error, RemoteError) else None
                doubt = f"this peer has found a cluster; waiting for {entry} ({cause or error})"
                if cause is not None and not isinstance(cause, NoLeader):
                    return doubt
        if doubt and not is_done:
            return doubt
        if entries:
            self._may_claim_until = -math.inf
        return ""
