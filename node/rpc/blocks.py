"""The messages of ``IPFSConnector.ReadBlocks``, by which a Python member hands out blocks that it has.

Each message is msgpack inside one byte string of the RPC. Readers ignore unknown fields.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from node.rpc.wire import ServiceID, decode_bytes, encode_bytes, encode_joined, view_bytes
from pinstate.cid import check_cid_bytes
from raft_over_libp2p.errors import MalformedMessage

READ_BLOCKS: Final = ServiceID("IPFSConnector", "ReadBlocks")
MAX_READ_BLOCKS: Final = 256
"""In one request."""
FULL_REPLY_BYTES: Final = 1024 * 1024
"""A reply ends with the block that makes it this large."""
MAX_BLOCKS_REPLY_BYTES: Final = 6 * 1024 * 1024


class BlocksRequest(Struct, frozen=True):
    """The blocks to read. The member uses no network for them."""

    cids: Annotated[list[bytes], Meta(min_length=1, max_length=MAX_READ_BLOCKS)]
    is_streamed: bool = False
    """Whether the caller reads a whole file. The member then reads the blocks together, and may leave the
    check of their hashes to the caller."""


class BlocksReply(Struct, frozen=True):
    """The answers for the first CIDs of the request. The caller asks again for the others."""

    blocks: Annotated[list[bytes | bool], Meta(min_length=1, max_length=MAX_READ_BLOCKS)]
    """The data, whose hash the caller must check. False if the block is missing or altered. True if the
    member may have it, but cannot read it."""


_REPLY_HEAD: Final = b"\x81\xa6blocks\xdc"
"""A map whose only value is an array. Two bytes with the array's length follow."""
_BIN_32: Final = b"\xc6"
_REQUESTS: Final = msgspec.msgpack.Decoder(BlocksRequest)
_REPLIES: Final = msgspec.msgpack.Decoder(BlocksReply)


def encode_blocks(message: BlocksRequest | BlocksReply) -> bytes:
    """Return ``message`` as an argument or a reply."""
    if isinstance(message, BlocksRequest):
        return encode_bytes(msgspec.msgpack.encode(message))
    # msgspec would copy the blocks again whenever its buffer grows.
    pieces = [_REPLY_HEAD, len(message.blocks).to_bytes(2)]
    for block in message.blocks:
        if isinstance(block, bool):
            pieces.append(msgspec.msgpack.encode(block))
        else:
            pieces += [_BIN_32, len(block).to_bytes(4), block]
    return encode_joined(pieces)


def decode_blocks_request(data: bytes) -> BlocksRequest:
    """Return the request in an argument, or raise ``MalformedMessage``."""
    try:
        request = _REQUESTS.decode(decode_bytes(data))
        for cid in request.cids:
            check_cid_bytes(cid)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise MalformedMessage(f"malformed request for blocks: {error}") from error
    return request


def decode_blocks_reply(data: bytes) -> BlocksReply:
    """Return the blocks in a reply, or raise ``MalformedMessage``."""
    try:
        return _REPLIES.decode(view_bytes(data))
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise MalformedMessage(f"malformed reply with blocks: {error}") from error
