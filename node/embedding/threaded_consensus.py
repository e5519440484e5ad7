"""``Consensus`` for asyncio and for threads. It runs in a thread of its own, as ``AsyncioRaft`` does."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from inspect import signature
from typing import Any, overload

from keys.peer_id import PeerID, PeerLike
from node.consensus import Consensus
from node.consensus.outcomes import node_errors
from node.rpc.client import RpcClient
from node.swarm.own_addresses import own_addresses
from node.swarm.plain_host import PlainHost
from pinstate.log_op import LogOp
from pinstate.state import PinState
from raft_over_libp2p.changes import Change
from raft_over_libp2p.errors import NoLeader, ProposalRefused
from raft_over_libp2p.raft.metrics import RaftMetrics
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.threaded import asyncio_caller, server_thread
from raft_over_libp2p.threaded.asyncio_caller import AsyncioCaller, AsyncioChanges, asyncio_method
from raft_over_libp2p.threaded.server_thread import ServerThread, blocking_method, describe_like


def _check_host(*args: Any, **kwargs: Any) -> None:  # noqa: ANN401 - the arguments of ``Consensus.open``
    host = signature(Consensus.open).bind(*args, **kwargs).arguments["host"]
    server_thread.check_host(host, is_strict=True)


def _open_for_asyncio[**P](
    open_member: Callable[P, AbstractAsyncContextManager[Consensus]],
) -> Callable[P, AbstractAsyncContextManager[AsyncioConsensus]]:
    @asynccontextmanager
    async def open_in_thread(*args: P.args, **kwargs: P.kwargs) -> AsyncIterator[AsyncioConsensus]:
        _check_host(*args, **kwargs)
        async with asyncio_caller.running(open_member(*args, **kwargs)) as thread:
            yield AsyncioConsensus(thread)

    describe_like(open_in_thread, open_member, "AbstractAsyncContextManager[AsyncioConsensus]")
    return open_in_thread


def _open_for_threads[**P](
    open_member: Callable[P, AbstractAsyncContextManager[Consensus]],
) -> Callable[P, AbstractContextManager[BlockingConsensus]]:
    @contextmanager
    def open_in_thread(*args: P.args, **kwargs: P.kwargs) -> Iterator[BlockingConsensus]:
        _check_host(*args, **kwargs)
        with server_thread.running(open_member(*args, **kwargs)) as thread:
            yield BlockingConsensus(thread)

    describe_like(open_in_thread, open_member, "AbstractContextManager[BlockingConsensus]")
    return open_in_thread


class _ConsensusHandle:
    """The part of ``Consensus`` that any thread can read without waiting, because it is immutable."""

    def __init__(self, thread: ServerThread[Consensus]) -> None:
        self._thread = thread
        self.peer_id: PeerID = thread.server.peer_id
        listening = own_addresses((), PlainHost(thread.server.host).announced())
        self.addresses: tuple[str, ...] = tuple(f"{each}/p2p/{self.peer_id}" for each in listening)
        """The multiaddrs at which other peers can reach this one, the best first."""

    def state(self) -> PinState:
        """Return the latest committed pinset on this peer; see :meth:`Consensus.state`."""
        return self._thread.running_server().state()

    def peers(self) -> list[PeerID]:
        """Return the voters and non-voters of the latest configuration, sorted."""
        return self._thread.running_server().peers()

    def is_trusted(self, peer: PeerLike) -> bool:
        """Tell whether ``peer`` may change the cluster; see :meth:`Consensus.is_trusted`."""
        return self._thread.running_server().is_trusted(peer)

    def leader(self) -> PeerID:
        """Return the leader that this peer knows, or raise ``NoLeader``."""
        # ``Consensus.leader`` builds its error from the connections, which only the member's thread may read.
        if (leader := self._thread.running_server().raft.leader()) is None:
            raise NoLeader("this peer knows no leader; wait_for_sync waits for one, or tells why")
        return PeerID.parse(leader)


class AsyncioConsensus(_ConsensusHandle):
    """A :class:`Consensus` for asyncio, with the same arguments and errors.

    The member runs in a thread of its own, so a blocked event loop causes no election. The ``host`` of
    ``open`` must be a context manager, such as ``open_host(...)``, which is entered in that thread. If the
    member fails, its calls raise ``ProposalRefused``, and the end of the block raises the cause.
    """

    open = staticmethod(_open_for_asyncio(Consensus.open))

    def __init__(self, thread: ServerThread[Consensus]) -> None:
        super().__init__(thread)
        self._caller = AsyncioCaller(thread)

    @overload
    async def run[T](self, call: Callable[[Consensus], Awaitable[T]]) -> T: ...
    @overload
    async def run[T](self, call: Callable[[Consensus], T]) -> T: ...
    async def run(self, call: Callable[[Consensus], object]) -> object:
        """Pass the :class:`Consensus` to ``call`` in the member's thread. ``call`` may be async, in trio."""
        with node_errors():
            return await self._caller.run(call)

    def changes(self) -> AsyncIterator[Change[PinState, LogOp]]:
        """Iterate over the pinset and its changes; see :meth:`Consensus.changes`."""
        return AsyncioChanges(self._thread)

    async def status(self) -> RaftStatus:
        """Return the status of this peer's Raft server and of its connections."""
        return await self.run(Consensus.status)

    async def metrics(self) -> RaftMetrics:
        """Return the counters and durations of this peer's Raft server since its start."""
        return await self.run(Consensus.metrics)

    async def set_client(self, rpc_client: RpcClient) -> None:
        """Replace the client for calls to the leader; see :meth:`Consensus.set_client`."""
        await self.run(lambda member: member.set_client(rpc_client))

    async def shutdown(self) -> None:
        """Stop this peer; see :meth:`Consensus.shutdown`. It may be called again."""
        with suppress(ProposalRefused):  # Its thread has ended already.
            await self.run(Consensus.shutdown)

    ready = asyncio_method(Consensus.ready)
    wait_for_sync = asyncio_method(Consensus.wait_for_sync)
    linearizable_state = asyncio_method(Consensus.linearizable_state)
    log_pin = asyncio_method(Consensus.log_pin)
    log_unpin = asyncio_method(Consensus.log_unpin)
    log_if_unchanged = asyncio_method(Consensus.log_if_unchanged)
    rollback = asyncio_method(Consensus.rollback)
    log_add_peer = asyncio_method(Consensus.log_add_peer)
    log_rm_peer = asyncio_method(Consensus.log_rm_peer)
    add_peer = asyncio_method(Consensus.add_peer)
    rm_peer = asyncio_method(Consensus.rm_peer)
    add_non_voter = asyncio_method(Consensus.add_non_voter)
    promote_peer = asyncio_method(Consensus.promote_peer)
    demote_peer = asyncio_method(Consensus.demote_peer)
    transfer_leadership = asyncio_method(Consensus.transfer_leadership)


