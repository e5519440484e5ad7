"""What the peers for asyncio and for threads share. Both run a ``ClusterPeer`` in a thread of its own.

Only the primitives of ``Cluster`` run in the peer's thread. The public methods run in the caller's loop
or thread, and so do the caller's iterables, files and callbacks. Those cannot stall the peer.
"""

import time
from abc import abstractmethod, update_abstractmethods
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable, Iterator
from contextlib import aclosing, closing, contextmanager
from dataclasses import dataclass
from inspect import isawaitable, iscoroutinefunction
from pathlib import Path
from typing import Any, Final, Protocol, TypeAlias

import trio

from keys.cluster_secret import ClusterSecret
from node import limits
from node.api.calls import Calls, reading
from node.api.cluster import Cluster
from node.api.errors import ClusterError, OutcomeUnknown, Unavailable
from node.api.events import Event
from node.embedding.cluster_peer import ClusterPeer, check_process
from node.embedding.local_cluster import LocalCluster
from raft_over_libp2p import errors as raft_errors
from raft_over_libp2p.threaded.server_thread import ServerThread

PeerThread: TypeAlias = ServerThread[ClusterPeer]

_RELAYED_ITEMS: Final = 256
_RELAYED_BYTES: Final = 2 * limits.KIB * limits.KIB
_BYTES: Final = (bytes, bytearray, memoryview)
_STOPPED: Final = "this peer has stopped"


class Bridge(Protocol):
    """Connects the caller of one primitive with the peer's thread."""

    async def in_peer[T](self, call: Callable[[ClusterPeer], Awaitable[T]]) -> T:
        """Run ``call`` in the peer's thread. The caller awaits this."""

    async def in_caller[T](self, call: Callable[[], Awaitable[T]]) -> T:
        """Run ``call`` in the caller's loop or thread. The peer awaits this."""


@dataclass(frozen=True, slots=True)
class PeersOwn:
    """Marks an argument of a primitive that the peer has created, and may iterate in its own thread."""

    value: object

    def __getattr__(self, name: str) -> object:
        """Forward to ``value``, because ``Cluster.add`` reads the attributes of a wrapped upload."""
        return getattr(self.value, name)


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


def _forward_primitives[T](cls: type[T]) -> type[T]:
    """Give ``cls`` each primitive that ``LocalCluster`` implements, except the clock of ``Calls``."""
    for name in set(dir(Cluster)) - set(dir(Calls)):
        primitive = getattr(LocalCluster, name)
        if callable(primitive) and primitive is not getattr(Cluster, name):
            forward = _calling if iscoroutinefunction(primitive) else _iterating
            setattr(cls, name, forward(name))
    return update_abstractmethods(cls)


def _calling(name: str) -> Callable[..., Awaitable[object]]:
    async def call(self: ThreadedCluster, /, *args: object, **kwargs: object) -> object:
        check_process(self._thread.process_id)
        bridge = self._bridge()
        with _thread_errors():
            return await bridge.in_peer(_bound(name, args, kwargs, bridge))

    return call


def _iterating(name: str) -> Callable[..., AsyncGenerator[object]]:
    async def call(
        self: ThreadedCluster, /, *args: object, **kwargs: object
    ) -> AsyncGenerator[object]:
        check_process(self._thread.process_id)
        bridge = self._bridge()
        start = _bound(name, args, kwargs, bridge)
        with _thread_errors(), closing(_Relay[object](self._thread, start)) as relay:
            while True:
                try:
                    items = await bridge.in_peer(relay.take)
                except raft_errors.ProposalRefused:
                    if not relay.has_begun:
                        raise
                    raise OutcomeUnknown(_STOPPED) from None
                if not items:
                    return
                for item in items:
                    yield item

    return call


def _bound(
    name: str, args: tuple[object, ...], kwargs: dict[str, object], bridge: Bridge
) -> Callable[[ClusterPeer], Any]:
    """Return a function that calls the primitive ``name`` of a peer."""

    def passed(value: object) -> object:
        if isinstance(value, PeersOwn):
            return value.value
        return _CallersItems(value, bridge) if isinstance(value, AsyncIterable) else value

    args, kwargs = tuple(map(passed, args)), {key: passed(each) for key, each in kwargs.items()}
    return lambda peer: getattr(peer, name)(*args, **kwargs)


