"""Joins a running cluster: this new peer asks one member after another to add it, until it is a member.

A Python member passes the new peer's address to the leader (``Consensus.LogAddPeer``), so every leader
can connect to it. A Go member has only ``Cluster.PeerAdd``, and a Go leader finds a new peer only by an
open connection. So the new peer connects to every member before it asks a Go member.

No leader can connect to a peer behind NAT. So after such a refusal, the new peer connects to every
member, through a relay if it must, and asks again without an address.

A non-voter asks only with ``Consensus.AddNonVoter``. Go peers and earlier releases lack that method, so
they cannot give it a vote by mistake.

A peer that has lost its Raft state waits until its removal is committed, and then asks in the same way.

A peer that has left still has a log, so ``node.peers.returning`` decides whom it asks.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import TYPE_CHECKING, Final

import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node import limits
from node.config.peer_multiaddr import split_peer_address
from node.consensus_config import ConsensusConfig
from node.errors import Cause, NodeError
from node.peers.kubo_match import check_kubos
from node.peers.removal_proof import is_removed, non_voters_of
from node.rpc.client import RpcClient
from node.rpc.error_codes import decode_error
from node.rpc.errors import MethodMissing, RemoteError, RpcError
from node.rpc.ipfs_network import IPFSNetwork
from node.rpc.limits import served_timeout_s
from node.rpc.methods import ADD_NON_VOTER, CLUSTER_ID, CLUSTER_PEER_ADD, LOG_ADD_PEER
from node.rpc.peer_description import PeerDescription
from node.rpc.remote_method import RemoteMethod
from node.swarm.cluster_names import with_peer_ids
from node.swarm.own_addresses import best_address
from node.work.backoff import Backoff
from raft_over_libp2p.errors import PeerNotAdded
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.types import Suffrage

if TYPE_CHECKING:
    from raft_over_libp2p.host.host import PeerSwarm


logger = logging.getLogger(__name__)

_ANSWER_S: Final = 5.0
"""A call waits this much longer than the member's own timeout, so that the answer can arrive."""
JOIN_PAUSES: Final = Backoff(1.0, 15.0)
_REPORT_EVERY_S: Final = 2.0
_BOTH_BEHIND_NAT: Final = (
    "If the leader is behind NAT too, and no member relays between the two, run "
    "`raft-node leader transfer NAME` with a voter that this peer can dial"
)


class AttemptFailed(Exception):
    """One member did not add this peer; the message says why."""


class _NotAdded(AttemptFailed):
    """The leader cannot use this peer, usually because it cannot connect to the given address."""


