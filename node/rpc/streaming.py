"""Serves one streaming call: any number of arguments and replies on one stream.

One task reads the arguments, and so it notices when the caller goes away. Another task writes the
replies. Replies that wait for it are written together, because a write takes as long as many replies.
"""

from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from itertools import islice
from typing import Final, TypeAlias

import trio

from keys.peer_id import PeerID
from node.rpc import limits
from node.rpc.error_codes import ANSWERED_ERRORS, encode_error
from node.rpc.iteration import closing
from node.rpc.objects import next_object
from node.rpc.wire import (
    ObjectReader,
    ResponseHeader,
    ServiceID,
    encode_error_answer,
    encode_response_header,
)
from raft_over_libp2p.transport.streams import RaftStream

StreamingMethod: TypeAlias = Callable[[PeerID, AsyncIterator[bytes]], AsyncIterator[bytes]]
"""Serves one method: takes the calling peer and the encoded arguments, yields the encoded replies.

It is an async generator function, and may raise ``ANSWERED_ERRORS``. It is cancelled when the caller
goes away."""

_MORE_ARGUMENTS: Final = 31
"""Up to this many buffered arguments go to the method with the first one, which saves task switches."""
_LOOK_EVERY_S: Final = 1.0
"""How often a call without further arguments is checked for its caller."""


async def serve_streaming_call(
    method: StreamingMethod,
    service_id: ServiceID,
    caller: PeerID,
    stream: RaftStream,
    begun: bytes,
) -> None:
    """Run ``method`` until its last reply is written. ``begun`` was read from ``stream`` already.

    Raises:
        ExceptionGroup: of ``StreamBroken``, ``RemoteProtocolError`` or ``trio.TooSlowError``, if the
            caller is gone, broke the protocol, or sent no argument for too long.

    """
    to_method, arguments = trio.open_memory_channel[list[bytes]](0)
    replies, to_caller = trio.open_memory_channel[bytes](limits.MAX_REPLIES_TOGETHER)
    async with trio.open_nursery() as reading:
        reading.start_soon(_read_arguments, stream, begun, to_method)
        async with trio.open_nursery() as writing:
            writing.start_soon(_write_replies, stream, to_caller)
            await _run(method(caller, _Arguments(arguments)), service_id, replies)
        reading.cancel_scope.cancel()


class _Arguments(AsyncIterator[bytes]):
    """Limits the time for which a method waits for its next argument."""

    def __init__(self, arguments: trio.MemoryReceiveChannel[list[bytes]]) -> None:
        self._arguments = arguments
        self._arrived: deque[bytes] = deque()

    async def __anext__(self) -> bytes:
        if not self._arrived:
            with trio.fail_after(limits.STREAM_IDLE_S):
                self._arrived += await anext(self._arguments)
        return self._arrived.popleft()


async def _read_arguments(
    stream: RaftStream, begun: bytes, to_method: trio.MemorySendChannel[list[bytes]]
) -> None:
    reader = ObjectReader(limits.MAX_STREAM_MESSAGE_BYTES)
    reader.feed(begun)
    while (argument := await next_object(stream, reader)) is not None:
        await to_method.send([argument, *islice(iter(reader.take, None), _MORE_ARGUMENTS)])
    # Not after an error: the method must not take the arguments that arrived for all of them.
    to_method.close()
    while True:
        # After the end of the arguments, a read returns at once, or fails if the caller is gone.
        await trio.sleep(_LOOK_EVERY_S)
        await stream.read()


async def _run(
    found: AsyncIterator[bytes], service_id: ServiceID, replies: trio.MemorySendChannel[bytes]
) -> None:
    header = encode_response_header(ResponseHeader(service_id))
    async with replies:
        try:
            async with closing(found):
                async for reply in found:
                    try:
                        replies.send_nowait(header + reply)
                    except trio.WouldBlock:
                        await replies.send(header + reply)
        except ANSWERED_ERRORS as error:
            await replies.send(encode_error_answer(service_id, encode_error(error)))


async def _write_replies(stream: RaftStream, to_caller: trio.MemoryReceiveChannel[bytes]) -> None:
    async for reply in to_caller:
        together = [reply]
        with suppress(trio.WouldBlock, trio.EndOfChannel):
            while len(together) < limits.MAX_REPLIES_TOGETHER:
                together.append(to_caller.receive_nowait())
        await stream.write(b"".join(together), limits.STREAM_IDLE_S)
