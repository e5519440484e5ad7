"""Adds and removes peers, and keeps their addresses in the log.

Only Raft's configuration says who is a member. The log operations 3 and 4 set and delete the
address of a peer, and change nothing else (mixed-cluster rule 13).

To add a peer, the leader connects to it, logs its address, and then changes the configuration,
unless that was changed meanwhile. To remove a peer, the leader changes the configuration and then
deletes the address. If the leader fails in between, one address is missing or superfluous, and the
next Python leader corrects that.

The leader applies ``node.consensus.majority_rule`` to each addition of a voter and to each removal. Before a
follower forwards a removal, it asks the leader for that check. If the leader lacks the method, the
follower checks what it can (``node.consensus.voter_survey``).

Adding a member again never changes its suffrage. ``node.consensus.voters`` does that.

A Go leader gives a new peer a vote at once, and counts it for the quorum even if it cannot connect
to it. So the member that is asked to add a peer first has the peer connect to the leader, and then
waits until the peer follows the leader. If it does not, the member removes it again. A new Go peer
cannot be told to connect: it and the leader find each other by the DHT (``node.swarm.dht``), which does
not find peers at loopback addresses.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node.consensus.forwarding import Forwarder, RemoteCall
from node.consensus.majority_rule import CheckedChange, change_voters, check_change
from node.consensus.voter_survey import check_removal_as_follower, check_successor
from node.consensus.voters import refuse_leader
from node.rpc import methods
from node.rpc.asking import ask_description
from node.rpc.error_codes import decode_error
from node.rpc.errors import MethodMissing, RemoteError, RpcError
from node.rpc.peer_description import PeerDescription
from node.rpc.peer_report import RelayReport
from node.rpc.wire import ErrorType
from pinstate.log_op import LogOp, LogOpType
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    ChangeInProgress,
    NoLeader,
    NotAMember,
    OutcomeUnknown,
    PeerNotAdded,
    ProposalRefused,
    RaftError,
)
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.types import ServerID, Suffrage

if TYPE_CHECKING:
    from node.swarm.addresses import NoAddresses, SwarmAddresses
    from pinstate.state import PinState
    from raft_over_libp2p.oplog import OpLog


logger = logging.getLogger(__name__)

_UNDO_S: Final = 5.0
"""To remove a peer that a Go leader added and that does not follow it."""
_LOG_ADDRESS_S: Final = 5.0
_CALL_S: Final = 10.0
"""For one call to a Go leader or to a new peer. Both answer within 5 s."""
_RETRY_S: Final = 0.2


def _parse(multiaddr: str) -> tuple[PeerID, LogOp | None]:
    """Return the ID of the peer, and the operation that logs its address if it has one."""
    op = LogOp.add_peer(multiaddr)
    return PeerID.from_bytes(op.peer), None if multiaddr.startswith("/p2p/") else op


class ClusterMembership:
    """Adds and removes peers, on any member. Errors are those of ``Consensus``."""

    def __init__(
        self,
        oplog: Callable[[], OpLog[PinState, LogOp]],
        forwarder: Forwarder,
        addresses: SwarmAddresses | NoAddresses,
        relay_report: Callable[[], RelayReport],
    ) -> None:
        """``oplog()`` returns the running log, or raises ``ProposalRefused`` after a shutdown."""
        self._oplog = oplog
        self._forwarder = forwarder
        self._relay_report = relay_report
        self._addresses = addresses
        self._logged: set[PeerID] = set()
        """The peers with an address in the log."""

    # -- addresses in the log

    def apply(self, ops: Sequence[LogOp]) -> None:
        """Apply the address operations in a committed batch."""
        for op in ops:
            if op.type is LogOpType.ADD_PEER or op.type is LogOpType.RM_PEER:
                self._apply_address(op)

    def _apply_address(self, op: LogOp) -> None:
        try:
            peer = PeerID.from_bytes(op.peer)
            multiaddr = op.multiaddr
        except ValueError as error:
            logger.warning("ignoring a malformed address operation in the log: %s", error)
            return
        if op.type is LogOpType.ADD_PEER:
            self._logged.add(peer)
            self._addresses.remember(peer, multiaddr)
        else:
            self._logged.discard(peer)
            self._addresses.forget(peer)

    def remember_founders(self, multiaddrs: Sequence[str], own: PeerID) -> None:
        """Store the addresses that a program has given for the other first voters."""
        for multiaddr in multiaddrs:
            peer, op = _parse(multiaddr)
            if op is not None and peer != own:
                self._addresses.remember(peer, op.multiaddr)

    async def log_missing_addresses(self) -> None:
        """While this peer leads, log the known addresses of members that have none in the log.

        Returns when this peer is shut down.
        """
        with suppress(ProposalRefused):
            raft = self._oplog().raft
            while True:
                members = map(PeerID.parse, raft.configuration().ids if raft.is_leader else ())
                missing = [peer for peer in members if peer not in self._logged]
                for peer in missing:
                    await self._log_if_missing(peer)
                if missing:
                    await raft.changed()
                    await trio.sleep(_RETRY_S)  # A burst of writes must not wake this for each.
                else:
                    await raft.observed()

    async def _log_if_missing(self, peer: PeerID) -> None:
        if peer not in self._logged and (known := self._addresses.known(peer)) is not None:
            oplog = self._oplog()
            try:
                await oplog.commit_op(LogOp.add_peer(known), timeout_s=_LOG_ADDRESS_S)
            except RaftError as error:
                logger.debug("the address of %s was not logged: %s", peer, error)

    # -- adding a peer

    async def add(
        self,
        multiaddr: str,
        *,
        is_voter: bool,
        timeout_s: float | None,
        forwarded_by: PeerID | None,
    ) -> None:
        """Add the peer at ``multiaddr``; if it is a member, log its new address.

        ``/p2p/<ID>`` alone stands for a peer with a known address. A new member gets a vote if ``is_voter``.

        Raises:
            ValueError: ``multiaddr`` does not end in a peer ID.

        """
        peer, address = _parse(multiaddr)
        if self._oplog().raft.configuration().suffrage(ServerID(str(peer))) is Suffrage.NONVOTER:
            # A leader of an earlier release would answer ``LogAddPeer`` by giving it a vote.
            is_voter = False
        await self._forwarder.run_at_leader(
            partial(self._add_as_leader, peer, address, is_voter=is_voter),
            RemoteCall(methods.LOG_ADD_PEER if is_voter else methods.ADD_NON_VOTER, multiaddr),
            # A Go leader does not log the address. The next Python leader does.
            at_go_leader=partial(self._add_at_go_leader, peer, address)
            if is_voter
            else refuse_leader,
            timeout_s=timeout_s,
            forwarded_by=forwarded_by,
        )

    async def _add_as_leader(
        self, peer: PeerID, op: LogOp | None, timeout_s: float, *, is_voter: bool
    ) -> None:
        """Add ``peer``. Nothing is changed if this leader cannot connect to it."""
        deadline = trio.current_time() + timeout_s
        oplog = self._oplog()
        server_id = ServerID(str(peer))
        # Read before the address is logged, to detect another change in between.
        prev_index = oplog.raft.status().core.configuration_index
        is_member = oplog.raft.configuration().suffrage(server_id) in {
            Suffrage.VOTER,
            Suffrage.NONVOTER,
        }
        if server_id != oplog.raft.server_id and (op is not None or not is_member):
            await self._reach(peer, op, timeout_s)
        if is_voter and not is_member:
            left_s = time_left_s(deadline)
            await check_change(oplog.raft, ChangeKind.ADD_STAGING, server_id, timeout_s=left_s)
        if op is not None:
            await oplog.commit_op(op, timeout_s=time_left_s(deadline))
        if is_member:
            return
        try:
            if is_voter:
                await oplog.raft.join(
                    server_id, prev_index=prev_index, timeout_s=time_left_s(deadline)
                )
            else:
                await self._commit_non_voter(server_id, deadline)
        except ProposalRefused:
            if op is not None and not oplog.raft.configuration().has(server_id):
                await self._delete_address(peer)
            raise

    async def _commit_non_voter(self, server_id: ServerID, deadline: float) -> None:
        """Wait for other changes, because many peers may join at once. They cannot conflict with this."""
        while True:
            try:
                await self._oplog().raft.add_nonvoter(server_id, timeout_s=time_left_s(deadline))
            except ChangeInProgress:
                if trio.current_time() + _LOG_ADDRESS_S >= deadline:
                    raise
                await trio.sleep(_RETRY_S)
            else:
                return

    async def _reach(self, peer: PeerID, op: LogOp | None, timeout_s: float) -> None:
        multiaddr = op.multiaddr if op is not None else None
        try:
            await self._addresses.reach(peer, multiaddr, timeout_s=timeout_s)
        except DialFailed as error:
            raise PeerNotAdded(f"{peer} was not added: cannot connect to it: {error}") from error
        await self._oplog().raft.check_new_member(str(peer), timeout_s=timeout_s / 4)

    # -- adding a peer while a Go peer leads

    async def _add_at_go_leader(
        self, peer: PeerID, op: LogOp | None, leader: PeerID, timeout_s: float
    ) -> None:
        """Have ``leader`` add ``peer``, and remove it again if it does not follow ``leader``."""
        await self._reach(peer, op, timeout_s)
        deadline = trio.current_time() + max(timeout_s - _UNDO_S, timeout_s / 2)
        described = await self._describe(leader, time_left_s(deadline))
        if described.error:
            raise PeerNotAdded(
                f"{peer} was not added: the leader does not answer: {described.error}"
            )
        if str(peer) in described.cluster_peers:
            return
        await self._connect_to_leader(peer, described, time_left_s(deadline))
        call = RemoteCall(methods.ADD_PEER, peer)
        is_known = False
        try:
            with suppress(OutcomeUnknown):  # the peer follows the leader only if it was added
                await self._forwarder.call(leader, call, timeout_s=time_left_s(deadline))
            problem = await self._wait_until_synced(peer, deadline)
            is_known = True
        except OutcomeUnknown:
            is_known = True  # The peer follows the leader. A large snapshot takes minutes.
            raise
        finally:
            # The caller may have left. A peer that may not work must not stay a voter.
            if not is_known:
                with suppress(RaftError):
                    await self._undo(peer)
        if not problem:
            return
        try:
            await self._undo(peer)
        except RaftError as error:
            raise OutcomeUnknown(
                f"{peer} was added, but does not follow the leader ({problem}), and could not be "
                f"removed: {error}. Remove it with `raft-node peers rm {peer}`"
            ) from error
        raise PeerNotAdded(
            f"{peer} was not added: it did not follow the leader ({problem}), and was removed again"
        )

    async def _undo(self, peer: PeerID) -> None:
        """Remove ``peer`` again, even if the caller leaves."""
        with trio.CancelScope(shield=True), suppress(NotAMember):
            await self.remove(peer, deletes_address=False, timeout_s=_UNDO_S, asks_first=False)

    async def _describe(self, peer: PeerID, timeout_s: float) -> PeerDescription:
        """Ask ``peer`` for its description. If it does not answer, the result has an ``error``."""
        return await ask_description(
            self._forwarder.client, peer, timeout_s=min(_CALL_S, timeout_s)
        )

    async def _connect_to_leader(
        self, peer: PeerID, leader: PeerDescription, timeout_s: float
    ) -> None:
        """Have ``peer`` connect to ``leader``, unless it is a new Go peer."""
        try:
            await methods.CONNECT_TO.call(
                self._forwarder.client, peer, leader, timeout_s=min(_CALL_S, timeout_s)
            )
        except RemoteError as error:
            reason = str(decode_error(str(error)))
            if isinstance(error, MethodMissing):
                described = await self._describe(peer, timeout_s)
                if not described.error and not described.cluster_peers:
                    return
                reason = "it is a Go peer; start it with `--bootstrap` and a member's address"
            elif error.error_type is ErrorType.AUTHORISATION:
                reason = "it belongs to another cluster"
            raise PeerNotAdded(f"{peer} was not added: {reason}") from error
        except RpcError as error:
            raise PeerNotAdded(f"{peer} was not added: it does not answer: {error}") from error

    async def _wait_until_synced(self, peer: PeerID, deadline: float) -> str:
        """Return an empty text once ``peer`` has caught up, or the reason why it has no leader.

        Raises:
            OutcomeUnknown: it has a leader, and had not caught up at ``deadline``.

        """
        while True:
            try:
                await methods.WAIT_FOR_SYNC.call(
                    self._forwarder.client, peer, None, timeout_s=_CALL_S
                )
            except MethodMissing:
                return await self._wait_until_go_peer_follows(peer, deadline)
            except RemoteError as error:
                cause = decode_error(str(error))
                if isinstance(cause, NoLeader):
                    return str(cause)
                if trio.current_time() >= deadline:
                    raise OutcomeUnknown(
                        f"{peer} is a member, and has not caught up yet: {cause}"
                    ) from error
                await trio.sleep(_RETRY_S)
            except RpcError as error:
                return str(error)
            else:
                return ""

    async def _wait_until_go_peer_follows(self, peer: PeerID, deadline: float) -> str:
        """Do the same for a Go peer, which knows the members once it has the leader's log."""
        while (left_s := time_left_s(deadline)) > 0:
            described = await self._describe(peer, left_s)
            if str(peer) in described.cluster_peers:  # It may only know older members yet.
                return ""
            await trio.sleep(_RETRY_S)
        return described.error or "it got no entries of the log"

    # -- removing a peer

    async def remove(
        self,
        peer: PeerID,
        *,
        deletes_address: bool,
        timeout_s: float | None,
        forwarded_by: PeerID | None = None,
        asks_first: bool = True,
    ) -> None:
        """Remove ``peer`` from the configuration, and then its address from the log if wanted.

        With ``asks_first``, a follower calls :meth:`check_removal` before it forwards the removal.
        """

        async def check(left_s: float) -> None:
            await self.check_removal(peer, timeout_s=left_s, forwarded_by=forwarded_by)

        await self._forwarder.run_at_leader(
            partial(self._remove_as_leader, peer, deletes_address=deletes_address),
            RemoteCall(methods.LOG_RM_PEER if deletes_address else methods.RM_PEER, peer),
            at_go_leader=partial(self._remove_at_go_leader, peer),
            before_call=check if asks_first else None,
            timeout_s=timeout_s,
            forwarded_by=forwarded_by,
        )

    async def check_removal(
        self, peer: PeerID, *, timeout_s: float | None, forwarded_by: PeerID | None
    ) -> None:
        """Raise the error with which the removal of ``peer`` would be refused now. Changes no member."""
        raft, member = self._oplog().raft, ServerID(str(peer))

        async def as_leader(left_s: float) -> None:
            deadline = trio.current_time() + left_s
            checked = await check_change(raft, ChangeKind.REMOVE_SERVER, member, timeout_s=left_s)
            await self._check_successor(deadline, checked)

        async def as_follower(leader: PeerID, left_s: float) -> None:
            client = self._forwarder.client
            await check_removal_as_follower(
                raft, client, member, leader, self._relay_report, timeout_s=left_s
            )

        try:
            await self._forwarder.run_at_leader(
                as_leader,
                RemoteCall(methods.CHECK_REMOVAL, peer),
                at_go_leader=as_follower,
                timeout_s=timeout_s,
                forwarded_by=forwarded_by,
            )
        except OutcomeUnknown as error:
            raise raft.no_leader(f"{peer} was not removed: the leader did not answer") from error

    async def _check_successor(self, deadline: float, checked: CheckedChange) -> None:
        raft, left_s = self._oplog().raft, time_left_s(deadline)
        relays = set(self._relay_report().relayed.values())
        staying = set(raft.configuration().ids) - {checked.member}
        is_needed = checked.member == raft.server_id or not relays <= staying
        if is_needed and self._forwarder.has_client:
            client = self._forwarder.client
            await check_successor(raft, client, checked, self._relay_report, timeout_s=left_s)

    async def _remove_as_leader(
        self, peer: PeerID, timeout_s: float, *, deletes_address: bool
    ) -> None:
        await change_voters(
            self._oplog().raft,
            ChangeKind.REMOVE_SERVER,
            ServerID(str(peer)),
            timeout_s=timeout_s,
            before_change=partial(self._check_successor, trio.current_time() + timeout_s),
        )
        if deletes_address:
            await self._delete_address(peer)

    async def _remove_at_go_leader(self, peer: PeerID, leader: PeerID, timeout_s: float) -> None:
        """Have ``leader`` remove ``peer``. A Go leader reports no error if it is not a member."""
        deadline = trio.current_time() + timeout_s
        described = await self._describe(leader, timeout_s / 4)  # It waits for its IPFS daemon.
        if not described.error and str(peer) not in described.cluster_peers:
            raise NotAMember(f"{peer} is not a member of this cluster")
        call = RemoteCall(methods.RM_PEER, peer)
        await self._forwarder.call(leader, call, timeout_s=time_left_s(deadline))

    async def _delete_address(self, peer: PeerID) -> None:
        """Delete the address of ``peer`` from the log; it does no harm if this fails."""
        try:
            await self._oplog().commit_op(LogOp.rm_peer(peer.multihash), timeout_s=_LOG_ADDRESS_S)
        except RaftError as error:
            logger.debug("the address of %s was not deleted from the log: %s", peer, error)
