"""Serves ``IPFSConnector.ReadBlocks``: hands out blocks to another member.

A member hands out each intact block that its IPFS daemon has, whatever the status of its own copy.
"""

from contextlib import suppress
from typing import Final, Protocol

import trio

from keys.peer_id import PeerID
from node.blocks.private_content import PrivateContent
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Flaw
from node.ipfs.links import is_plain_leaf
from node.rpc.blocks import FULL_REPLY_BYTES, READ_BLOCKS, BlocksReply, BlocksRequest
from node.rpc.limits import SERVED_S
from node.rpc.remote_method import Method

_SERVED_AT_ONCE: Final = 8
_FULL_REPLY_S: Final = 2.0
"""A reply ends with the block that is read after this time."""


class ReadGuard(Protocol):
    """Keeps the requests of other members from killing the IPFS daemon again and again."""

    @property
    def suspects_fatal_block(self) -> bool:
        """Whether blocks must be read one by one, with :meth:`read_checked`."""

    async def read_checked(self, cid: bytes) -> bytes | Flaw:
        """Do as ``IPFSDaemon.read_checked``, but raise ``IPFSError`` for a block that kills the daemon."""


def block_methods(
    ipfs: IPFSDaemon, private: PrivateContent, guard: ReadGuard | None = None
) -> dict[str, Method]:
    """Return ``ReadBlocks`` by its name. A store without an IPFS daemon does not serve it."""
    places = trio.Semaphore(_SERVED_AT_ONCE)

    async def serve(caller: PeerID, request: BlocksRequest) -> BlocksReply:
        if not ipfs.is_configured:
            return BlocksReply([False] * len(request.cids))
        with trio.move_on_after(SERVED_S):
            await private.check(caller)
            async with places:
                return await read_own(ipfs, request, guard)
        raise IPFSUnavailable("the IPFS daemon does not answer in time")

    return {} if ipfs.is_store and not ipfs.has_daemon else READ_BLOCKS.handler(serve)


async def read_own(
    ipfs: IPFSDaemon, request: BlocksRequest, guard: ReadGuard | None = None
) -> BlocksReply:
    """Answer ``request`` with the blocks of ``ipfs``. Raises ``IPFSUnavailable``."""
    cids = request.cids
    reader = guard if guard and guard.suspects_fatal_block else ipfs
    if reader is ipfs and request.is_streamed and len(cids) > 1:
        # A proxy may refuse pipelined requests. The loop below also finds the reason of an error.
        with suppress(IPFSError), trio.move_on_after(_FULL_REPLY_S):
            if found := await ipfs.get_blocks(cids, max_bytes=2 * FULL_REPLY_BYTES):
                return BlocksReply([*found])
    blocks: list[bytes | bool] = []
    size_bytes, until = 0, trio.current_time() + _FULL_REPLY_S
    absent: set[bytes] = set()
    for cid in cids:
        if reader is ipfs and blocks == [False]:  # The other blocks are probably missing, too.
            with suppress(IPFSError), trio.move_on_at(until):
                absent = await ipfs.absent_among(cids[len(blocks) :])
        try:
            data = Flaw.MISSING if cid in absent else await reader.read_checked(cid)
        except IPFSUnavailable:
            raise
        except IPFSError:
            blocks.append(True)
        else:
            # A store may have a block that the daemon beside it lacks.
            may_have = ipfs.is_store or data is Flaw.UNREADABLE
            blocks.append(data if isinstance(data, bytes) else may_have)
            if request.skips_leaves and isinstance(data, bytes) and is_plain_leaf(cid, data):
                blocks[-1] = b""
            size_bytes += len(data)
        if size_bytes >= FULL_REPLY_BYTES or trio.current_time() > until:
            break
    return BlocksReply(blocks)
