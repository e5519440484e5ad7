"""Limits the streams of the protocols that a program registers with ``set_stream_handler``.

The protocols of this package and those built into py-libp2p are limited by rates. A program's protocols
are limited by their open streams instead, as in go-libp2p.

Invariants:

1. Every new stream takes a token from the rates of its connection, because its protocol is not known yet.
   The stream returns the token only when it reaches a handler of the program. So built-in, unknown and
   abandoned streams use up the rates, and a program's streams do not.
2. An admitted stream keeps its place until its handler has returned and the stream is closed. So a peer
   gains no place by resetting a stream whose handler still works.
3. Only a *leftover* loses its place, and only if a new stream finds none. A leftover is a stream whose
   handler has returned, and which one side has closed. So a program that forgets a ``close`` goes on working.
4. One peer's places cover only a part of ``MAX_STREAMS``, so that Raft can open streams on its connection.
5. Members and other peers have separate places, so that strangers take none from the members. Further
   places are only for the first streams of each peer, so that a few busy peers do not lock the others out.
6. The unread data of all admitted streams fits into one initial window for each place, plus
   ``MAX_LARGE_PROGRAM_WINDOWS`` large windows.
7. A flood on any number of connections starts one stream in each round of the scheduler
   (``BareProtocols.take_turn``), so Raft's tasks keep their share of the processor.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import cast

import trio
from libp2p.abc import INetStream
from libp2p.custom_types import StreamHandlerFn
from libp2p.network.stream.net_stream import NetStream

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.yamux import YamuxConnection, YamuxStream
from raft_over_libp2p.transport.stream_rate import StreamRate

_log = logging.getLogger(__name__)


def mark_as_programs(stream: INetStream) -> YamuxStream:
    """Tell the muxer that the program uses ``stream``, and return the muxer's own stream."""
    muxed = cast("YamuxStream", cast("NetStream", stream).muxed_stream)
    muxed.is_programs = True
    return muxed


@dataclass(slots=True)
class _Place:
    peer: str
    is_member: bool
    has_handler_returned: bool = False


class ProgramStreams:
    """The open streams that other peers have opened to the program's handlers on one host."""

    def __init__(self, is_member: Callable[[str], bool]) -> None:
        """``is_member`` takes a peer ID."""
        self._is_member = is_member
        self._places: dict[YamuxStream, _Place] = {}
        """The oldest stream comes first."""
        self._with_large_window: set[YamuxStream] = set()
        self._warnings = StreamRate(per_s=1 / limits.REFUSAL_WARNING_EVERY_S, burst=1)

    async def serve(self, handler: StreamHandlerFn, stream: INetStream) -> None:
        """Pass ``stream`` to ``handler``, or reset it if too many streams are open."""
        muxed, peer = mark_as_programs(stream), str(stream.muxed_conn.peer_id)
        cast("YamuxConnection", stream.muxed_conn).refund_stream()
        place = _Place(peer, self._is_member(peer))
        if rivals := self._at_limit_with(place):
            leftover = next(filter(self._is_leftover, rivals), None)
            if leftover is None:
                self._warn(stream, len(rivals))
                await stream.reset()
                return
            self._release(leftover)
            await leftover.reset()  # This does not yield, so no other stream takes the free place.
        self._places[muxed] = place
        muxed.may_enlarge_window = partial(self._take_large_window, muxed)
        try:
            await handler(stream)
            place.has_handler_returned = True
            await muxed.wait_closed()  # The handler may have passed the stream to another task.
        finally:
            self._release(muxed)

    def _at_limit_with(self, new: _Place) -> list[YamuxStream]:
        """Return the streams that use up a limit which applies to ``new``; none if there is room."""
        places = self._places.items()
        of_peer = [stream for stream, place in places if place.peer == new.peer]
        if len(of_peer) >= limits.MAX_PROGRAM_STREAMS_PER_PEER:
            return of_peer
        of_kind = [stream for stream, place in places if place.is_member == new.is_member]
        is_first = len(of_peer) < limits.FIRST_PROGRAM_STREAMS
        most = limits.MAX_PROGRAM_STREAMS_WITH_FIRST if is_first else limits.MAX_PROGRAM_STREAMS
        return of_kind if len(of_kind) >= most else []

    def _is_leftover(self, stream: YamuxStream) -> bool:
        return self._places[stream].has_handler_returned and stream.is_closing

    def _release(self, stream: YamuxStream) -> None:
        self._places.pop(stream, None)
        self._with_large_window.discard(stream)
        stream.may_enlarge_window = None

    def _take_large_window(self, stream: YamuxStream) -> bool:
        if len(self._with_large_window) < limits.MAX_LARGE_PROGRAM_WINDOWS:
            self._with_large_window.add(stream)
        return stream in self._with_large_window

    def _warn(self, stream: INetStream, open_count: int) -> None:
        if self._warnings.allows(trio.current_time()):
            _log.warning(
                "refused a stream of %s from %s, because %d streams of the program's protocols are open",
                stream.get_protocol(),
                stream.muxed_conn.peer_id,
                open_count,
            )
