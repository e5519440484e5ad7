"""The libp2p transport fulfils the contract of transports on real streams."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.types import ServerID
from tests.support.raft.servers import pair
from tests.support.raft.transport_contract import Server, TransportContract


class TestLibp2pTransport(TransportContract):
    @asynccontextmanager
    async def world(self, timing: TransportTiming) -> AsyncIterator[tuple[Server, Server]]:
        async with pair(timing) as servers:
            yield servers

    def a_stranger(self) -> ServerID:
        return ServerID("12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA")
