"""Runs a transport against a stock host of py-libp2p."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio
from libp2p import new_host
from libp2p.abc import IHost, INetStream
from libp2p.crypto.ed25519 import create_new_key_pair

from keys.identity import Identity
from raft_over_libp2p.host.host import PeerSwarm, open_swarm
from raft_over_libp2p.transport.streams import RAFT_PROTOCOL
from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.types import ServerID
from tests.support.raft.servers import LOOPBACK, server
from tests.support.raft.transport_contract import (
    Server,
)


@asynccontextmanager
async def against(
    handler: Callable[[INetStream], object] | None, timing: TransportTiming
) -> AsyncIterator[tuple[Server, PeerSwarm]]:
    """Run a server, and a peer whose Raft streams are served by ``handler``."""
    async with (
        open_swarm(Identity.generate(), None, [LOOPBACK]) as calling,
        open_swarm(Identity.generate(), None, [LOOPBACK]) as called,
    ):
        if handler is not None:
            called.host.set_stream_handler(RAFT_PROTOCOL, handler)
        calling.book.set(called.host.get_id(), called.listen_addrs)
        async with server(calling, timing) as a:
            yield a, called


def id_of(swarm: PeerSwarm) -> ServerID:
    return ServerID(str(swarm.peer_id))


@asynccontextmanager
async def stock_host() -> AsyncIterator[IHost]:
    host = new_host(key_pair=create_new_key_pair(), listen_addrs=[LOOPBACK])
    async with host.run(listen_addrs=[LOOPBACK]):
        try:
            yield host
        finally:
            # When a plain host is cancelled, the sockets of its outgoing connections stay open.
            with trio.CancelScope(shield=True):
                for peer in list(host.get_connected_peers()):
                    await host.disconnect(peer)
