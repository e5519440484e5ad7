"""A proxy on loopback that flips, cuts or stalls the bytes of the connections to one host."""

import re
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import trio
from libp2p.abc import IHost
from multiaddr import Multiaddr

FAULTS = ("flip", "cut", "stall")
_BUFFER_BYTES = 16 * 1024


@dataclass
class Damage:
    """A fault at the byte ``offset``, counted from now. Direction 0 is towards the host."""

    fault: str
    direction: int = 0
    offset: int = 0
    mask: int = 1
    has_happened: trio.Event = field(default_factory=trio.Event, repr=False)


class Proxy:
    """Passes bytes on. A stall lasts until :meth:`resume`, and a cut of QUIC drops all later packets."""

    address: Multiaddr

    def __init__(self) -> None:
        self.damage: Damage | None = None
        self.passed_bytes = [0, 0]
        self._resumed = trio.Event()

    def resume(self) -> None:
        self._resumed.set()
        self._resumed = trio.Event()

    async def pass_on(
        self,
        direction: int,
        receive: Callable[[], Awaitable[bytes]],
        send: Callable[[bytes], Awaitable[object]],
    ) -> None:
        """Return when the connection ends or is cut."""
        with suppress(OSError, trio.BrokenResourceError):
            while data := bytearray(await receive()):
                self.passed_bytes[direction] += len(data)
                damage = self.damage
                if damage and damage.direction == direction:
                    if (at := damage.offset) >= len(data):
                        damage.offset -= len(data)
                    else:
                        self.damage, resumed = None, self._resumed
                        damage.has_happened.set()
                        if damage.fault == "flip":
                            data[at] ^= damage.mask
                        else:
                            if at and self.is_tcp:
                                await send(bytes(data[:at]))
                                del data[:at]
                            if damage.fault == "cut":
                                return
                            await resumed.wait()
                await send(bytes(data))

    @property
    def is_tcp(self) -> bool:
        return "/tcp/" in str(self.address)


@asynccontextmanager
async def proxy_to(host: IHost) -> AsyncIterator[Proxy]:
    target, proxy = str(host.get_transport_addrs()[0]), Proxy()
    port = int(target.split("/")[4])
    is_tcp = "/tcp/" in target
    with trio.socket.socket(type=socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM) as front:
        await front.bind(("127.0.0.1", 0))
        proxy.address = Multiaddr(re.sub(rf"/{port}\b", f"/{front.getsockname()[1]}", target))
        if is_tcp:
            # A stall soon blocks the sender.
            front.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
            front.listen()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_serve_tcp if is_tcp else _serve_udp, proxy, front, port)
            yield proxy
            nursery.cancel_scope.cancel()


async def _both_ways(proxy: Proxy, towards: tuple, back: tuple) -> None:
    async def one_way(direction: int, calls: tuple) -> None:
        await proxy.pass_on(direction, *calls)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(one_way, 0, towards)
        nursery.start_soon(one_way, 1, back)


async def _serve_tcp(proxy: Proxy, front: trio.socket.SocketType, port: int) -> None:
    async def serve(near: trio.SocketStream) -> None:
        with suppress(OSError):
            async with await trio.open_tcp_stream("127.0.0.1", port) as far:
                towards, back = (near.receive_some, far.send_all), (far.receive_some, near.send_all)
                await _both_ways(proxy, towards, back)

    await trio.serve_listeners(serve, [trio.SocketListener(front)])


async def _serve_udp(proxy: Proxy, front: trio.socket.SocketType, port: int) -> None:
    async def serve(client: tuple[str, int], packets: trio.MemoryReceiveChannel[bytes]) -> None:
        with trio.socket.socket(type=socket.SOCK_DGRAM) as far:
            await far.connect(("127.0.0.1", port))
            back = (lambda: far.recv(65536), lambda data: front.sendto(data, client))
            await _both_ways(proxy, (packets.receive, far.send), back)

    clients: dict[tuple[str, int], trio.MemorySendChannel[bytes]] = {}
    async with trio.open_nursery() as nursery:
        while True:
            packet, client = await front.recvfrom(65536)
            if client not in clients:
                clients[client], packets = trio.open_memory_channel[bytes](256)
                nursery.start_soon(serve, client, packets)
            with suppress(trio.WouldBlock):
                clients[client].send_nowait(packet)
