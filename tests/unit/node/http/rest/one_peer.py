"""A cluster in which only one other peer answers."""

from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager

from keys.peer_id import PeerID
from node.consensus.services import member_streams
from node.rpc.errors import CallNotSent
from node.rpc.methods import PINSET
from node.rpc.wire import ServiceID
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.fakes import (
    B,
    FakeConsensus,
)


class OneReachablePeer:
    """An RPC client that reaches only B, which has ``pins``."""

    def __init__(self, pins: Sequence[Pin]) -> None:
        self._serve = member_streams(FakeConsensus(PinState(pins)))[str(PINSET)]

    @asynccontextmanager
    async def stream(
        self, peer: PeerID, service_id: ServiceID, arguments: Sequence[bytes], *, timeout_s: float
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        assert (PINSET, (b"\x07",)) == (service_id, arguments)
        if str(peer) != B:
            raise CallNotSent("connection refused")
        async with aclosing(self._serve(peer, _nothing())) as replies:
            yield replies


async def _nothing() -> AsyncIterator[bytes]:
    return
    yield b""
