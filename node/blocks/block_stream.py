"""Calls and serves ``IPFSConnector.BlockStream``, which brings the blocks of uploads to a holder.

The blocks go to ``block/put``, and not to ``dag/import``. Kubo imports with its network switched off, so a
pin that waits for an imported block would not notice that block.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import ExitStack, aclosing, nullcontext
from functools import partial
from typing import Final, NamedTuple

from keys.peer_id import PeerID
from node.account.garbage import GarbageHint
from node.account.space import SpaceAccount
from node.blocks.admission import admit_blocks, admit_go_upload
from node.ipfs.daemon import IPFSDaemon
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError
from node.rpc.methods import BLOCK_STREAM
from node.rpc.wire import decode_object, read_map
from pinstate import go_msgpack
from pinstate.cid import check_cid_bytes
from raft_over_libp2p.batching import batched_by_size

BLOCK_S: Final = 60.0
"""The timeout for a holder to accept one piece, and to respond after the last piece of a stream."""
PIECE_BYTES: Final = 64 * 1024
"""Small blocks are written together up to this size, because a write costs as much as many blocks."""
_PUT_BLOCKS: Final = 256
_PUT_BYTES: Final = 512 * 1024
"""Received blocks are buffered up to ``_PUT_BLOCKS`` blocks or this size, and then stored together.
All served streams together then buffer 16 MiB."""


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
        for piece in batched_by_size(blocks, len, PIECE_BYTES):
            yield b"".join(piece)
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


async def store_blocks(
    ipfs: IPFSDaemon,
    account: SpaceAccount,
    arguments: AsyncIterator[bytes],
    *,
    go_sender: PeerID | None = None,
) -> None:
    """Store the blocks of content that is added at another peer.

    With ``go_sender``, an automatic collection waits for the pin of these blocks. They are also synced
    before the answer, because Go keeps no copy, and reports success before any holder has pinned them.
    """
    # Go's importer sends the root as one of its last two blocks. A CAR usually has it first or last.
    possible_roots: list[bytes] = []
    durably = ipfs.durably() if go_sender else nullcontext()
    with ipfs.activity.putting(), ExitStack() as reserved:
        async with durably, aclosing(_batches_of_blocks(arguments)) as batches:
            if not (blocks := await anext(batches, None)):
                return
            admit = partial(admit_blocks, ipfs, account)
            if go_sender:
                reservation = await admit_go_upload(ipfs, account, blocks)
            else:
                reservation = await admit(blocks, has_begun=False)
            reserved.enter_context(account.holding(reservation))
            # Go cannot repeat a stream, and a collection during the stream would delete its first blocks.
            # So the stream may pass the limit by the garbage that a later collection frees.
            garbage_bytes = account.requests.offered_bytes if go_sender else 0
            async with ipfs.gate.receiving():
                account.garbage.hints |= GarbageHint.PUSH
                with account.garbage.on_failure():
                    while blocks:
                        await ipfs.put_blocks(blocks)
                        reserved.close()
                        ipfs.activity.stored(len(blocks), sum(len(data) for _, data in blocks))
                        possible_roots += (cid for cid, _ in blocks)
                        del possible_roots[1:-2]
                        if blocks := await anext(batches, None):
                            reservation = await admit(
                                blocks, has_begun=True, garbage_bytes=garbage_bytes
                            )
                            reserved.enter_context(account.holding(reservation))
                if go_sender:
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
