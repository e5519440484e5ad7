"""Hosts that echo, ports that refuse, and the request that opens a WebSocket."""

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from libp2p.abc import INetStream
from libp2p.custom_types import TProtocol
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from raft_over_libp2p.host.host import PeerSwarm, open_swarm


def refusing() -> Multiaddr:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return Multiaddr(f"/ip4/127.0.0.1/tcp/{listener.getsockname()[1]}")


LOOPBACK = Multiaddr("/ip4/127.0.0.1/tcp/0")
ECHO = TProtocol("/test/echo")


@asynccontextmanager
async def swarm_pair(
    secret_one: ClusterSecret | None = None, secret_two: ClusterSecret | None = None
) -> AsyncIterator[tuple[PeerSwarm, PeerSwarm]]:
    async with (
        open_swarm(Identity.generate(), secret_one, [LOOPBACK]) as one,
        open_swarm(Identity.generate(), secret_two, [LOOPBACK]) as two,
    ):
        yield one, two


async def echo(stream: INetStream) -> None:
    await stream.write(await stream.read(100))
    await stream.close()


async def echoed(one: PeerSwarm, two: PeerSwarm) -> bytes:
    stream = await one.host.new_stream(two.host.get_id(), [ECHO])
    await stream.write(b"echo")
    data = await stream.read(100)
    await stream.close()
    return data


UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
)
"""The request that opens a WebSocket. It lacks the final empty line, so a test can add headers."""
