"""A reply that is sent while its stream ends is dropped without an error."""

import trio
import trio.testing

from raft_over_libp2p.transport.inbound import Inbound, _PendingReply, _ServedStream
from raft_over_libp2p.transport.streams import StreamBroken
from raft_over_libp2p.types import CallID, ServerID
from raft_over_libp2p.wire.protocols import GO

TICKS = 30
"""More checkpoints than a stream needs to end. Its nursery is closed at one of them."""


class Breaking:
    """A stream that accepts no data, and breaks when ``broken`` is set."""

    peer = ServerID("peer")

    def __init__(self) -> None:
        self.broken = trio.Event()

    async def read_into(self, consume: object) -> bool:
        await self.broken.wait()
        raise StreamBroken("gone")

    def write_nowait(self, data: bytes) -> bool:
        return False

    async def write(self, data: bytes, timeout_s: float) -> None:
        raise StreamBroken("gone")


async def test_a_reply_at_any_moment_of_a_streams_end_is_dropped() -> None:
    for moment in range(TICKS):
        stream = Breaking()
        served = _ServedStream(stream, Inbound(ServerID("own")), GO)  # type: ignore[arg-type]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(served.run)
            await trio.testing.wait_all_tasks_blocked()
            stream.broken.set()
            for _ in range(moment):
                await trio.lowlevel.cancel_shielded_checkpoint()
            served._pending.append(_PendingReply(CallID(1), b"late"))
            served.flush()
