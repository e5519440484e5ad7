"""The messages of ``IPFSConnector.ReadBlocks``, by which a Python member hands out blocks that it has.

Each message is msgpack inside one byte string of the RPC. Readers ignore unknown fields.
"""

from dataclasses import replace
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from node.rpc.codecs import message
from node.rpc.remote_method import RemoteMethod
from node.rpc.wire import encode_joined

MAX_READ_BLOCKS: Final = 256
"""In one request."""
FULL_REPLY_BYTES: Final = 1024 * 1024
"""A reply ends with the block that makes it this large."""
MAX_BLOCKS_REPLY_BYTES: Final = 6 * 1024 * 1024


class BlocksRequest(Struct, frozen=True, omit_defaults=True):
    """The blocks to read. The member uses no network for them."""

    cids: Annotated[list[bytes], Meta(min_length=1, max_length=MAX_READ_BLOCKS)]
    is_streamed: bool = False
    """Whether the caller reads a whole file. The member then reads the blocks together, and may leave the
    check of their hashes to the caller."""
    skips_leaves: bool = False
    """Whether the caller wants only links. The member may then send empty data for a block without links."""


class BlocksReply(Struct, frozen=True):
    """The answers for the first CIDs of the request. The caller asks again for the others."""

    blocks: Annotated[list[bytes | bool], Meta(min_length=1, max_length=MAX_READ_BLOCKS)]
    """The data, whose hash the caller must check. False if the block is missing or altered. True if the
    member may have it, but cannot read it."""


_REPLY_HEAD: Final = b"\x81\xa6blocks\xdc"
"""A map whose only value is an array. Two bytes with the array's length follow."""
_BIN_32: Final = b"\xc6"
_REQUEST: Final = message("request for blocks", BlocksRequest, cids=lambda request: request.cids)


def _encode_reply(message: BlocksReply) -> bytes:
    # msgspec would copy the blocks again whenever its buffer grows.
    pieces = [_REPLY_HEAD, len(message.blocks).to_bytes(2)]
    for block in message.blocks:
        if isinstance(block, bool):
            pieces.append(msgspec.msgpack.encode(block))
        else:
            pieces += [_BIN_32, len(block).to_bytes(4), block]
    return encode_joined(pieces)


READ_BLOCKS: Final = RemoteMethod(
    "IPFSConnector",
    "ReadBlocks",
    _REQUEST,
    replace(message("reply with blocks", BlocksReply), encode=_encode_reply),
    max_reply_bytes=MAX_BLOCKS_REPLY_BYTES,
)
