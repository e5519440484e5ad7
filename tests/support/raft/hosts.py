"""Hosts of each kind that py-libp2p's ``new_host()`` makes, and those of ``open_host``."""

import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager

import pytest
import trio
from libp2p import new_host
from libp2p.abc import IHost
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.peer.peerinfo import PeerInfo
from libp2p.security.tls.transport import PROTOCOL_ID as TLS
from libp2p.security.tls.transport import TLSTransport
from multiaddr import Multiaddr

from keys import Identity
from raft_over_libp2p.host import open_host
from raft_over_libp2p.types import ServerID

STOCK_KINDS = ("noise", "tls", "quic", "websocket")
OWN_KINDS = ("own", "own-secret", "own-websocket")


@pytest.fixture(autouse=True)
def closes_sockets(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Close the sockets that py-libp2p's hosts leave open. A test module imports this fixture."""
    sockets, wrap = [], trio._socket._SocketType.__init__

    def record(self: trio.socket.SocketType, sock: socket.socket) -> None:
        sockets.append(sock)
        wrap(self, sock)

    monkeypatch.setattr(trio._socket._SocketType, "__init__", record)
    yield
    for each in sockets:
        each.close()


def id_of(host: IHost) -> ServerID:
    return ServerID(str(host.get_id()))


def address_of(host: IHost) -> Multiaddr:
    return Multiaddr(f"{host.get_transport_addrs()[0]}/p2p/{host.get_id()}")


async def connect(one: IHost, other: IHost, address: Multiaddr) -> None:
    await one.connect(PeerInfo(other.get_id(), [address]))


@asynccontextmanager
async def running_host(kind: str) -> AsyncIterator[IHost]:
    """Run a host of ``kind`` on loopback. "noise" is the default host, and "mplex" prefers that muxer."""
    suffix = "udp/0/quic-v1" if kind == "quic" else "tcp/0/ws" if "websocket" in kind else "tcp/0"
    address = Multiaddr(f"/ip4/127.0.0.1/{suffix}")
    if kind in OWN_KINDS:
        secret = "ab" * 32 if kind == "own-secret" else None
        async with open_host(Identity.generate(), address, secret=secret) as host:
            yield host
        return
    key_pair = create_new_key_pair()
    host = new_host(
        key_pair=key_pair,
        listen_addrs=[address],
        sec_opt={TLS: TLSTransport(key_pair)} if kind == "tls" else None,
        muxer_preference="MPLEX" if kind == "mplex" else None,
    )
    async with host.run([address]):
        yield host
