"""Frames that are written straight to the socket keep their order when the socket is full."""

import random
import socket

import pytest
import trio
import trio.testing
from libp2p.custom_types import TProtocol
from multiaddr import Multiaddr

from keys import ClusterSecret, Identity
from node import open_swarm
from raft_over_libp2p.transport.priority import Priority

PROTOCOL = TProtocol("/test/1")


@pytest.mark.parametrize("secret", [None, ClusterSecret(bytes(32))], ids=["public", "private"])
@pytest.mark.parametrize("more_frames", [0, 3])
async def test_writer_task_sends_the_rest_of_a_direct_write(
    secret: ClusterSecret | None, more_frames: int
) -> None:
    accepted, incoming = trio.open_memory_channel(1)
    listen = [Multiaddr("/ip4/127.0.0.1/tcp/0")]
    async with (
        open_swarm(Identity.generate(), secret) as one,
        open_swarm(Identity.generate(), secret, listen) as two,
    ):
        two.host.set_stream_handler(PROTOCOL, accepted.send)
        await one.connect(two.peer_id, two.listen_addrs, timeout_s=30)
        ours = (await one.host.new_stream(two.host.get_id(), [PROTOCOL])).muxed_stream
        theirs = await incoming.receive()
        [tcp] = one._transport._connections
        tcp._stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        ours.priority = Priority.URGENT
        await trio.testing.wait_all_tasks_blocked()
        rng, sent, received = random.Random(1), bytearray(), bytearray()

        def send() -> None:
            sent.extend(frame := rng.randbytes(7000))
            assert ours.write_nowait(frame)

        while not tcp._unsent:
            send()
        for _ in range(more_frames):
            send()
        while len(received) < len(sent):
            received += await theirs.read(len(sent))

    assert sent == received
