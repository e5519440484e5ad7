"""An invalid read-index request ends its stream, and affects nothing else."""

import contextlib

import pytest
from libp2p.custom_types import TProtocol
from libp2p.peer.id import ID
from libp2p.stream_muxer.exceptions import MuxedStreamError

from raft_over_libp2p.wire.read_index import PROTOCOL_ID
from tests.unit.raft_over_libp2p.transport.raw_peer import raw_world, rest_of


@pytest.mark.slow
@pytest.mark.parametrize(
    ("data", "refused"),
    [
        (bytes(8), {"MalformedMessage": 1}),
        (b"\x00\x01", {"MalformedMessage": 1}),
        (b"", {}),
    ],
    ids=["a request for term 0", "half a request", "nothing"],
)
async def test_a_malformed_read_index_request_ends_its_stream_only(
    data: bytes, refused: dict[str, int]
) -> None:
    async with raw_world() as world:
        peer = ID.from_base58(world.server.id)
        stream = await world.swarm.host.new_stream(peer, [TProtocol(PROTOCOL_ID)])
        with contextlib.suppress(MuxedStreamError):
            await stream.write(data)
            await stream.muxed_stream.close()

        assert await rest_of(stream.muxed_stream) == b""
        assert refused == dict(world.transport.refused)
        assert await world.is_well()
