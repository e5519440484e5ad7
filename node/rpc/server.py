"""Serves calls of other peers, one per stream, as go-libp2p-gorpc's server does."""

import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import TypeAlias

import trio

from keys.peer_id import PeerID
from node.rpc import limits
from node.rpc.error_codes import ANSWERED_ERRORS, encode_error
from node.rpc.methods import CLOSED
from node.rpc.objects import read_object
from node.rpc.remote_method import Method
from node.rpc.streaming import StreamingMethod, serve_streaming_call
from node.rpc.wire import (
    ErrorType,
    ObjectReader,
    ResponseHeader,
    ServiceID,
    decode_service_id,
    encode_error_answer,
    encode_response_header,
)
from raft_over_libp2p.errors import RaftError, RemoteProtocolError
from raft_over_libp2p.transport.streams import RaftStream, StreamBroken

logger = logging.getLogger(__name__)


Authorise: TypeAlias = Callable[[PeerID, ServiceID, bytes], bool]
"""Tells whether a peer may call a method with an encoded argument, which is empty for a streaming
method. It may raise ``RaftError``."""


class RpcServer:
    """Serves methods by name; :meth:`handle` serves one inbound stream.

    A call is answered with a reply or an error. If the request is malformed, too large or too
    slow, its stream is reset. ``handle`` raises nothing: in py-libp2p 0.8.1 a handler that fails
    ends the whole host.
    """

    def __init__(
        self,
        methods: Mapping[str, Method],
        authorise: Authorise | None = None,
        streams: Mapping[str, StreamingMethod] | None = None,
    ) -> None:
        """Serve ``methods`` and the streaming methods ``streams``, with keys such as ``"Cluster.ID"``.

        Without ``authorise`` every peer may call every method, as in gorpc.
        """
        self._methods = dict(methods)
        self._streams = dict(streams or {})
        self._authorise = authorise
        names = (*methods, *self._streams, *map(str, CLOSED))
        self._services = {name.partition(".")[0] for name in names}
        self._call_slots = trio.Semaphore(limits.MAX_CONCURRENT_CALLS_SERVED)
        self._stream_slots = trio.Semaphore(limits.MAX_CONCURRENT_STREAMS_SERVED)

    async def handle(self, stream: RaftStream, peer: PeerID) -> None:
        """Serve the call on ``stream``, then close it."""
        reader = ObjectReader()
        try:
            with _one_of(self._call_slots):
                service_id, argument = await self._read_request(stream, reader)
                answer = self._refusal(peer, service_id, argument)
                if answer is None and (method := self._methods.get(str(service_id))):
                    answer = await self._call(method, peer, service_id, argument)
                if answer is not None:
                    await stream.write(answer, limits.WRITE_S)
            if answer is None:
                streaming = self._streams[str(service_id)]
                with _one_of(self._stream_slots):
                    await serve_streaming_call(streaming, service_id, peer, stream, reader.rest)
            await stream.close()
        except* (StreamBroken, RemoteProtocolError, trio.TooSlowError, trio.WouldBlock) as errors:
            logger.debug("RPC stream of %s reset: %s", peer, errors.exceptions)
            await stream.reset()

    async def _read_request(
        self, stream: RaftStream, reader: ObjectReader
    ) -> tuple[ServiceID, bytes]:
        """Return the method and its argument. A streaming call may have no argument."""
        with trio.fail_after(limits.REQUEST_ARRIVES_S):
            service_id = decode_service_id(await read_object(stream, reader))
            is_call = str(service_id) in self._methods
            return service_id, await read_object(stream, reader) if is_call else b""

    def _refusal(self, peer: PeerID, service_id: ServiceID, argument: bytes) -> bytes | None:
        """Return gorpc's answer if there is no such method, or ``peer`` may not call it."""
        name = str(service_id)
        is_closed = service_id in CLOSED
        if name not in self._methods and name not in self._streams and not is_closed:
            return encode_error_answer(service_id, self._not_found(service_id), ErrorType.SERVER)
        authorise = self._authorise
        try:
            if not is_closed and (authorise is None or authorise(peer, service_id, argument)):
                return None
        except RaftError as error:
            return encode_error_answer(service_id, encode_error(error))
        text = f"client does not have permissions to call {name}"
        return encode_error_answer(service_id, text, ErrorType.AUTHORISATION)

    def _not_found(self, service_id: ServiceID) -> str:
        """Return the text of gorpc, which Go callers compare."""
        if service_id.service in self._services:
            return f"rpc: can't find method {service_id.method}"
        return f"rpc: can't find service {service_id.service}"

    @staticmethod
    async def _call(method: Method, peer: PeerID, service_id: ServiceID, argument: bytes) -> bytes:
        try:
            reply = await method(peer, argument)
        except ANSWERED_ERRORS as error:
            return encode_error_answer(service_id, encode_error(error))
        return encode_response_header(ResponseHeader(service_id)) + reply


@contextmanager
def _one_of(slots: trio.Semaphore) -> Iterator[None]:
    """Take one of ``slots``, or raise ``trio.WouldBlock`` if there is none."""
    slots.acquire_nowait()
    try:
        yield
    finally:
        slots.release()
