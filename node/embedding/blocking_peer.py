"""``BlockingClusterPeer``: a whole member of a cluster in a program without an event loop."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, closing, contextmanager
from typing import ParamSpec, TypeVar

from node.api.blocking import BlockingCluster
from node.api.cluster import Cluster
from node.embedding.cluster_peer import ClusterPeer
from node.embedding.peer_thread import PeerHandle, Relay, describe_like, thread_errors
from raft_over_libp2p.threaded.server_thread import ServerThread

P = ParamSpec("P")
T = TypeVar("T")


def _in_thread(
    open_peer: Callable[P, AbstractAsyncContextManager[ClusterPeer]],
) -> Callable[P, AbstractContextManager[BlockingClusterPeer]]:
    @contextmanager
    def open_in_thread(*args: P.args, **kwargs: P.kwargs) -> Iterator[BlockingClusterPeer]:
        thread = ServerThread(open_peer(*args, **kwargs))
        try:
            thread.started.result()
            yield BlockingClusterPeer(thread)
        finally:
            thread.stop().result()

    describe_like(open_in_thread, open_peer, "AbstractContextManager[BlockingClusterPeer]")
    return open_in_thread


class BlockingClusterPeer(PeerHandle, BlockingCluster):
    """A :class:`ClusterPeer` in a thread of its own, for any number of other threads.

    If the peer fails, all calls raise ``Unavailable``, and the end of the block raises the cause.
    """

    open = staticmethod(_in_thread(ClusterPeer.open))

    def _run(self, call: Callable[[Cluster], Awaitable[T]]) -> T:
        with thread_errors():
            result: T = self._thread.run(call)
        return result

    def _iterate(
        self, start: Callable[[Cluster], AsyncGenerator[T, None]]
    ) -> Generator[T, None, None]:
        with thread_errors(is_read=True), closing(Relay(self._thread, start)) as relay:
            while items := self._thread.run(relay.take):
                yield from items
