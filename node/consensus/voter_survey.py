"""Asks the future voters what the leader's log does not show, before a member is removed or demoted.

``node.consensus.majority_rule`` shows that the leader reaches a majority. That is not enough in three cases:

- The leader itself loses its vote. Then another voter must be connected to a majority.
- The member to remove relays for the leader. Then the acknowledgements may have passed through it.
- The leader is a Go peer or runs an earlier release, so it does not apply the rule. A follower can
  neither append an entry nor see who stores it. It counts the voters that respond, have their log, and
  have space on their disks. Another change may still come between this check and the removal.

A voter that still loads a snapshot cannot lead, so it does not count.

A connection through the member to remove counts only if another member can relay it. That also holds
for a relay without a vote. A demoted member goes on relaying, so the connections through it count.

A Go peer reports neither its disk nor its connections. Both count as good, unless a relay reports that
it carries the connection.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import trio

from keys.peer_id import PeerID
from node.consensus.majority_rule import (
    CheckedChange,
    future_voters,
    no_majority,
    not_loaded,
    refusal,
)
from node.consensus.topology import Topology
from node.rpc.asking import ask_description
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing, RemoteError, RpcError
from node.rpc.methods import CLUSTER_PEERS, PEER_REPORT
from node.rpc.peer_report import PeerReport, RelayReport
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.core.quorum import majority
from raft_over_libp2p.errors import ChangeConflict, ProposalRefused
from raft_over_libp2p.types import ServerID

if TYPE_CHECKING:
    from raft_over_libp2p.raft.raft import Raft

_ASK_S: Final = 2.0
_RECONNECT_S: Final = 1.0
"""For members that have just started to connect to each other."""


async def check_successor(
    raft: Raft[Any, Any],
    client: RpcClient,
    checked: CheckedChange,
    relay: Callable[[], RelayReport],
    *,
    timeout_s: float,
) -> None:
    """Raise ``ChangeConflict`` if the future voters could elect no leader after the ``checked`` change."""
    kind, member = checked.kind, checked.member
    removed = member if kind is ChangeKind.REMOVE_SERVER else None
    is_apart = False
    with trio.move_on_after(timeout_s):
        for pause_s in (0, _RECONNECT_S):
            await trio.sleep(pause_s)
            # A shorter time to answer would hide the reports of missing connections.
            survey = _Survey(raft, client, checked.voters, _ASK_S, removed, relay())
            survey.with_log |= checked.working
            await survey.ask({*checked.voters, member})
            survey.working |= checked.working  # A program need not serve RPC.
            if survey.can_elect():
                return
            is_apart = True
    if not is_apart:
        raise ProposalRefused("the other voters did not answer in time; nothing was changed")
    raise _unconnected(kind, member)


async def check_removal_as_follower(
    raft: Raft[Any, Any],
    client: RpcClient,
    member: ServerID,
    leader: PeerID,
    relay: Callable[[], RelayReport],
    *,
    timeout_s: float,
) -> None:
    """Raise ``ChangeConflict`` if the other voters seem to need ``member``."""
    configuration, kind = raft.configuration(), ChangeKind.REMOVE_SERVER
    if not configuration.has(member):
        return
    is_voter = configuration.is_voter(member)
    voters = future_voters(configuration, kind, member)
    for pause_s in (0, min(_RECONNECT_S, timeout_s / 8)):
        await trio.sleep(pause_s)
        survey = _Survey(raft, client, voters, min(_ASK_S, timeout_s / 5), member, relay())
        await survey.ask({*voters, member})
        is_relay = survey.relays_for_voters(member)
        if not is_voter and not is_relay:
            return
        if not survey.can_elect() and survey.silent:
            await survey.ask_through(leader)
        # A voter without its log or with a full disk is no loss. A silent one may work for the leader.
        if survey.can_elect() or not (is_relay or member in survey.working | survey.silent):
            return
        if len(working := survey.working & voters) < majority(len(voters)):
            raise no_majority(kind, member, voters, working)
        if len(working - survey.loading) < majority(len(voters)):
            raise not_loaded(kind, member, working & survey.loading)
    raise _unconnected(kind, member)


class _Survey:
    """What the members say about themselves."""

    def __init__(
        self,
        raft: Raft[Any, Any],
        client: RpcClient,
        voters: set[ServerID],
        timeout_s: float,
        removed: ServerID | None,
        relay: RelayReport,
    ) -> None:
        """``removed`` will relay no more. ``relay`` is the report of this peer."""
        self._removed = {removed} if removed else set()
        self._relays: dict[str, RelayReport] = {raft.server_id: relay}
        self._raft = raft
        self._client = client
        self._voters = voters
        self._timeout_s = timeout_s
        self._links: dict[str, Mapping[str, bool]] = {}
        self._reached_by_leader: set[str] = set()
        self.with_log = {raft.leader()}
        """The members that are known to have their log."""
        self.working: set[ServerID] = set()
        self.loading: set[ServerID] = set()
        self.silent: set[ServerID] = set()

    def can_elect(self) -> bool:
        """Tell whether a working voter is connected to a majority of the future voters."""
        working, quorum = (self.working - self.loading) & self._voters, majority(len(self._voters))
        return self._topology().can_elect(working, quorum, self._removed)

    def relays_for_voters(self, member: ServerID) -> bool:
        """Tell whether two future voters reach each other through ``member``."""
        topology = self._topology()
        pairs = topology.orphaned.union(p for p, r in topology.relayed.items() if r == member)
        return any(map(self._voters.issuperset, pairs))

    def _topology(self) -> Topology:
        return Topology(self._raft.configuration().ids, self._links, self._relays)

    async def ask(self, members: set[ServerID]) -> None:
        """Ask ``members`` at the same time, until the answers show a majority.

        The connected non-voters are asked too, because they may relay. The answer of the member to remove
        is always awaited, because only it knows the pairs of Go members that it connects.
        """
        awaited = set(self._removed)
        links = self._raft.status().links
        members = members | {peer for peer, link in links.items() if link.is_connected}
        members.add(self._raft.server_id)

        async def ask_one(member: ServerID) -> None:
            await self._ask(member)
            awaited.discard(member)
            if not awaited and self.can_elect():
                nursery.cancel_scope.cancel()

        self.silent = set(members)
        with trio.move_on_after(self._timeout_s):
            async with trio.open_nursery() as nursery:
                for member in sorted(members):
                    nursery.start_soon(ask_one, member)

    async def _ask(self, member: ServerID) -> None:
        if member == self._raft.server_id:
            status = self._raft.status()
            self._links[member] = {peer: link.is_connected for peer, link in status.links.items()}
            self.silent.discard(member)
            if status.core.is_loading:
                self.loading.add(member)
            if not status.is_disk_full:
                self.working.add(member)
            return
        peer = PeerID.parse(member)
        try:
            report = await PEER_REPORT.call(self._client, peer, None, timeout_s=self._timeout_s)
        except RemoteError as error:
            is_usable = isinstance(error, MethodMissing)  # It is a Go peer.
        except RpcError:
            return
        else:
            is_usable = not report.is_disk_full
            self._record(member, report)
        self.silent.discard(member)
        try:
            is_voter = self._raft.configuration().is_voter(member)
            if is_usable and is_voter and member not in self.with_log:
                # A voter that has lost its log still responds, but lists no members.
                described = await ask_description(self._client, peer, timeout_s=self._timeout_s)
                is_usable = bool(described.error) or member in described.cluster_peers
        finally:  # A Go peer takes seconds to describe itself while its IPFS daemon is down.
            if is_usable:
                self.working.add(member)

    def _record(self, member: ServerID, report: PeerReport) -> None:
        if report.leader is not None:
            seen = report.leader.members.items()
            self._reached_by_leader = {each for each, its in seen if its.is_reachable}
            self.loading |= {ServerID(each) for each, its in seen if its.is_loading}
        if report.not_ready == "loading":
            self.loading.add(member)
        if report.links is not None:
            self._links[member] = report.links
        if report.relay is not None:
            self._relays[member] = report.relay

    async def ask_through(self, leader: PeerID) -> None:
        """Count the silent members that respond to ``leader``. They and this peer may be behind NAT."""
        self.working |= self.silent & self._reached_by_leader
        if self._reached_by_leader:
            return
        with trio.move_on_after(self._timeout_s), suppress(RpcError):
            async with CLUSTER_PEERS.stream(
                self._client, leader, None, timeout_s=self._timeout_s
            ) as replies:
                async for described in replies:
                    if described.id in self.silent and described.id in described.cluster_peers:
                        self.working.add(ServerID(described.id))
                    if self.can_elect():
                        return


def _unconnected(kind: ChangeKind, member: ServerID) -> ChangeConflict:
    return refusal(
        kind,
        member,
        "the other voters cannot connect to each other without it, so writes would stop. If one of them "
        "has just started, try again. Otherwise, first add a voter that all of them can dial, or remove "
        "or demote those behind NAT",
    )
