"""The declaration of a method, from which its calls and its handler follow."""

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import KW_ONLY, dataclass, replace
from typing import Any, TypeAlias, cast

import trio

from keys.peer_id import PeerID
from node.rpc.client import RpcClient
from node.rpc.codecs import NO_ARGUMENT, Codec
from node.rpc.errors import CallOutcomeUnknown, MethodMissing
from node.rpc.iteration import closing
from node.rpc.limits import MAX_RPC_MESSAGE_BYTES
from node.rpc.streaming import StreamingMethod
from node.rpc.wire import NIL, ErrorType, ServiceID
from raft_over_libp2p.errors import MalformedMessage

Method: TypeAlias = Callable[[PeerID, bytes], Awaitable[bytes]]
"""Serves one method: takes the calling peer and the encoded argument, returns the encoded reply.

It may raise ``ANSWERED_ERRORS``."""


@dataclass(frozen=True, eq=False)
class RemoteMethod[A, R](ServiceID):
    """A method with one argument, and with one reply or a stream of replies."""

    argument: Codec[A]
    reply: Codec[R]
    _: KW_ONLY
    max_reply_bytes: int = MAX_RPC_MESSAGE_BYTES
    caches_missing: bool = False
    """Whether a member that recently lacked the method gets no call. It may have been upgraded since,
    so set this only if the caller's fallback checks as much as the method does."""

    def with_codecs[OtherA, OtherR](
        self, argument: Codec[OtherA], reply: Codec[OtherR]
    ) -> RemoteMethod[OtherA, OtherR]:
        """Return this method with types of a package that ``node.rpc`` cannot import."""
        return replace(cast("RemoteMethod[Any, Any]", self), argument=argument, reply=reply)

    async def call(
        self,
        client: RpcClient,
        peer: PeerID,
        argument: A,
        *,
        timeout_s: float,
        is_sent: trio.Event | None = None,
    ) -> R:
        """Return the reply of ``peer``, or raise an ``RpcError``. See ``RpcClient.call``."""
        if self.caches_missing and client.missing.has(peer, self):
            raise MethodMissing(f"{peer} recently lacked {self}", ErrorType.SERVER)
        data, limit = self.argument.encode(argument), self.max_reply_bytes
        reply = await client.call(
            peer, self, data, timeout_s=timeout_s, max_reply_bytes=limit, is_sent=is_sent
        )
        return self._decode_reply(peer, reply)

    @asynccontextmanager
    async def stream(
        self, client: RpcClient, peer: PeerID, argument: A, *, timeout_s: float
    ) -> AsyncIterator[AsyncIterator[R]]:
        """Yield an iterator over the replies of ``peer``. See ``RpcClient.stream``."""
        arguments = (self.argument.encode(argument),)
        async with client.stream(peer, self, arguments, timeout_s=timeout_s) as replies:
            decoded = (self._decode_reply(peer, reply) async for reply in replies)
            async with closing(replies), closing(decoded):
                yield decoded

    def _decode_reply(self, peer: PeerID, data: bytes) -> R:
        try:
            return self.reply.decode(data)
        except MalformedMessage as error:
            raise CallOutcomeUnknown(f"{peer} sent an unreadable reply: {error}") from error

    def handler(self, serve: Callable[[PeerID, A], Awaitable[R]]) -> dict[str, Method]:
        """Return an entry for the methods of an ``RpcServer``. ``serve`` also gets the calling peer."""

        async def handle(caller: PeerID, argument: bytes) -> bytes:
            return self.reply.encode(await serve(caller, self.argument.decode(argument)))

        return {str(self): handle}

    def stream_handler(self, serve: Callable[[A], AsyncIterator[R]]) -> dict[str, StreamingMethod]:
        """Return an entry for the streams of an ``RpcServer``. ``serve`` ends if the caller leaves."""

        async def handle(_caller: PeerID, arguments: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
            # Until the argument is taken, the server does not notice that the caller disconnects.
            data = NIL if self.argument is NO_ARGUMENT else await anext(arguments, NIL)
            async with closing(replies := serve(self.argument.decode(data))):
                async for reply in replies:
                    yield self.reply.encode(reply)

        return {str(self): handle}


class SinkMethod(ServiceID):
    """A method with a stream of arguments and no reply. Callers encode once for several members."""

    async def call(
        self,
        client: RpcClient,
        peer: PeerID,
        arguments: AsyncIterable[bytes] | Iterable[bytes],
        *,
        timeout_s: float,
    ) -> None:
        """Return when ``peer`` has processed all ``arguments``. See ``RpcClient.stream``."""
        async with client.stream(peer, self, arguments, timeout_s=timeout_s) as replies:
            await anext(replies, None)

    def stream_handler(
        self, serve: Callable[[PeerID, AsyncIterator[bytes]], Awaitable[object]]
    ) -> dict[str, StreamingMethod]:
        """Return an entry for the streams of an ``RpcServer``."""

        async def handle(caller: PeerID, arguments: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
            await serve(caller, arguments)
            return
            yield  # A streaming method has to be an async generator.

        return {str(self): handle}
