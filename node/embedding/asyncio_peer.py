"""``AsyncioClusterPeer``: a whole member of a cluster in an asyncio program."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from typing import Any, Concatenate, ParamSpec, TypeVar

from node.api.cluster import Cluster
from node.api.store import AsyncContentStore, check_store
from node.embedding.asyncio_store import AsyncioStore
from node.embedding.cluster_peer import ClusterPeer
from node.embedding.peer_thread import PeerHandle, PeerThread, Relay, describe_like, thread_errors
from raft_over_libp2p.threaded.asyncio_caller import AsyncioCaller
from raft_over_libp2p.threaded.server_thread import ServerThread

P = ParamSpec("P")
T = TypeVar("T")


def _in_thread(
    open_peer: Callable[P, AbstractAsyncContextManager[ClusterPeer]],
) -> Callable[P, AbstractAsyncContextManager[AsyncioClusterPeer]]:
    @asynccontextmanager
    async def open_in_thread(
        *args: P.args, **kwargs: P.kwargs
    ) -> AsyncIterator[AsyncioClusterPeer]:
        if isinstance(store := kwargs.get("store"), AsyncContentStore):
            check_store(store)
            kwargs["store"] = AsyncioStore(store, asyncio.get_running_loop())
        thread = ServerThread(open_peer(*args, **kwargs))
        try:
            await asyncio.wrap_future(thread.started)
            yield AsyncioClusterPeer(thread)
        finally:
            await asyncio.wrap_future(thread.stop())

    describe_like(open_in_thread, open_peer, "AbstractAsyncContextManager[AsyncioClusterPeer]")
    return open_in_thread


def _calling(
    method: Callable[Concatenate[Any, P], Awaitable[T]],
) -> Callable[Concatenate[AsyncioClusterPeer, P], Coroutine[Any, Any, T]]:
    """Return an async ``method`` of ``Cluster`` as a method of ``AsyncioClusterPeer``."""

    async def call(self: AsyncioClusterPeer, /, *args: P.args, **kwargs: P.kwargs) -> T:
        with thread_errors():
            result: T = await self._caller.run(lambda peer: method(peer, *args, **kwargs))
        return result

    describe_like(call, method)
    return call


def _iterating(
    method: Callable[Concatenate[Any, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate[AsyncioClusterPeer, P], AsyncGenerator[T, None]]:
    """Return a ``method`` of ``Cluster`` that yields items as a method of ``AsyncioClusterPeer``."""

    async def call(
        self: AsyncioClusterPeer, /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncGenerator[T, None]:
        relay = Relay(self._thread, lambda peer: method(peer, *args, **kwargs))
        with thread_errors(is_read=True), closing(relay):
            while items := await self._caller.run(relay.take):
                for item in items:
                    yield item

    describe_like(call, method)
    return call


class AsyncioClusterPeer(PeerHandle):
    """A :class:`ClusterPeer` in a thread of its own, with the same methods for asyncio.

    If the peer fails, all calls raise ``Unavailable``, and the end of the block raises the cause.
    """

    open = staticmethod(_in_thread(ClusterPeer.open))

    def __init__(self, thread: PeerThread) -> None:
        super().__init__(thread)
        self._caller = AsyncioCaller(thread)

    pin = _calling(Cluster.pin)
    add = _calling(Cluster.add)
    unpin = _calling(Cluster.unpin)
    get = _calling(Cluster.get)
    pins = _iterating(Cluster.pins)
    search = _calling(Cluster.search)
    status = _calling(Cluster.status)
    peers = _calling(Cluster.peers)
    add_peer = _calling(Cluster.add_peer)
    remove_peer = _calling(Cluster.remove_peer)
    promote_peer = _calling(Cluster.promote_peer)
    demote_peer = _calling(Cluster.demote_peer)
    transfer_leadership = _calling(Cluster.transfer_leadership)
    watch = _iterating(Cluster.watch)
