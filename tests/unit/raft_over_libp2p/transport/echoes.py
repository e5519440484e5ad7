"""Streams that echo, and addresses that refuse connections."""

import socket
from contextlib import suppress
from random import Random

from libp2p.abc import IHost
from multiaddr import Multiaddr

from raft_over_libp2p.transport.streams import (
    RaftStream,
    StreamBroken,
)
from raft_over_libp2p.types import ServerID

MESSAGE = Random(0).randbytes(20_000)
SHORT_S, LONG_S = 1.5, 20


async def echo(stream: RaftStream) -> None:
    with suppress(StreamBroken):
        while data := await stream.read():
            await stream.write(data, LONG_S)
    await stream.close()


def know(host: IHost, peer: ServerID, *addresses: Multiaddr) -> None:
    from libp2p.peer.id import ID

    host.get_peerstore().add_addrs(ID.from_base58(peer), addresses, 3600)


def refusing() -> Multiaddr:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return Multiaddr(f"/ip4/127.0.0.1/tcp/{listener.getsockname()[1]}")
