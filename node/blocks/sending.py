"""Calls ``IPFSConnector.BlockStream`` of one holder, with the blocks of one or more uploads."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from keys.peer_id import PeerID
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError
from node.rpc.methods import BLOCK_STREAM

BLOCK_S: Final = 60.0
"""The timeout for a holder to accept one piece, and to respond after the last piece of a stream."""
PIECE_BYTES: Final = 64 * 1024
"""Small blocks are written together up to this size, because a write costs as much as many blocks."""


class Parcel(NamedTuple):
    """Encoded blocks of one upload."""

    blocks: Sequence[bytes]
    note_progress: Callable[[], None]


async def send_parcels(client: RpcClient, peer: PeerID, parcels: Sequence[Parcel]) -> list[bool]:
    """Send ``parcels`` in one stream, and tell for each whether ``peer`` has stored it.

    If the holder refuses several parcels, any of them may be at fault. Each must then be sent alone.

    Raises:
        CallNotSent, CallOutcomeUnknown: the stream broke.
        RemoteError: the holder has refused the only parcel.

    """
    blocks = [block for parcel in parcels for block in parcel.blocks]

    async def pieces() -> AsyncGenerator[bytes]:
        for piece in _pieces(blocks):
            yield piece
            for parcel in parcels:
                parcel.note_progress()

    # The client writes a list together with the request.
    arguments = blocks if sum(map(len, blocks)) < PIECE_BYTES else pieces()
    try:
        await BLOCK_STREAM.call(client, peer, arguments, timeout_s=BLOCK_S)
    except RemoteError:
        if len(parcels) == 1:
            raise
        return [False] * len(parcels)
    return [True] * len(parcels)


def _pieces(blocks: Iterable[bytes]) -> Iterator[bytes]:
    piece: list[bytes] = []
    size_bytes = 0
    for block in blocks:
        piece.append(block)
        size_bytes += len(block)
        if size_bytes >= PIECE_BYTES:
            yield b"".join(piece)
            piece, size_bytes = [], 0
    if piece:
        yield b"".join(piece)
