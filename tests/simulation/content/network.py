"""Carries the Raft messages, the RPC streams and the metrics of members. A partition cuts all three."""

from collections.abc import Awaitable, Callable
from contextvars import Context, copy_context

import trio

from keys.peer_id import PeerID
from node.swarm.addresses import NoAddresses
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.transport.streams import PeerUnreachable, StreamBroken
from tests.support.node.fake_floodsub import FakeFloodsub
from tests.support.node.memory_streams import MemoryStream, StreamHandler, pair

_DIAL_S = 3.0
_KEEP_ALIVE_S = 300
"""A crash closes no stream. A reader notices it after this time at the latest, as on a real connection."""


class Network(MemoryNetwork):
    def __init__(self, delay_s: float) -> None:
        super().__init__(delay_s=delay_s)
        self.one_way_s = delay_s
        self.hosts: dict[PeerID, Host] = {}


class Host(NoAddresses):
    """The Raft transport, the streams and the address book of one process."""

    def __init__(self, network: Network, peer: PeerID) -> None:
        self.network = network
        self.peer = peer
        self.is_up = True
        self.floodsub = _Floodsub(self)
        self._nursery: trio.Nursery | None = None
        self._context = Context()
        self._handlers: dict[str, StreamHandler] = {}
        self._transport = network.transport(str(peer))
        self._scope = trio.CancelScope()
        self.greeting_key = self._transport.greeting_key
        self.set_members = self._transport.set_members
        self.links = self._transport.links
        network.hosts[peer] = self

    def unplug(self) -> None:
        """Let nothing that the process does from now on reach another member."""
        self.is_up = False
        self._scope.cancel()

    def reaches(self, other: Host) -> bool:
        return (
            self.is_up and other.is_up and not self.network.is_cut(str(self.peer), str(other.peer))
        )

    # -- Transport

    async def run(self, deliver, snapshots=None, *, task_status) -> None:
        if not self.is_up:
            task_status.started()
            return
        with self._scope:
            await self._transport.run(deliver, snapshots, task_status=task_status)

    def send(self, outputs) -> None:
        if self.is_up:
            self._transport.send(outputs)

    # -- SwarmStreams

    def serve(self, protocol_id: str, handler: StreamHandler) -> None:
        self._handlers[protocol_id] = handler

    def start_serving(self, nursery: trio.Nursery) -> None:
        self._nursery, self._context = nursery, copy_context()

    def start_task(self, work: Callable[..., Awaitable[None]], *arguments: object) -> None:
        """Run ``work`` as a part of this process, and so with its clock."""
        self._context.run(self._nursery.start_soon, work, *arguments)

    def stop_serving(self) -> None:
        self._handlers.clear()

    async def open_stream(self, peer: PeerID, protocol_id: str) -> _Stream:
        is_cut = self.network.is_cut(str(self.peer), str(peer))
        await trio.sleep(_DIAL_S if is_cut else self.network.one_way_s)
        other = self.network.hosts.get(peer)
        if not (other and self.reaches(other) and protocol_id in other._handlers):
            raise PeerUnreachable("no connection")
        near, far = pair()
        other.start_task(other._handlers[protocol_id], _Stream(far, other, self), self.peer)
        return _Stream(near, self, other)

    def connections_to(self, peer: PeerID) -> frozenset[object]:
        other = self.network.hosts.get(peer)
        return frozenset([other] if other and self.reaches(other) else [])

    # -- SwarmAddresses

    async def reach(self, peer: PeerID, _multiaddr: bytes | None, **_: float) -> None:
        other = self.network.hosts.get(peer)
        if not (other and self.reaches(other)):
            raise DialFailed(f"{peer} does not answer")

    def own_lines(self) -> tuple[str, ...]:
        return ()

    lines = own_lines


class _Stream:
    def __init__(self, stream: MemoryStream, near: Host, far: Host) -> None:
        self._stream = stream
        self._near, self._far = near, far
        self.peer = str(far.peer)
        self.close, self.close_write, self.reset = stream.close, stream.close_write, stream.reset
        self.write, self.enlarge_window = stream.write, stream.enlarge_window

    async def read(self) -> bytes:
        data = None
        while data is None:
            with trio.move_on_after(_KEEP_ALIVE_S):
                data = await self._stream.read()
            if data is None and not self._far.is_up:
                raise StreamBroken("the other process has ended")
        await trio.sleep(self._near.network.one_way_s)
        if not self._far.reaches(self._near):
            await trio.sleep(_DIAL_S)
            raise StreamBroken("the connection was lost")
        return data


class _Floodsub(FakeFloodsub):
    def __init__(self, host: Host) -> None:
        super().__init__()
        self._host = host

    def _others(self) -> list[_Floodsub]:
        """Return the members that get a message, directly or through members that pass it on."""
        hosts, reached = self._host.network.hosts.values(), [self._host]
        for sender in reached:
            reached += [host for host in hosts if host not in reached and sender.reaches(host)]
        return [host.floodsub for host in reached[1:]]

    async def run(self) -> None:
        for other in self._others():
            other.add_subscriber()

    def publish(self, data: bytes) -> None:
        for other in self._others():
            other.deliver(self._host.peer, data)
