"""Relays connections between peers that cannot dial each other (the hop side of circuit relay v2).

A circuit has no limit of time or bytes, because Go sends neither Raft nor RPC over a limited one. A target
needs no reservation. These rules hold instead:

- The relay and at least one end are members. The other end may be a peer that wants to join.
- Both ends are connected to the relay directly. The relay dials nobody, so it reaches no other host.
- A caller has one circuit to a target. Its next one replaces that circuit.
- A circuit ends when the first rule no longer holds. A peer that has not joined keeps one only briefly.
- The relay holds about one window of a circuit's bytes in each direction. A slow reader slows the writer.
"""

import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, cast

import trio
from libp2p.network.swarm import Swarm
from libp2p.peer.id import ID
from libp2p.relay.circuit_v2.pb.circuit_pb2 import HopMessage, Status, StopMessage
from libp2p.stream_muxer.exceptions import MuxedConnUnavailable, MuxedStreamError

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.circuit_wire import (
    STOP_PROTOCOL,
    InvalidRelayMessage,
    ask,
    encode,
    named_peer,
    receive,
)
from raft_over_libp2p.host.connections import direct_connection
from raft_over_libp2p.host.yamux import YamuxConnection, YamuxStream
from raft_over_libp2p.transport.streams import is_relayed

_RESERVATION_S: Final = 3600
"""The validity that the relay tells a Go peer which asks for a reservation. The relay stores none."""

_log = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class _Circuit:
    has_stranger: bool
    """Whether one end is no member."""
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_open: bool = False


