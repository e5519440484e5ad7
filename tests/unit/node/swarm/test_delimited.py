"""Messages after their lengths: whole, in pieces, cut short and too long."""

from collections.abc import Sequence

import pytest
import trio

from node.swarm.delimited import delimited, read_delimited
from raft_over_libp2p.errors import FrameTooLarge
from raft_over_libp2p.transport.streams import StreamBroken


class Pieces:
    """A stream that delivers ``pieces``, and then its end."""

    peer = "peer"

    def __init__(self, pieces: Sequence[bytes]) -> None:
        self.pieces = list(pieces)

    async def read(self) -> bytes:
        await trio.lowlevel.checkpoint()
        return self.pieces.pop(0) if self.pieces else b""


MESSAGES = [b"", b"a", b"b" * 127, b"c" * 128, b"d" * 300]


@pytest.mark.parametrize("size", [1, 3, 10_000])
async def test_messages_are_read_however_the_stream_cuts_them(size: int) -> None:
    data = b"".join(map(delimited, MESSAGES))
    stream, buffer = Pieces([data[i : i + size] for i in range(0, len(data), size)]), bytearray()

    assert MESSAGES == [await read_delimited(stream, buffer, 300) for _ in MESSAGES]


async def test_message_over_the_limit_is_refused_before_it_arrives() -> None:
    with pytest.raises(FrameTooLarge, match="over 300 bytes"):
        await read_delimited(Pieces([delimited(b"x" * 301)[:2]]), bytearray(), 300)


async def test_endless_length_is_refused() -> None:
    with pytest.raises(FrameTooLarge):
        await read_delimited(Pieces([b"\x80"] * 100), bytearray(), 300)


@pytest.mark.parametrize("data", [b"", b"\x80", b"\x02a"])
async def test_stream_that_ends_within_a_message_is_broken(data: bytes) -> None:
    with pytest.raises(StreamBroken):
        await read_delimited(Pieces([data] if data else []), bytearray(), 300)


async def test_cancelled_read_loses_no_data(autojump_clock) -> None:
    class Slow(Pieces):
        async def read(self) -> bytes:
            await trio.sleep(1)
            return await super().read()

    stream, buffer = Slow([b"\x02", b"a", b"b"]), bytearray()
    with trio.move_on_after(1.5):
        await read_delimited(stream, buffer, 300)

    assert b"ab" == await read_delimited(stream, buffer, 300)
