"""Calls methods of other peers, one per stream, as go-libp2p-gorpc's client does."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING

import trio

from keys.peer_id import PeerID
from node.rpc.errors import (
    CallNotSent,
    CallOutcomeUnknown,
    CallTimedOut,
    MethodMissing,
    RemoteError,
)
from node.rpc.iteration import closing
from node.rpc.limits import (
    MAX_CONCURRENT_CALLS_OUT,
    MAX_CONCURRENT_STREAMS_OUT,
    MAX_MISSING_METHODS,
    MAX_RPC_MESSAGE_BYTES,
    MAX_STREAM_MESSAGE_BYTES,
    MISSING_METHOD_S,
    WRITE_S,
)
from node.rpc.objects import next_object, read_object
from node.rpc.wire import (
    PROTOCOL_ID,
    ObjectReader,
    ResponseHeader,
    ServiceID,
    decode_response_header,
    encode_response_header,
    encode_service_id,
)
from node.swarm.stream_host import SwarmStreams, streams_of
from raft_over_libp2p.errors import RemoteProtocolError
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.transport.streams import (
    PeerUnreachable,
    RaftStream,
    StreamBroken,
    StreamRefused,
)

if TYPE_CHECKING:
    from libp2p.abc import IHost


def _slots(count: int) -> defaultdict[PeerID, trio.Semaphore]:
    """Return ``count`` slots for each peer. So a peer that hangs delays no calls to others."""
    return defaultdict(lambda: trio.Semaphore(count))


class MissingMethods:
    """Remembers which members recently answered that they lack a method."""

    def __init__(self) -> None:
        self._until: dict[tuple[PeerID, ServiceID], float] = {}

    def has(self, peer: PeerID, method: ServiceID) -> bool:
        """Tell whether ``peer`` recently lacked ``method``. It may have been upgraded since."""
        return trio.current_time() < self._until.get((peer, method), -math.inf)

    @contextmanager
    def recording(self, peer: PeerID, method: ServiceID) -> Iterator[None]:
        """Record the outcome of the call in the block."""
        try:
            yield
        except MethodMissing:
            self._until[peer, method] = trio.current_time() + MISSING_METHOD_S
            if len(self._until) > MAX_MISSING_METHODS:
                del self._until[next(iter(self._until))]
            raise
        self._until.pop((peer, method), None)


class RpcClient:
    """Calls methods of peers. Calls above the limits of ``node.rpc.limits`` wait."""

    def __init__(self, host: IHost | SwarmStreams) -> None:
        """Make the calls from ``host``, a running py-libp2p host. Other peers judge them by its peer ID."""
        self.missing = MissingMethods()
        self._host = streams_of(host)
        self._call_slots = _slots(MAX_CONCURRENT_CALLS_OUT)
        self._stream_slots = _slots(MAX_CONCURRENT_STREAMS_OUT)

    async def call(
        self,
        peer: PeerID,
        service_id: ServiceID,
        argument: bytes,
        *,
        timeout_s: float,
        max_reply_bytes: int = MAX_RPC_MESSAGE_BYTES,
        is_sent: trio.Event | None = None,
    ) -> bytes:
        """Call ``service_id`` with an encoded ``argument`` and return the encoded reply.

        ``is_sent`` is set before the first byte is sent. A caller that cancels the call learns by this
        whether its outcome is unknown.

        Raises:
            CallNotSent: no stream could be opened within ``timeout_s``.
            CallOutcomeUnknown: the request was sent, and no answer came within ``timeout_s``.
            RemoteError: the peer answered with an error.

        """
        deadline = trio.current_time() + timeout_s
        request = encode_service_id(service_id) + argument
        reader = ObjectReader(max_reply_bytes)
        is_answered = False
        async with self._opened(peer, self._call_slots[peer], timeout_s) as stream:
            if is_sent is not None:
                is_sent.set()
            try:
                with _outcome(peer), trio.CancelScope(deadline=deadline):
                    if max_reply_bytes > MAX_RPC_MESSAGE_BYTES:
                        stream.enlarge_window()
                    await stream.write(request, WRITE_S)
                    with self.missing.recording(peer, service_id):
                        _check_header(await read_object(stream, reader))
                    reply = await read_object(stream, reader)
                    is_answered = True
                    return reply
            finally:
                await _end(stream, is_answered=is_answered)
        raise CallTimedOut(f"{peer} did not answer in time")

    @asynccontextmanager
    async def stream(
        self,
        peer: PeerID,
        service_id: ServiceID,
        arguments: AsyncIterable[bytes] | Iterable[bytes] = (),
        *,
        timeout_s: float,
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        """Call a streaming method, and yield an iterator over its encoded replies.

        The encoded ``arguments`` are sent meanwhile. ``timeout_s`` limits the time to open the
        stream, the time between two replies, and the time from the last argument to the first reply.
        Leaving the block before the last reply cancels the method.

        Raises:
            CallNotSent, CallOutcomeUnknown, RemoteError: see :meth:`call`. The iterator raises them,
                too.

        """
        async with self._opened(peer, self._stream_slots[peer], timeout_s) as stream:
            replies = _Replies(stream, peer, service_id, timeout_s)
            try:
                with single_error():
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(replies.request, arguments)
                        yield replies
                        nursery.cancel_scope.cancel()
            finally:
                await _end(stream, is_answered=replies.is_complete)

    @asynccontextmanager
    async def _opened(
        self, peer: PeerID, slots: trio.Semaphore, timeout_s: float
    ) -> AsyncIterator[RaftStream]:
        """Wait for one of ``slots``, and yield a stream to ``peer``."""
        if timeout_s <= 0:
            raise CallNotSent(f"no time was left to call {peer}")
        has_slot, stream = False, None
        try:
            # This scope must not include the exchange: after the first byte was sent, a timeout
            # means "unknown" and never "not sent".
            with trio.move_on_after(timeout_s):
                await slots.acquire()
                has_slot = True
                stream = await self._open(peer)
            if stream is None:
                raise CallNotSent(f"no stream to {peer} within {timeout_s:g} s")
            yield stream
        finally:
            if has_slot:
                slots.release()

    async def _open(self, peer: PeerID) -> RaftStream:
        # The constructor must not check this: a program that makes no call works with any value.
        if not hasattr(self._host, "open_stream"):
            raise TypeError(f"RpcClient takes a running py-libp2p host, but got {self._host!r}")
        try:
            return await self._host.open_stream(peer, PROTOCOL_ID)
        except PeerUnreachable as error:
            raise CallNotSent(f"cannot connect to {peer}: {error}") from error


class _Replies(AsyncIterator[bytes]):
    """The replies of one streaming call."""

    def __init__(
        self, stream: RaftStream, peer: PeerID, service_id: ServiceID, timeout_s: float
    ) -> None:
        self.is_complete = False
        """Whether the peer ended the replies."""
        self._stream = stream
        self._peer = peer
        self._service_id = service_id
        self._timeout_s = timeout_s
        self._reader = ObjectReader(MAX_STREAM_MESSAGE_BYTES)
        self._usual_header = encode_response_header(ResponseHeader(service_id))
        self._is_requested = False
        self._waiting = trio.CancelScope()

    async def request(self, arguments: AsyncIterable[bytes] | Iterable[bytes]) -> None:
        """Send the request and its ``arguments``. Whoever reads the replies notices a failure."""
        stream, header = self._stream, encode_service_id(self._service_id)
        with suppress(StreamBroken):
            if isinstance(arguments, AsyncIterable):
                await stream.write(header, self._timeout_s)
                async with closing(arguments):
                    async for argument in arguments:
                        await stream.write(argument, self._timeout_s)
            else:
                await stream.write(header + b"".join(arguments), self._timeout_s)
            await stream.close_write()
        self._is_requested = True
        self._waiting.deadline = trio.current_time() + self._timeout_s

    async def __anext__(self) -> bytes:
        # Thousands of replies may have arrived. Other tasks must run while the caller decodes them.
        await trio.lowlevel.checkpoint()
        # While arguments are sent, no reply may be due.
        timeout_s = self._timeout_s if self._is_requested else math.inf
        self._waiting = trio.CancelScope(deadline=trio.current_time() + timeout_s)
        with _outcome(self._peer), self._waiting:
            header = await next_object(self._stream, self._reader)
            if header is None:
                self.is_complete = True
                raise StopAsyncIteration
            if header != self._usual_header:
                _check_header(header)
            return await read_object(self._stream, self._reader)
        raise CallTimedOut(f"{self._peer} did not answer in time")


@contextmanager
def _outcome(peer: PeerID) -> Iterator[None]:
    """Translate the errors of a stream into the outcome of the call."""
    try:
        yield
    except StreamRefused as error:
        # The peer rejected the protocol, so it did not read the request.
        raise CallNotSent(f"{peer} does not serve {PROTOCOL_ID}: {error}") from error
    except (StreamBroken, RemoteProtocolError) as error:
        raise CallOutcomeUnknown(f"{peer} did not answer: {error}") from error


def _check_header(data: bytes) -> None:
    """Raise the error in the header of an answer."""
    header = decode_response_header(data)
    if header.error:
        raise RemoteError(header.error, header.error_type)


async def _end(stream: RaftStream, *, is_answered: bool) -> None:
    with trio.CancelScope(shield=True):
        if is_answered:
            await stream.close()
        else:
            await stream.reset()
