"""``BlockingClusterPeer``: a whole member of a cluster in a program without an event loop."""

import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Iterator, Sequence
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from pathlib import Path
from queue import SimpleQueue
from typing import cast, overload

from node.api.blocking import BlockingCluster
from node.api.cluster import Cluster
from node.api.upload import Upload
from node.api.upload_parts import Part
from node.api.without_loop import iterate_now, run_now
from node.embedding.cluster_peer import ClusterPeer
from node.embedding.peer_thread import PeerHandle, PeersOwn, PeerThread, ThreadedCluster
from raft_over_libp2p.threaded.server_thread import Inbox, describe_like, running
from raft_over_libp2p.threads import result_of


def _in_thread[**P](
    open_peer: Callable[P, AbstractAsyncContextManager[ClusterPeer]],
) -> Callable[P, AbstractContextManager[BlockingClusterPeer]]:
    @contextmanager
    def open_in_thread(*args: P.args, **kwargs: P.kwargs) -> Iterator[BlockingClusterPeer]:
        with running(open_peer(*args, **kwargs)) as thread:
            yield BlockingClusterPeer(thread)

    describe_like(open_in_thread, open_peer, "AbstractContextManager[BlockingClusterPeer]")
    return open_in_thread


class _ThreadBridge:
    """Lets a thread do the peer's requests while it waits for the peer."""

    def __init__(self, thread: PeerThread) -> None:
        self._thread = thread
        self._inbox: Inbox = SimpleQueue()

    async def in_peer[T](self, call: Callable[[ClusterPeer], Awaitable[T]]) -> T:
        result: T = self._thread.run(call, self._inbox)
        return result

    async def in_caller[T](self, call: Callable[[], Awaitable[T]]) -> T:
        future = Future[T]()

        def run() -> None:
            try:
                future.set_result(run_now(call()))
            except Exception as error:  # noqa: BLE001 - raised in the peer's thread
                future.set_exception(error)

        self._inbox.put(run)
        return await result_of(future)


class _BlockedCluster(ThreadedCluster):
    """A cluster whose coroutines block the thread instead of suspending."""

    def __init__(self, thread: PeerThread) -> None:
        self._thread = thread

    def _bridge(self) -> _ThreadBridge:
        return _ThreadBridge(self._thread)

    async def _upload_of(self, parts: Sequence[Part], deadline: float) -> Upload:
        """Let the peer's worker threads read paths, so that a stalled pipe ends with the time limit."""
        if not any(isinstance(part.content, Path) for part in parts):
            return await super()._upload_of(parts, deadline)
        left_s = deadline - self._now()
        body = await self._in_peer(lambda peer: peer._upload_of(parts, peer._now() + left_s))  # noqa: SLF001
        return cast("Upload", PeersOwn(body))

    async def _sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    async def _run_blocking[T](self, call: Callable[[], T]) -> T:
        return call()


class BlockingClusterPeer(PeerHandle, BlockingCluster):
    """A :class:`ClusterPeer` in a thread of its own, for any number of other threads.

    If the peer fails, all calls raise ``Unavailable``, and the end of the block raises the cause.
    """

    open = staticmethod(_in_thread(ClusterPeer.open))

    def __init__(self, thread: PeerThread) -> None:
        super().__init__(thread)
        self._cluster = _BlockedCluster(thread)  # type: ignore[abstract]

    @overload
    def run[T](self, call: Callable[[ClusterPeer], Awaitable[T]]) -> T: ...
    @overload
    def run[T](self, call: Callable[[ClusterPeer], T]) -> T: ...
    def run(self, call: Callable[[ClusterPeer], object]) -> object:
        """Pass the :class:`ClusterPeer` to ``call``, as :meth:`AsyncioClusterPeer.run` does."""
        return run_now(self._cluster._run_in_peer(call))  # noqa: SLF001

    def _run[T](self, call: Callable[[Cluster], Awaitable[T]]) -> T:
        return run_now(call(self._cluster))

    def _iterate[T](self, start: Callable[[Cluster], AsyncGenerator[T]]) -> Generator[T]:
        return iterate_now(start(self._cluster))
