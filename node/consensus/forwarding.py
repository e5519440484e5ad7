"""Runs an operation on the leader: on this peer, or by RPC on another one.

Only operations that were definitely not done are retried. Between two attempts the cluster gets
the time of one election to replace a leader that did not answer, or that transfers its leadership.
"""

from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from dataclasses import dataclass

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus_config import ConsensusConfig
from node.rpc.client import RpcClient
from node.rpc.error_codes import decode_error
from node.rpc.errors import CallNotSent, CallOutcomeUnknown, MethodMissing, RemoteError
from node.rpc.methods import LOG_PIN, LOG_UNPIN
from node.rpc.remote_method import RemoteMethod
from node.rpc.wire import ErrorType
from pinstate.listable import listable
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
    TransferInProgress,
)
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.types import ServerID

type RunAtGoLeader[T] = Callable[[PeerID, float], Awaitable[T]]
"""Runs an operation for which a Go leader has no method. Takes its ID and the seconds left."""


@dataclass(frozen=True)
class RemoteCall[A, R]:
    """A method of the leader, and its argument."""

    method: RemoteMethod[A, R]
    argument: A


def call_to_commit(op: LogOp) -> RemoteCall[Pin, None]:
    """Return the gorpc call that asks the leader to commit ``op``, a pin or an unpin."""
    pin = op.subject
    if op.type == LogOpType.UNPIN:
        return RemoteCall(LOG_UNPIN, pin)
    pin = listable(pin)  # A Go leader checks nothing.
    # In the log of a Go leader, a pin without an expiry gets that of an earlier pin. IPFS Cluster
    # takes the year 1970 for no expiry.
    return RemoteCall(LOG_PIN, pin.replace(expire_at=pin.expire_at or 0))


def leader_lacks(raft: Raft[bytes, PinState], feature: Hashable) -> bool:
    """Tell whether the current leader is known to lack ``feature``, such as an RPC method."""
    return raft._leader_support.lacks(feature, raft.current_term)  # noqa: SLF001


class _LeaderUnavailable(NoLeader):
    """The peer that was taken for the leader does not answer or does not lead. Retry."""


class _NoSuchMethod(ProposalRefused):
    """The leader does not have the method, so it is a Go peer or runs an earlier release."""