class Joiner:
    """Has this peer added to a cluster."""

    def __init__(
        self,
        swarm: PeerSwarm,
        client: RpcClient,
        members: Sequence[str],
        own_addresses: Sequence[str],
        status: Callable[[], RaftStatus],
        report: Callable[[str], None],
        confirm_removal: Callable[[Collection[str]], Awaitable[None]] | None = None,
        *,
        is_non_voter: bool = False,
        listed: Callable[[], Sequence[str]] | None = None,
        config: ConsensusConfig | None = None,
        patience_s: float = 0.0,
        network: IPFSNetwork | None = None,
    ) -> None:
        """Ask ``members`` (full multiaddrs) in turn, and ``report`` the progress to the operator.

        ``listed`` returns further members, which may change between two attempts. ``config`` has the
        timeouts. The peer gives up after ``JOIN_GIVE_UP_S``, or after ``patience_s`` if that is longer.
        With ``network``, it joins only members whose Kubos match its own.
        """
        config = config or ConsensusConfig()
        self._dial_s = config.dial_timeout_s
        self._call_s = served_timeout_s(config.network_timeout_s) + _ANSWER_S
        self._give_up_s = max(limits.JOIN_GIVE_UP_S, patience_s)
        self._listed = listed
        self._network = network
        self._swarm = swarm
        self._client = client
        self._members = members
        self._own = own_addresses
        self._status = status
        self.report = report
        self._confirm_removal = confirm_removal
        self._is_non_voter = is_non_voter
        self._own_id = swarm.peer_id

    async def join(self) -> None:
        """Return when this peer is a voter or a non-voter.

        Raises:
            NodeError: no member added this peer in time.

        """
        started = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ask_until_member, started)
            suffrage = await self._wait_until_joined()
            nursery.cancel_scope.cancel()
        standing = "votes" if suffrage is Suffrage.VOTER else "is a non-voter"
        self.report(f"{standing} after {trio.current_time() - started:.1f} s")
        if self._is_non_voter and suffrage is Suffrage.VOTER:
            logger.warning(
                "this peer is a voter in spite of non_voter; see `raft-node peers demote`"
            )

    async def members(self, on_failure: Callable[[str], None]) -> Sequence[str]:
        """Return the addresses to ask, each with a peer ID."""
        listed = self._listed() if self._listed else ()
        return await with_peer_ids(self._swarm, (*listed, *self._members), on_failure)

    async def wait_for_removal(self) -> None:
        """Return when this peer, if it has lost its state, knows that its removal is committed."""
        reported: set[str] = set()
        while (self._members or self._listed) and self._status().has_lost_state:
            failures: list[str] = []
            for member in await self.members(failures.append):
                try:
                    description = await self.visit(member)
                except AttemptFailed as error:
                    failures.append(str(error))
                    continue
                if await self.is_removed(description):
                    await self._confirm(description)
                    self.report("the removal of this peer is committed, so it can be added again")
                    return
            for failure in failures:
                if (subject := failure.partition(": ")[0]) not in reported:
                    reported.add(subject)
                    self.report(f"cannot ask whether this peer was removed: {failure}")
            await trio.sleep(JOIN_PAUSES.first_s)

    async def _ask_until_member(self, started: float) -> None:
        pause_s = JOIN_PAUSES.first_s
        while True:
            if self._status().has_lost_state:  # The operator may need any time to remove it.
                await self.wait_for_removal()
                started, pause_s = trio.current_time(), JOIN_PAUSES.first_s
            failures: list[str] = []
            for member in await self.members(failures.append):
                try:
                    await self.ask(member, await self.visit(member))
                except AttemptFailed as error:
                    failures.append(str(error))
                if self._is_member():
                    return
            if self._status().core.leader is not None:  # It may take a snapshot for this peer.
                started = trio.current_time()
            while self._status().incoming_snapshot is not None:
                await trio.sleep(JOIN_PAUSES.first_s)
                started = trio.current_time()
            reason = "; ".join(failures) or "the leader has not contacted this peer yet"
            if trio.current_time() - started > self._give_up_s:
                raise NodeError(
                    f"no member added this peer within {self._give_up_s:g} s: {reason}. "
                    "Fix this and start the daemon again, or name other members with "
                    "--bootstrap or `raft-node init --force --join`."
                )
            self.report(f"not added yet: {reason}; next attempt in {pause_s:g} s")
            await trio.sleep(pause_s)
            pause_s = JOIN_PAUSES.after(pause_s)

    async def visit(self, member: str) -> PeerDescription:
        """Connect to ``member``, and return its description of the cluster."""
        peer_text, address = split_peer_address(member)
        peer = PeerID.parse(peer_text)
        try:
            await self._swarm.connect(peer, [Multiaddr(address)], timeout_s=self._dial_s)
        except DialFailed as error:
            raise AttemptFailed(f"cannot connect to {member}: {error}") from error
        description = await self._describe(peer)
        for line in description.cluster_peers_addresses:
            self._remember(line)
        return description

    async def _confirm(self, description: PeerDescription) -> None:
        if self._confirm_removal is not None and description.cluster_peers:
            await self._confirm_removal(description.cluster_peers)

    async def ask(self, member: str, description: PeerDescription) -> None:
        """Ask one member to add this peer, unless it is a member already."""
        peer_text, address = split_peer_address(member)
        peer = PeerID.parse(peer_text)
        if self._status().has_lost_state:
            raise AttemptFailed("this peer has lost its Raft state")
        if str(self._own_id) in description.cluster_peers:
            self.report(f"this peer is already a member, says {description.peername or peer}")
            await self._connect_to_all(description)  # A Go leader may not find this peer otherwise.
            return
        if self._network:
            members = dict.fromkeys((peer, *map(PeerID.parse, description.cluster_peers)))
            await check_kubos(self._network, self._client, list(members))
        await self._confirm(description)
        if own := best_address(self._own, towards=address):
            try:
                await self._ask_to_add(peer, description, own)
            except _NotAdded as error:
                self.report(f"{error}; trying over the connections that this peer opens")
            else:
                return
        await self._connect_to_all(description)
        await self._ask_to_add(peer, description, "")

    async def _ask_to_add(self, peer: PeerID, description: PeerDescription, own: str) -> None:
        """Ask ``peer`` to add this peer at the address ``own``, or over an open connection if it is ""."""
        self.report(f"asking {description.peername or peer} to add {own}/p2p/{self._own_id}")
        if self._is_non_voter:
            await self._ask_as_non_voter(peer, description, own)
        elif not await self._ask_python_member(peer, LOG_ADD_PEER, own):
            await self._connect_to_all(description)
            await self._ask_go_member(peer)

    async def _ask_as_non_voter(
        self, first: PeerID, description: PeerDescription, own: str
    ) -> None:
        """Ask ``first``, or else another member that knows non-voters."""
        for peer in dict.fromkeys((first, *map(PeerID.parse, description.cluster_peers))):
            if await non_voters_of(
                self._client, peer
            ) is not None and await self._ask_python_member(peer, ADD_NON_VOTER, own):
                return
        raise AttemptFailed(
            "no member can add a non-voter: those that answer are Go peers or run an earlier release"
        )

    async def is_removed(self, description: PeerDescription) -> bool:
        """Return whether a majority of the voters has the described members, without this peer."""
        return await is_removed(self._client, self._own_id, description)

    async def _describe(self, peer: PeerID) -> PeerDescription:
        try:
            return await CLUSTER_ID.call(self._client, peer, argument=False, timeout_s=self._call_s)
        except RpcError as error:
            raise AttemptFailed(f"{peer} did not describe its cluster: {error}") from error

    async def _ask_python_member(
        self, peer: PeerID, method: RemoteMethod[str, None], own: str
    ) -> bool:
        """Ask ``peer`` to add this peer; return False if it is a Go peer."""
        multiaddr = f"{own}/p2p/{self._own_id}"
        try:
            await method.call(self._client, peer, multiaddr, timeout_s=self._call_s)
        except MethodMissing:
            return False
        except RemoteError as error:
            cause = decode_error(str(error))
            failure = _NotAdded if isinstance(cause, PeerNotAdded) else AttemptFailed
            if failure is _NotAdded and not own and Cause.NO_CONNECTION in error.causes:
                raise AttemptFailed(f"{peer} answered: {cause}. {_BOTH_BEHIND_NAT}") from error
            raise failure(f"{peer} answered: {cause}") from error
        except RpcError as error:
            raise AttemptFailed(f"{peer}: {error}") from error
        return True

    async def _ask_go_member(self, peer: PeerID) -> None:
        try:
            await CLUSTER_PEER_ADD.call(self._client, peer, self._own_id, timeout_s=self._call_s)
        except RpcError as error:
            raise AttemptFailed(f"{peer} answered: {error}") from error

    async def _connect_to_all(self, description: PeerDescription) -> None:
        async with trio.open_nursery() as nursery:
            for member in description.cluster_peers:
                if member != str(self._own_id):
                    nursery.start_soon(self._connect, PeerID.parse(member))

    async def _connect(self, peer: PeerID) -> None:
        try:
            await self._swarm.connect(peer, timeout_s=self._dial_s)
        except DialFailed as error:
            logger.debug("cannot connect to %s before joining: %s", peer, error)

    def _remember(self, line: str) -> None:
        try:
            peer, address = split_peer_address(line)
        except ValueError:
            return
        if peer != str(self._own_id):
            self._swarm.remember(PeerID.parse(peer), [Multiaddr(address)])

    def _is_member(self) -> bool:
        core = self._status().core
        return core.configuration.has(core.server_id)

    async def _wait_until_joined(self) -> Suffrage:
        """Return this peer's suffrage once it is no learner. Report its progress meanwhile."""
        reported = ""
        while True:
            with trio.move_on_after(_REPORT_EVERY_S):
                return await self._until_joined()
            status = self._status()
            if status.core.leader is not None and (progress := _progress(status)) != reported:
                self.report(progress)
                reported = progress

    async def _until_joined(self) -> Suffrage:
        while True:
            core = self._status().core
            suffrage = core.configuration.suffrage(core.server_id)
            if (
                core.leader is not None
                and suffrage is not None
                and suffrage is not Suffrage.STAGING
            ):
                return suffrage
            await trio.sleep(0.05)


def _progress(status: RaftStatus) -> str:
    core, snapshot = status.core, status.incoming_snapshot
    if snapshot is not None and snapshot.received_bytes < snapshot.size_bytes:
        share = snapshot.received_bytes / snapshot.size_bytes
        return f"received {share:.0%} of the leader's snapshot of {snapshot.size_bytes} bytes"
    if snapshot is not None:
        return f"installing the leader's snapshot of {snapshot.size_bytes} bytes"
    state = "a member without a vote" if core.configuration.has(core.server_id) else "catching up"
    return (
        f"{state}: applied {core.applied_index} of {core.commit_index} entries, "
        f"snapshot at {core.snapshot_index}"
    )