class Relay:
    """Serves the hop protocol."""

    def __init__(self, swarm: Swarm) -> None:
        """Relay between the direct connections of ``swarm``, once ``is_member`` is set."""
        self.is_member: Callable[[str], bool] | None = None
        self.connects_itself: Callable[[str, str], Awaitable[bool]] | None = None
        """Called with caller and target before a circuit opens. True means that the two need none."""
        self._swarm = swarm
        self._circuits: dict[tuple[str, str], _Circuit] = {}
        """By caller and target."""

    @property
    def is_enabled(self) -> bool:
        """Whether this peer relays for the members of its cluster."""
        return self.is_member is not None

    def reaches(self, peer: ID) -> bool:
        """Tell whether this peer could carry a circuit to ``peer``."""
        return self.is_enabled and direct_connection(self._swarm, peer) is not None

    def pairs(self) -> set[tuple[str, str]]:
        """Return the sorted pairs of peers between which this peer carries a circuit."""
        return {(min(ends), max(ends)) for ends, each in self._circuits.items() if each.is_open}

    async def serve(self, stream: YamuxStream) -> None:
        """Answer the request on a hop stream, and carry its circuit until that ends."""
        try:
            with trio.fail_after(limits.RELAY_ANSWER_S):
                request = await receive(stream, HopMessage)
            if is_relayed(stream.muxed_conn):
                await _answer(stream, Status.PERMISSION_DENIED)
            elif request.type == HopMessage.RESERVE and request.HasField("type"):
                answer = HopMessage(type=HopMessage.STATUS, status=Status.OK)
                answer.reservation.expire = int(time.time()) + _RESERVATION_S
                await stream.write(encode(answer))
            elif request.type == HopMessage.CONNECT:
                await self._connect(stream, request)
            else:
                await _answer(stream, Status.UNEXPECTED_MESSAGE)
        except InvalidRelayMessage as error:
            _log.debug("%s asked for a circuit wrongly: %s", stream.muxed_conn.peer_id, error)
            with suppress(MuxedStreamError):
                await _answer(stream, Status.MALFORMED_MESSAGE)
        except MuxedStreamError, trio.TooSlowError:
            await stream.reset()
        finally:
            await _finish(stream)

    async def _connect(self, stream: YamuxStream, request: HopMessage) -> None:
        target = named_peer(request)
        ends = (str(stream.muxed_conn.peer_id), str(target))
        strangers = self._strangers(ends)
        if strangers is None:
            await _answer(stream, Status.PERMISSION_DENIED)
        elif (connection := direct_connection(self._swarm, target)) is None:
            await _answer(stream, Status.NO_RESERVATION)
        elif self._is_full(ends, has_stranger=bool(strangers)):
            await _answer(stream, Status.RESOURCE_LIMIT_EXCEEDED)
        else:
            if earlier := self._circuits.get(ends):
                earlier.scope.cancel()
            circuit = self._circuits[ends] = _Circuit(has_stranger=bool(strangers))
            try:
                with circuit.scope:
                    if not strangers and self.connects_itself and await self.connects_itself(*ends):
                        await _answer(stream, Status.NO_RESERVATION)
                    else:
                        await self._carry(stream, connection, ends, circuit)
            finally:
                if self._circuits.get(ends) is circuit:
                    del self._circuits[ends]

    def _strangers(self, ends: tuple[str, str]) -> int | None:
        """Return how many of ``ends`` are no members, or None if they may have no circuit."""
        is_member, own = self.is_member, str(self._swarm.self_id)
        if is_member is None or not is_member(own) or ends[0] == ends[1]:
            return None
        strangers = sum(not is_member(end) for end in ends)
        return strangers if strangers < len(ends) else None

    def _is_full(self, ends: tuple[str, str], *, has_stranger: bool) -> bool:
        """Count the circuits of strangers separately, so that they take no place from the members."""
        others = [each for key, each in self._circuits.items() if key != ends]
        used = sum(each.has_stranger == has_stranger for each in others)
        return used >= (limits.MAX_STRANGER_CIRCUITS if has_stranger else limits.MAX_CIRCUITS)

    async def _carry(
        self, hop: YamuxStream, target: YamuxConnection, ends: tuple[str, str], circuit: _Circuit
    ) -> None:
        request = StopMessage(type=StopMessage.CONNECT)
        request.peer.id = hop.muxed_conn.peer_id.to_bytes()
        stop = None
        try:
            with (
                suppress(InvalidRelayMessage, MuxedStreamError, MuxedConnUnavailable),
                trio.move_on_after(limits.RELAY_ANSWER_S),
            ):
                stop = await target.open_stream()
                circuit.is_open = (await ask(stop, STOP_PROTOCOL, request)).status == Status.OK
            await _answer(hop, Status.OK if circuit.is_open else Status.CONNECTION_FAILED)
            if stop is not None and circuit.is_open:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(_copy, hop, stop, circuit.scope)
                    nursery.start_soon(_copy, stop, hop, circuit.scope)
                    await self._watch(ends, circuit, (hop, stop))
                    circuit.scope.cancel()
        finally:
            if stop is not None:
                await _finish(stop)

    async def _watch(
        self, ends: tuple[str, str], circuit: _Circuit, streams: tuple[YamuxStream, YamuxStream]
    ) -> None:
        """Return when the circuit has lost its permission, or a stream that no task reads was reset."""
        joined_by = trio.current_time() + limits.STRANGER_CIRCUIT_S
        while not any(stream.is_closed for stream in streams):
            await trio.sleep(limits.CIRCUIT_CHECK_S)
            strangers = self._strangers(ends)
            if strangers is None or (strangers and trio.current_time() > joined_by):
                return
            if not strangers and not self._is_full(ends, has_stranger=False):
                circuit.has_stranger = False


async def _answer(stream: YamuxStream, status: int) -> None:
    answer = HopMessage(type=HopMessage.STATUS, status=cast("Status.ValueType", status))
    await stream.write(encode(answer))


async def _copy(source: YamuxStream, sink: YamuxStream, circuit: trio.CancelScope) -> None:
    """Copy until either stream ends, and then cancel ``circuit``."""
    sink.carry_circuit()
    with suppress(MuxedStreamError):
        while True:
            await sink.write(await source.read(limits.MAX_DATA_FRAME_BYTES))
    circuit.cancel()


async def _finish(stream: YamuxStream) -> None:
    """Close ``stream`` so that the written bytes still arrive. This never waits."""
    stream.stop_reading()
    await stream.close()
