"""What the peers for asyncio and for threads share. Both run a ``ClusterPeer`` in a thread of its own."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import aclosing, contextmanager, suppress
from functools import update_wrapper
from inspect import signature
from typing import Final, Generic, TypeAlias, TypeVar

import trio

from keys.cluster_secret import ClusterSecret
from node.api.cluster import Cluster
from node.api.errors import ClusterError, OutcomeUnknown, Unavailable
from node.embedding.cluster_peer import ClusterPeer
from raft_over_libp2p import errors as raft_errors
from raft_over_libp2p.threaded.server_thread import ServerThread

T = TypeVar("T")

PeerThread: TypeAlias = ServerThread[ClusterPeer]

_RELAYED_ITEMS: Final = 256


class PeerHandle:
    """The attributes of a ``ClusterPeer`` that any thread can read."""

    def __init__(self, thread: PeerThread) -> None:
        self._thread = thread
        self.peer_id: str = thread.server.peer_id
        self.addresses: tuple[str, ...] = thread.server.addresses
        """The multiaddrs at which another peer can ``join``, the best first."""
        self.secret: ClusterSecret | None = thread.server.secret
        """The secret that another peer needs to join. None if the cluster has none."""
        self.api_url: str | None = thread.server.api_url
        """The URL of the HTTP API, if ``api`` was given."""


class Relay(Generic[T]):
    """Runs a generator in the peer's thread, and hands its items to another thread in batches."""

    def __init__(
        self, thread: PeerThread, start: Callable[[Cluster], AsyncGenerator[T, None]]
    ) -> None:
        self._start = start
        self._send, self._receive = trio.open_memory_channel[T](_RELAYED_ITEMS)
        self._error: Exception | None = Unavailable("this peer has stopped")
        self.close = thread.start(self._run, lambda _result, _error: None)
        """Ends the generator. Any thread may call this."""

    async def _run(self, peer: ClusterPeer) -> None:
        with self._send:
            try:
                async with aclosing(self._start(peer)) as items:
                    async for item in items:
                        try:  # A checkpoint for each item would take longer than reading a pin.
                            self._send.send_nowait(item)
                        except trio.WouldBlock:
                            await self._send.send(item)
            except Exception as error:  # noqa: BLE001 - raised by take
                self._error = error
            else:
                self._error = None

    async def take(self, _peer: ClusterPeer) -> list[T]:
        """Return the next items, or none at the end. Call this in the peer's thread."""
        items: list[T] = []
        with suppress(trio.WouldBlock, trio.EndOfChannel):
            items.append(await self._receive.receive())
            while True:
                items.append(self._receive.receive_nowait())
        if not items and self._error is not None:
            raise self._error
        return items


@contextmanager
def thread_errors(*, is_read: bool = False) -> Iterator[None]:
    """Raise the errors with which the thread of a stopped peer answers as ``ClusterError``."""
    try:
        yield
    except ClusterError:
        raise
    except raft_errors.ProposalRefused as error:
        raise Unavailable(str(error)) from error
    except raft_errors.OutcomeUnknown as error:
        raise (Unavailable if is_read else OutcomeUnknown)(str(error)) from error


def describe_like(
    wrapper: Callable[..., object], model: Callable[..., object], result: str | None = None
) -> None:
    """Give ``wrapper`` the name, text and arguments of ``model``, for ``help``, and its own ``result``."""
    update_wrapper(wrapper, model, assigned=("__name__", "__doc__"))
    if result is not None:
        vars(wrapper)["__signature__"] = signature(model).replace(return_annotation=result)
