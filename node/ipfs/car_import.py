"""Stores the blocks of an uploaded CAR file on the IPFS daemon.

The daemon makes no pin, so the blocks are as unprotected as those of ``node.ipfs.importer``. It gets
only whole blocks, in a CAR that this module writes. So it never reads a length that was not checked.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from node.errors import IPFSError
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.car import Block, CarReader
from node.ipfs.importer import Imported
from node.ipfs.multipart import boundary_of, only_file
from node.ipfs.refusals import blaming_the_client
from node.ipld.car_writer import encode_header, encode_section
from node.ipld.dag_pb import DAG_PB, decode_node

if TYPE_CHECKING:
    from node.ipfs.daemon import IPFSDaemon


@dataclass(slots=True)
class _Totals:
    name: str = ""
    blocks: int = 0
    data_bytes: int = 0
    file_bytes: int = 0


async def import_car(
    ipfs: IPFSDaemon,
    body: AsyncIterable[bytes],
    content_type: str,
    note: Callable[[bytes], Awaitable[None]],
) -> AsyncGenerator[Imported]:
    """Store the CAR in a multipart ``body``, and yield its root, whose DAG may be incomplete.

    ``note`` gets the CID of each block.

    Raises:
        BadUpload, IPFSError: and the errors of ``body`` and ``note``.

    """
    boundary, reader, totals = boundary_of(content_type), CarReader(), _Totals()

    async def checked_car() -> AsyncGenerator[bytes]:
        async with aclosing(only_file(body, boundary)) as pieces:
            async for totals.name, piece in pieces:
                blocks = reader.feed(piece)
                if blocks and not totals.blocks:
                    yield encode_header(reader.root)
                for block in blocks:
                    await note(block.cid)
                    totals.blocks += 1
                    totals.data_bytes += len(block.data)
                    if block.cid == reader.root:
                        totals.file_bytes = _file_bytes(block)
                yield b"".join(map(encode_section, blocks))
        reader.end()

    async with aclosing(checked_car()) as car:
        with blaming_the_client():
            stored = await ipfs.import_car(car)
    if stored != totals.blocks:
        raise IPFSError(f"the IPFS daemon stored {stored} of {totals.blocks} blocks")
    ipfs.activity.blocks += totals.blocks
    yield Imported(
        name=totals.name,
        cid=reader.root,
        size_bytes=totals.file_bytes,
        is_root=True,
        car_bytes=totals.data_bytes,
    )


def _file_bytes(root: Block) -> int:
    with suppress(ValueError):
        if codec_and_multihash(root.cid)[0] == DAG_PB:
            return decode_node(root.data).file_bytes
    return 0