class BlockingConsensus(_ConsensusHandle):
    """A :class:`Consensus` for any number of threads, with the same arguments and errors.

    The member runs in a thread of its own. Its ``host`` and its failures are as in
    :class:`AsyncioConsensus`.
    """

    open = staticmethod(_open_for_threads(Consensus.open))

    @overload
    def run[T](self, call: Callable[[Consensus], Awaitable[T]]) -> T: ...
    @overload
    def run[T](self, call: Callable[[Consensus], T]) -> T: ...
    def run(self, call: Callable[[Consensus], object]) -> object:
        """Pass the :class:`Consensus` to ``call`` in the member's thread. ``call`` may be async, in trio."""
        with node_errors():
            return self._thread.run(call)

    def changes(self) -> Iterator[Change[PinState, LogOp]]:
        """Iterate over the pinset and its changes; see :meth:`Consensus.changes`."""
        return self._thread.changes()

    def status(self) -> RaftStatus:
        """Return the status of this peer's Raft server and of its connections."""
        return self.run(Consensus.status)

    def metrics(self) -> RaftMetrics:
        """Return the counters and durations of this peer's Raft server since its start."""
        return self.run(Consensus.metrics)

    def set_client(self, rpc_client: RpcClient) -> None:
        """Replace the client for calls to the leader; see :meth:`Consensus.set_client`."""
        self.run(lambda member: member.set_client(rpc_client))

    def shutdown(self) -> None:
        """Stop this peer; see :meth:`Consensus.shutdown`. It may be called again."""
        with suppress(ProposalRefused):  # Its thread has ended already.
            self.run(Consensus.shutdown)

    ready = blocking_method(Consensus.ready)
    wait_for_sync = blocking_method(Consensus.wait_for_sync)
    linearizable_state = blocking_method(Consensus.linearizable_state)
    log_pin = blocking_method(Consensus.log_pin)
    log_unpin = blocking_method(Consensus.log_unpin)
    log_if_unchanged = blocking_method(Consensus.log_if_unchanged)
    rollback = blocking_method(Consensus.rollback)
    log_add_peer = blocking_method(Consensus.log_add_peer)
    log_rm_peer = blocking_method(Consensus.log_rm_peer)
    add_peer = blocking_method(Consensus.add_peer)
    rm_peer = blocking_method(Consensus.rm_peer)
    add_non_voter = blocking_method(Consensus.add_non_voter)
    promote_peer = blocking_method(Consensus.promote_peer)
    demote_peer = blocking_method(Consensus.demote_peer)
    transfer_leadership = blocking_method(Consensus.transfer_leadership)
