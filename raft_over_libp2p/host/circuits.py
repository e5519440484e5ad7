"""This peer's connections through relays: it dials them, accepts them, and replaces them by direct ones.

A relayed connection is an ordinary connection of the swarm, with three differences:

- It has no remote address, and it carries no circuits of others.
- New streams prefer a direct connection to the same peer.
- It is closed once a direct connection works and its own calls have ended.

A circuit with a limit of time or bytes is refused. Go's relays make only such circuits.
"""

import logging
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, cast

import trio
from libp2p.connection_types import ConnectionType
from libp2p.exceptions import BaseLibp2pError
from libp2p.io.abc import ReadWriteCloser
from libp2p.network.connection.raw_connection import RawConnection
from libp2p.network.swarm import Swarm
from libp2p.peer.id import ID
from libp2p.peer.peerstore import PeerStoreError
from libp2p.relay.circuit_v2.pb.circuit_pb2 import HopMessage, Status, StopMessage
from multiaddr import Multiaddr

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.circuit_wire import (
    HOP_PROTOCOL,
    CircuitEnd,
    ask,
    encode,
    receive,
)
from raft_over_libp2p.host.connections import direct_connection, open_connections
from raft_over_libp2p.host.dialing import Dialler, root_cause
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.host.tcp import TCPTransport
from raft_over_libp2p.host.yamux import YamuxConnection, YamuxStream
from raft_over_libp2p.transport.streams import is_relayed

_FAILED: Final = (BaseLibp2pError, ValueError, trio.TooSlowError)
"""The errors of a stream, of a malformed message, and of py-libp2p's handshakes."""
_REFUSALS: Final[dict[int, str]] = {
    Status.RESOURCE_LIMIT_EXCEEDED: "the relay has its largest number of circuits",
    Status.CONNECTION_FAILED: "the peer accepted no circuit",
}
"""The refusals that an operator should see. The others only mean that this relay does not reach the peer."""

_log = logging.getLogger(__name__)


class _NoWay(Exception):
    """The relay makes no usable circuit to the peer."""

    def __init__(self, status: int) -> None:
        self.reason = _REFUSALS.get(status)


@dataclass(slots=True)
class _Attempt:
    has_ended: trio.Event = field(default_factory=trio.Event)
    failures: dict[str, str] = field(default_factory=dict)


