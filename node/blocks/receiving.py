"""Serves ``IPFSConnector.BlockStream``: stores the blocks that another member sends.

The blocks go to ``block/put``, and not to ``dag/import``. Kubo imports with its network switched off, so a
pin that waits for an imported block would not notice that block.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Final

from keys.peer_id import PeerID
from node.ipfs.daemon import IPFSDaemon
from node.rpc.wire import decode_object, read_map
from pinstate import go_msgpack
from pinstate.cid import check_cid_bytes

_PUT_BLOCKS: Final = 256
_PUT_BYTES: Final = 512 * 1024
"""Received blocks are buffered up to ``_PUT_BLOCKS`` blocks or this size, and then stored together.
All served streams together then buffer 16 MiB."""


async def store_blocks(
    ipfs: IPFSDaemon, arguments: AsyncIterator[bytes], *, go_sender: PeerID | None = None
) -> None:
    """Store the blocks of content that is added at another peer.

    With ``go_sender``, an automatic collection waits for the pin of these blocks.
    """
    # Go's importer sends the root as one of its last two blocks. A CAR usually has it first or last.
    possible_roots: list[bytes] = []
    with ipfs.activity.putting():
        async with ipfs.gate.receiving(), aclosing(_batches_of_blocks(arguments)) as batches:
            async for blocks in batches:
                await ipfs.put_blocks(blocks)
                ipfs.activity.stored(len(blocks), sum(len(data) for _, data in blocks))
                possible_roots += (cid for cid, _ in blocks)
                del possible_roots[1:-2]
            if go_sender and possible_roots:
                ipfs.gate.awaited_pins.note_upload(go_sender, possible_roots)


async def _batches_of_blocks(
    arguments: AsyncIterator[bytes],
) -> AsyncGenerator[list[tuple[bytes, bytes]]]:
    """Yield the CID and data of each block of a stream, in lists that are not empty."""
    batch: list[tuple[bytes, bytes]] = []
    size_bytes = 0
    async for argument in arguments:
        fields = read_map(decode_object(argument))
        cid, data = (go_msgpack.read_bytes(fields.get(key)) for key in "cd")
        check_cid_bytes(cid)
        batch.append((cid, data))
        size_bytes += len(cid) + len(data)
        if len(batch) == _PUT_BLOCKS or size_bytes >= _PUT_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch
