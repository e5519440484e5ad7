"""``AsyncioClusterPeer``: a whole member of a cluster in an asyncio program."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from typing import Any, overload
from weakref import WeakKeyDictionary

import anyio.to_thread

from node import limits
from node.api.store import AsyncContentStore, can_verify, check_store
from node.embedding.cluster_peer import ClusterPeer
from node.embedding.peer_thread import PeerHandle, PeerThread, ThreadedCluster
from raft_over_libp2p.threaded.asyncio_caller import AsyncioCaller, running
from raft_over_libp2p.threaded.server_thread import describe_like
from raft_over_libp2p.threads import result_of


def _in_thread[**P](
    open_peer: Callable[P, AbstractAsyncContextManager[ClusterPeer]],
) -> Callable[P, AbstractAsyncContextManager[AsyncioClusterPeer]]:
    @asynccontextmanager
    async def open_in_thread(
        *args: P.args, **kwargs: P.kwargs
    ) -> AsyncIterator[AsyncioClusterPeer]:
        if isinstance(store := kwargs.get("store"), AsyncContentStore):
            check_store(store)
            kwargs["store"] = AsyncioStore(store, asyncio.get_running_loop())
        async with running(open_peer(*args, **kwargs)) as thread:
            yield AsyncioClusterPeer(thread)  # type: ignore[abstract]

    describe_like(open_in_thread, open_peer, "AbstractAsyncContextManager[AsyncioClusterPeer]")
    return open_in_thread


@dataclass(frozen=True, slots=True)
class _LoopBridge:
    caller: AsyncioCaller[ClusterPeer]
    loop: asyncio.AbstractEventLoop

    async def in_peer[T](self, call: Callable[[ClusterPeer], Awaitable[T]]) -> T:
        result: T = await self.caller.run(call)
        return result

    async def in_caller[T](self, call: Callable[[], Awaitable[T]]) -> T:
        async def run() -> T:
            return await call()

        return await run_in_loop(self.loop, run())


class AsyncioClusterPeer(PeerHandle, ThreadedCluster):
    """A :class:`ClusterPeer` in a thread of its own, with the same methods for asyncio.

    If the peer fails, all calls raise ``Unavailable``, and the end of the block raises the cause.
    """

    open = staticmethod(_in_thread(ClusterPeer.open))

    def __init__(self, thread: PeerThread) -> None:
        super().__init__(thread)
        self._caller = AsyncioCaller(thread)
        self._threads = WeakKeyDictionary[asyncio.AbstractEventLoop, anyio.CapacityLimiter]()
        """Any event loop may call the peer, but a limiter works in only one."""

    @overload
    async def run[T](self, call: Callable[[ClusterPeer], Awaitable[T]]) -> T: ...
    @overload
    async def run[T](self, call: Callable[[ClusterPeer], T]) -> T: ...
    async def run(self, call: Callable[[ClusterPeer], object]) -> object:
        """Pass the :class:`ClusterPeer` to ``call`` in the peer's thread. ``call`` may be async, in trio.

        The peer's ``host`` and ``consensus`` are not thread-safe, so use them only inside ``call``.
        ``call`` must not block, because the same thread sends Raft's heartbeats.
        """
        return await self._run_in_peer(call)

    def _bridge(self) -> _LoopBridge:
        return _LoopBridge(self._caller, asyncio.get_running_loop())

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def _run_blocking[T](self, call: Callable[[], T]) -> T:
        loop = asyncio.get_running_loop()
        limiter = self._threads.setdefault(loop, anyio.CapacityLimiter(limits.CALLER_THREADS))
        return await anyio.to_thread.run_sync(call, abandon_on_cancel=True, limiter=limiter)


class AsyncioStore(AsyncContentStore):
    """Runs each call of ``store`` as a task of ``loop``."""

    def __init__(self, store: AsyncContentStore, loop: asyncio.AbstractEventLoop) -> None:
        self._store = store
        self._loop = loop
        if not can_verify(store):
            self.verify = super().verify  # type: ignore[method-assign]

    async def pin(self, cid: str) -> None:
        await run_in_loop(self._loop, self._store.pin(cid))

    async def unpin(self, cid: str) -> None:
        await run_in_loop(self._loop, self._store.unpin(cid))

    async def list(self) -> Iterable[str]:
        async def read() -> Iterable[str]:
            return tuple(await self._store.list())  # The result may be a view of the store's data.

        return await run_in_loop(self._loop, read())

    async def free_bytes(self) -> int:
        return await run_in_loop(self._loop, self._store.free_bytes())

    async def has(self, cid: str) -> bool:
        return await run_in_loop(self._loop, self._store.has(cid))

    async def verify(self, cid: str) -> bool:
        return await run_in_loop(self._loop, self._store.verify(cid))


async def run_in_loop[T](loop: asyncio.AbstractEventLoop, call: Coroutine[Any, Any, T]) -> T:
    """Run ``call`` as a task of ``loop``, and wait for it in trio."""
    future = asyncio.run_coroutine_threadsafe(call, loop)
    try:
        return await result_of(future)
    finally:
        future.cancel()