class Circuits:
    """The relayed connections of one swarm."""

    def __init__(
        self, swarm: Swarm, transport: TCPTransport, dialler: Dialler, dial_timeout_s: float
    ) -> None:
        """Circuits are in the private network of ``transport``."""
        self.is_member: Callable[[str], bool] = lambda _: False
        """Tells whom to ask for circuits. A peer that is no member itself asks every connected peer."""
        self.call_protocols: Collection[str] = ()
        """The protocols with one stream for each call. A replaced circuit stays open for such streams."""
        self.dial_timeout_s = dial_timeout_s
        """The timeout of a direct dial of a relayed peer. A circuit gets at least ``CIRCUIT_DIAL_S``."""
        self._swarm = swarm
        self._transport = transport
        self._dialler = dialler
        self._nursery: trio.Nursery
        self._attempts: dict[ID, _Attempt] = {}
        self._handshakes = trio.CapacityLimiter(limits.MAX_CIRCUIT_HANDSHAKES)

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        """Run the tasks that dial and replace circuits, until cancelled. Start this before any dial."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await trio.sleep_forever()

    @property
    def _circuit_timeout_s(self) -> float:
        return max(self.dial_timeout_s, limits.CIRCUIT_DIAL_S)

    def relays(self) -> dict[str, str]:
        """Map each peer that is connected only through a relay to the ID of that relay."""
        return {
            str(each.peer_id): str(each.get_transport_addresses()[0].value_for_protocol("p2p"))
            for each in open_connections(self._swarm)
            if is_relayed(each) and direct_connection(self._swarm, each.peer_id) is None
        }

    async def dial(self, peer: ID) -> dict[str, str]:
        """Try to connect to ``peer`` through a relay. Return the reasons why relays failed.

        A circuit's handshake has many slow round trips, so it goes on if the caller is cancelled.
        """
        if (attempt := self._attempts.get(peer)) is None:
            if not (relays := self._relays_to(peer)):
                return {}
            attempt = self._attempts[peer] = _Attempt()
            self._nursery.start_soon(self._try_all, peer, relays, attempt)
        await attempt.has_ended.wait()
        return attempt.failures

    async def accept(self, stream: YamuxStream) -> None:
        """Serve a stop stream: make its circuit a connection of the swarm."""
        answer = StopMessage(type=StopMessage.STATUS, status=Status.PERMISSION_DENIED)
        try:
            with trio.fail_after(self._circuit_timeout_s):
                request = await receive(stream, StopMessage)
                is_usable = request.type == StopMessage.CONNECT and not request.HasField("limit")
                if is_usable and not is_relayed(stream.muxed_conn):
                    answer.status = Status.OK
                await stream.write(encode(answer))
                if answer.status != Status.OK:
                    await stream.close()
                    return
                end = CircuitEnd(stream)
                private = self._transport.accept(end, lambda _: None)
                relay = stream.muxed_conn.peer_id
                async with self._handshakes:
                    connection = await self._swarm.upgrade_inbound_raw_conn(
                        _raw(private, relay, is_dialled=False), _address(relay)
                    )
        except _FAILED as error:
            _log.debug("no circuit from %s: %r", stream.muxed_conn.peer_id, error)
            await stream.reset()
        else:
            _log.info("%s connected through the relay %s", connection.peer_id, relay)
            self._nursery.start_soon(self._replace, cast("YamuxConnection", connection), end)

    def _relays_to(self, peer: ID) -> list[YamuxConnection]:
        asks_all = not self.is_member(str(self._swarm.self_id))
        return [
            connection
            for relay in dict.fromkeys(each.peer_id for each in open_connections(self._swarm))
            if relay != peer
            and (asks_all or self.is_member(str(relay)))
            and self._may_relay(relay)
            and (connection := direct_connection(self._swarm, relay))
        ]

    def _may_relay(self, peer: ID) -> bool:
        """Tell whether ``peer`` has announced the hop protocol, or has announced nothing yet."""
        try:
            protocols = self._swarm.peerstore.get_protocols(peer)
        except PeerStoreError:
            return True
        return not protocols or HOP_PROTOCOL in protocols

    async def _try_all(self, peer: ID, relays: list[YamuxConnection], attempt: _Attempt) -> None:
        """Try one relay after another. A relay that is slow does not keep the next one waiting."""

        async def try_one(relay: YamuxConnection, has_failed: trio.Event) -> None:
            try:
                await self._dial_through(relay, peer)
            except _NoWay as refusal:
                reason = refusal.reason
            except Exception as error:  # noqa: BLE001 - a faulty handshake must not end the host
                reason = root_cause(error)
            else:
                nursery.cancel_scope.cancel()
                return
            if reason:
                attempt.failures[f"through {relay.peer_id}"] = reason
            has_failed.set()

        with trio.move_on_after(self._circuit_timeout_s):
            async with trio.open_nursery() as nursery:
                for relay in relays:
                    if self._dialler.is_connected(peer):
                        break
                    nursery.start_soon(try_one, relay, has_failed := trio.Event())
                    with trio.move_on_after(limits.RELAY_STAGGER_S):
                        await has_failed.wait()
        attempt.has_ended.set()
        if not self._dialler.is_connected(peer):
            await trio.sleep(limits.CIRCUIT_PAUSE_S)
        del self._attempts[peer]

    async def _dial_through(self, relay: YamuxConnection, peer: ID) -> None:
        streams: list[YamuxStream] = []
        ends: list[CircuitEnd] = []

        async def open_circuit() -> CircuitEnd:
            streams.append(stream := await relay.open_stream())
            request = HopMessage(type=HopMessage.CONNECT)
            request.peer.id = peer.to_bytes()
            try:
                answer = await ask(stream, HOP_PROTOCOL, request)
            except _FAILED as error:
                raise _NoWay(Status.NO_RESERVATION) from error
            if answer.status != Status.OK or answer.HasField("limit"):
                raise _NoWay(answer.status)
            ends.append(CircuitEnd(stream))
            return ends[-1]

        try:
            private = await self._transport.enter_network(open_circuit, lambda _: None)
            raw = _raw(private, relay.peer_id, is_dialled=True)
            connection = (await self._swarm.upgrade_outbound_raw_conn(raw, peer)).muxed_conn
        except BaseException:
            for stream in streams:
                await stream.reset()
            raise
        _log.info("connected to %s through the relay %s", peer, relay.peer_id)
        self._nursery.start_soon(self._replace, cast("YamuxConnection", connection), ends[-1])

    async def _replace(self, relayed: YamuxConnection, end: CircuitEnd) -> None:
        """Dial the peer directly again and again. Close ``relayed`` when a direct connection works."""
        peer, pause_s = relayed.peer_id, limits.FIRST_DIRECT_PAUSE_S
        while not await _ends_within(relayed, pause_s):
            pause_s = min(2 * pause_s, limits.LONGEST_DIRECT_PAUSE_S)
            with suppress(DialFailed):
                await self._dialler.connect_directly(peer, timeout_s=self.dial_timeout_s)
                await _until_quiet(relayed, end, self.call_protocols)
                direct = direct_connection(self._swarm, peer)
                if direct is not None and await direct.shows_life(limits.RELAY_ANSWER_S):
                    _log.info("a direct connection to %s replaces the relayed one", peer)
                    await relayed.close()


async def _until_quiet(relayed: YamuxConnection, end: CircuitEnd, calls: Collection[str]) -> None:
    """Wait until ``relayed`` has no call and little traffic. The streams of Raft and pubsub never end."""
    with trio.move_on_after(limits.CIRCUIT_DRAIN_S):
        while True:
            before = end.carried_bytes
            await _ends_within(relayed, limits.CIRCUIT_CHECK_S)
            is_quiet = end.carried_bytes - before < limits.QUIET_CIRCUIT_BYTES
            if is_quiet and not relayed.has_stream_of(calls):
                return


async def _ends_within(connection: YamuxConnection, seconds: float) -> bool:
    with trio.move_on_after(seconds):
        await connection.event_closed.wait()
    return connection.is_closed


def _address(relay: ID) -> Multiaddr:
    return Multiaddr(f"/p2p/{relay}/p2p-circuit")


def _raw(connection: ReadWriteCloser, relay: ID, *, is_dialled: bool) -> RawConnection:
    return RawConnection(connection, is_dialled, ConnectionType.RELAYED, [_address(relay)])