class Forwarder:
    """Runs operations on the leader."""

    def __init__(self, config: ConsensusConfig, raft: Callable[[], Raft[bytes, PinState]]) -> None:
        """``raft()`` returns the running server, or raises ``ProposalRefused`` after a shutdown."""
        self.raft = raft
        self._config = config
        self._client: RpcClient | None = None

    @property
    def has_client(self) -> bool:
        return self._client is not None

    @property
    def client(self) -> RpcClient:
        """The client for calls to other peers.

        Raises:
            ProposalRefused: it was not set yet.

        """
        if self._client is None:
            raise ProposalRefused(
                "this peer is not the leader, and has no RPC client to forward the operation"
            )
        if isinstance(self._client, type) or not hasattr(self._client, "call"):
            raise TypeError(f"set_client takes an RpcClient(host), but got {self._client!r}")
        return self._client

    @client.setter
    def client(self, client: RpcClient) -> None:
        self._client = client

    def deadline_after(self, timeout_s: float | None) -> float:
        """Return the deadline of an operation that begins now. None stands for the default timeout."""
        default_s = self._config.leader_timeout_s + self._config.network_timeout_s
        return trio.current_time() + (default_s if timeout_s is None else timeout_s)

    async def run_at_leader[T, A, R](
        self,
        local: Callable[[float], Awaitable[T]],
        remote: RemoteCall[A, R],
        *,
        at_go_leader: RunAtGoLeader[T] | None = None,
        before_call: Callable[[float], Awaitable[None]] | None = None,
        timeout_s: float | None,
        forwarded_by: PeerID | None,
    ) -> T | R:
        """Run ``local(seconds left)`` if this peer leads, otherwise call ``remote`` on the leader.

        If the leader does not have the method, run ``at_go_leader``. An operation that came from
        ``forwarded_by`` is not forwarded back to it. Returns the result of the function that ran, or the
        reply of the leader. ``before_call(seconds left)`` runs before each attempt at another
        peer, and may refuse the operation.

        Raises:
            NoLeader, ProposalRefused: the operation was definitely not done.
            OutcomeUnknown: it may be done.

        """
        raft = self.raft()
        raft.check_caller()
        deadline = self.deadline_after(timeout_s)

        async def run_once() -> T | R:
            leader = raft.leader() or await raft.wait_for_leader(
                timeout_s=min(time_left_s(deadline), self._config.leader_timeout_s)
            )
            if leader == raft.server_id:
                return await local(time_left_s(deadline))
            peer = PeerID.parse(leader)
            if peer == forwarded_by:
                # Either that peer has just lost its leadership, or this peer does not know the new one.
                raise NotLeader(None)
            # The leader may change during the next waits. Its answer must not count for its successor.
            support, term = raft._leader_support, raft.current_term  # noqa: SLF001
            if before_call is not None:
                await before_call(time_left_s(deadline))
            if at_go_leader is None:
                return await self._call_while_it_leads(raft, leader, remote, deadline)
            # A Go peer logs an error for each call of a method that it lacks.
            if not support.lacks(remote.method, term):
                with suppress(_NoSuchMethod):
                    return await self._call_while_it_leads(raft, leader, remote, deadline)
                support.note_missing(remote.method, term)
            return await at_go_leader(peer, time_left_s(deadline))

        return await self._retry(raft, run_once, deadline, forwarded_by)

    async def _retry[T](
        self,
        raft: Raft[bytes, PinState],
        run_once: Callable[[], Awaitable[T]],
        deadline: float,
        forwarded_by: PeerID | None,
    ) -> T:
        attempt = 0
        while True:
            attempt += 1
            leader = raft.leader()
            try:
                return await run_once()
            except (NotLeader, TransferInProgress, _LeaderUnavailable) as error:
                if forwarded_by is not None and isinstance(error, TransferInProgress):
                    raise  # That peer tries again by itself. This one may stop after the transfer.
                left_s = time_left_s(deadline)
                if (
                    attempt >= self._config.commit_retries
                    or left_s <= self._config.commit_retry_delay_s
                ):
                    raise raft.no_leader(str(error)) from error
                await trio.sleep(self._config.commit_retry_delay_s)
                election_s = 2 * self._config.raft.heartbeat_timeout_s
                with trio.move_on_at(min(deadline, trio.current_time() + election_s)):
                    while raft.leader() == leader and leader != raft.server_id:
                        await raft.observed()
                if trio.current_time() >= deadline:
                    raise raft.no_leader(str(error)) from error

    async def _call_while_it_leads[A, R](
        self,
        raft: Raft[bytes, PinState],
        leader: ServerID,
        remote: RemoteCall[A, R],
        deadline: float,
    ) -> R:
        """Call ``leader``, which may hang, until ``REPLACED_LEADER_ANSWER_S`` after it was replaced."""
        is_sent, replies = trio.Event(), list[R]()

        async def stop_if_replaced() -> None:
            with suppress(ProposalRefused):  # This peer stops. The leader may still answer.
                while raft.leader() in {None, leader}:
                    await raft.observed()
                await trio.sleep(limits.REPLACED_LEADER_ANSWER_S)
                nursery.cancel_scope.cancel()

        with single_error():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(stop_if_replaced)
                peer, left_s = PeerID.parse(leader), time_left_s(deadline)
                replies.append(await self.call(peer, remote, timeout_s=left_s, is_sent=is_sent))
                nursery.cancel_scope.cancel()
        if replies:
            return replies[0]
        text = f"{leader} did not answer, and another peer leads now"
        if is_sent.is_set():
            raise OutcomeUnknown(f"the operation may be applied: {text}")
        raise _LeaderUnavailable(text)

    async def call[A, R](
        self,
        leader: PeerID,
        call: RemoteCall[A, R],
        *,
        timeout_s: float,
        is_sent: trio.Event | None = None,
    ) -> R:
        """Return the reply to one call to ``leader``, within ``timeout_s`` and the network timeout.

        ``is_sent`` is that of ``RpcClient.call``.

        Raises:
            NoLeader, ProposalRefused: the operation was definitely not done.
            OutcomeUnknown: it may be done.

        """
        timeout_s = min(timeout_s, self._config.network_timeout_s)
        try:
            return await call.method.call(
                self.client, leader, call.argument, timeout_s=timeout_s, is_sent=is_sent
            )
        except CallNotSent as error:
            raise _LeaderUnavailable(str(error)) from error
        except CallOutcomeUnknown as error:
            raise OutcomeUnknown(f"the operation may be applied: the leader {error}") from error
        except MethodMissing as error:
            raise _NoSuchMethod(f"the leader {leader} answered: {error}") from error
        except RemoteError as error:
            if error.error_type is ErrorType.AUTHORISATION:
                raise ProposalRefused(
                    f"the leader {leader} refused it: this peer is neither a member nor trusted"
                ) from error
            cause = decode_error(str(error))
            if isinstance(cause, NoLeader):
                raise _LeaderUnavailable(f"{leader} is not the leader: {cause}") from error
            raise cause from error