@_forward_primitives
class _Forwarding(Cluster):
    """Passes each primitive to the peer's thread."""


class ThreadedCluster(_Forwarding):
    """A ``Cluster`` whose member runs in another thread. A subclass provides the ways to wait."""

    _thread: PeerThread

    @property
    def _peer_folder(self) -> Path | None:
        return self._thread.server._peer_folder  # noqa: SLF001 - the same member, in its own thread

    @abstractmethod
    def _bridge(self) -> Bridge:
        """Return a bridge for the current loop or thread."""

    def _now(self) -> float:
        return time.monotonic()

    async def _in_peer[T](self, call: Callable[[ClusterPeer], Awaitable[T]]) -> T:
        check_process(self._thread.process_id)
        with _thread_errors():
            return await self._bridge().in_peer(call)

    async def _run_in_peer(self, call: Callable[[ClusterPeer], object]) -> object:
        """Run the program's ``call`` in the peer's thread, and raise its errors unchanged.

        ``_in_peer`` alone would turn a ``ProposalRefused`` of ``call`` into ``Unavailable``.
        """

        async def outcome(peer: ClusterPeer) -> tuple[object, Exception | None]:
            try:
                result = call(peer)
                return await result if isawaitable(result) else result, None
            except Exception as error:  # noqa: BLE001 - raised below
                return None, error

        result, error = await self._in_peer(outcome)
        if error is not None:
            raise error
        return result

    async def _watch(self) -> AsyncGenerator[Event]:
        with reading():
            async with aclosing(super()._watch()) as events:  # type: ignore[safe-super]
                async for event in events:
                    yield event


@dataclass(frozen=True, slots=True)
class _CallersItems:
    """An async iterable of the caller, as the peer's thread sees it. It has the same attributes."""

    _items: Any
    _bridge: Bridge

    def __getattr__(self, name: str) -> object:
        return getattr(self._items, name)

    def __aiter__(self) -> _CallersItems:
        return _CallersItems(aiter(self._items), self._bridge)

    async def __anext__(self) -> object:
        return await self._bridge.in_caller(self._items.__anext__)


class _Relay[T]:
    """Runs a generator in the peer's thread, and hands its items to another thread in batches."""

    def __init__(
        self, thread: PeerThread, start: Callable[[ClusterPeer], AsyncGenerator[T]]
    ) -> None:
        self._start = start
        self._items: list[T] = []
        self._size_bytes = 0
        self._filled, self._emptied = trio.Event(), trio.Event()
        self._has_ended = False
        self._error: Exception | None = OutcomeUnknown(_STOPPED)
        self.has_begun = False
        self.close = thread.start(self._run, lambda _result, _error: None)
        """Ends the generator. Any thread may call this."""

    async def _run(self, peer: ClusterPeer) -> None:
        self.has_begun = True
        try:
            async with aclosing(self._start(peer)) as items:
                async for item in items:
                    self._items.append(item)
                    self._size_bytes += len(item) if isinstance(item, _BYTES) else 0
                    self._filled.set()
                    if len(self._items) >= _RELAYED_ITEMS or self._size_bytes >= _RELAYED_BYTES:
                        self._emptied = trio.Event()
                        await self._emptied.wait()
        except Exception as error:  # noqa: BLE001 - raised by take
            self._error = error
        else:
            self._error = None
        finally:
            self._has_ended = True
            self._filled.set()

    async def take(self, _peer: ClusterPeer) -> list[T]:
        """Return the next items, or none at the end. Call this in the peer's thread."""
        if not self._has_ended:
            await self._filled.wait()
        items, self._items, self._size_bytes, self._filled = self._items, [], 0, trio.Event()
        self._emptied.set()
        if not items and self._error is not None:
            raise self._error
        return items


@contextmanager
def _thread_errors() -> Iterator[None]:
    """Raise the errors with which the thread of a stopped peer answers as ``ClusterError``."""
    try:
        yield
    except ClusterError:
        raise
    except raft_errors.ProposalRefused as error:
        raise Unavailable(str(error)) from error
    except raft_errors.OutcomeUnknown as error:
        raise OutcomeUnknown(str(error)) from error
