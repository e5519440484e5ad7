"""Hands blocks to other members, and gets blocks from them (``node.rpc.blocks``).

A member hands out each intact block that its IPFS daemon has, whatever the status of its own copy.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, suppress
from typing import Final

import trio

from keys.peer_id import PeerID
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.car import Block
from node.ipfs.daemon import IPFSDaemon
from node.pinset.holders import is_holder
from node.rpc.blocks import (
    FULL_REPLY_BYTES,
    MAX_READ_BLOCKS,
    READ_BLOCKS,
    BlocksReply,
    BlocksRequest,
)
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing, RpcError
from node.rpc.limits import SERVED_S
from node.rpc.remote_method import Method
from pinstate.pin import Pin

logger = logging.getLogger(__name__)

_SERVED_AT_ONCE: Final = 8
_FULL_REPLY_S: Final = 2.0
"""A reply ends with the block that is read after this time."""
CALL_S: Final = 15.0


def block_methods(ipfs: IPFSDaemon) -> dict[str, Method]:
    """Return ``ReadBlocks`` by its name. A store without an IPFS daemon does not serve it."""
    places = trio.Semaphore(_SERVED_AT_ONCE)

    async def serve(_caller: PeerID, request: BlocksRequest) -> BlocksReply:
        if not ipfs.is_configured:
            return BlocksReply([False] * len(request.cids))
        with trio.move_on_after(SERVED_S):
            async with places:
                return await read_own(ipfs, request)
        raise IPFSUnavailable("the IPFS daemon does not answer in time")

    return {} if ipfs.is_store and not ipfs.has_daemon else READ_BLOCKS.handler(serve)


async def read_own(ipfs: IPFSDaemon, request: BlocksRequest) -> BlocksReply:
    """Answer ``request`` with the blocks of ``ipfs``. Raises ``IPFSUnavailable``."""
    cids = request.cids
    if request.is_streamed and len(cids) > 1:
        # A proxy may refuse pipelined requests. The loop below also finds the reason of an error.
        with suppress(IPFSError), trio.move_on_after(_FULL_REPLY_S):
            if found := await ipfs.get_blocks(cids, max_bytes=2 * FULL_REPLY_BYTES):
                return BlocksReply([*found])
    blocks: list[bytes | bool] = []
    size_bytes, until = 0, trio.current_time() + _FULL_REPLY_S
    for cid in cids:
        try:
            data = await ipfs.read_checked(cid)
        except IPFSUnavailable:
            raise
        except IPFSError:
            blocks.append(True)
        else:
            # A store may have a block that the daemon beside it lacks.
            blocks.append(data if isinstance(data, bytes) else ipfs.is_store)
            size_bytes += len(data)
        if size_bytes >= FULL_REPLY_BYTES or trio.current_time() > until:
            break
    return BlocksReply(blocks)


class BlockSources:
    """The other members."""

    def __init__(
        self, own: PeerID, members: Callable[[], Sequence[PeerID]], rpc: RpcClient
    ) -> None:
        self.own = own
        self.silent: set[PeerID] = set()
        """The members that did not answer the latest call of a ``BlockSearch``. They are asked last."""
        self._members = members
        self._rpc = rpc

    def in_order(self, pin: Pin | None) -> dict[PeerID, bool]:
        """Return the members, and whether each is a holder of ``pin``. The holders come first."""
        holds = {
            member: bool(pin and is_holder(member, pin))
            for member in self._members()
            if member != self.own
        }
        return dict(sorted(holds.items(), key=lambda item: not item[1]))

    async def read(
        self, member: PeerID, cids: Sequence[bytes], *, is_streamed: bool = False
    ) -> list[bytes | bool]:
        """Return ``BlocksReply.blocks``. Raises ``RpcError``."""
        request = BlocksRequest(list(cids[:MAX_READ_BLOCKS]), is_streamed)
        return (await READ_BLOCKS.call(self._rpc, member, request, timeout_s=CALL_S)).blocks


class BlockSearch:
    """Looks for blocks of one pin. A member that fails once is not asked again."""

    def __init__(self, sources: BlockSources | None, ipfs: IPFSDaemon, pin: Pin | None) -> None:
        self.unsure: set[PeerID] = set()
        """The members that did not answer, or could not read a block."""
        self.unable: set[PeerID] = set()
        """The members that hand out no blocks: Go peers, releases before 0.4, and stores."""
        self._sources = sources
        self._ipfs = ipfs
        members, silent = (sources.in_order(pin), sources.silent) if sources else ({}, set())
        silent.intersection_update(members)
        self._members = dict(sorted(members.items(), key=lambda item: item[0] in silent))
        self.holders = {member for member, holds in self._members.items() if holds}

    async def find(self, cids: Sequence[bytes]) -> AsyncGenerator[list[Block]]:
        """Yield those of ``cids`` that a member has, a few at a time. Their hashes are checked."""
        wanted = dict.fromkeys(cids)
        for member in list(self._members):
            async with aclosing(self._ask(member, list(wanted))) as replies:
                async for blocks in replies:
                    for block in blocks:
                        del wanted[block.cid]
                    yield blocks

    async def _ask(self, member: PeerID, cids: list[bytes]) -> AsyncGenerator[list[Block]]:
        while cids and self._sources:
            try:
                answers = await self._sources.read(member, cids)
            except trio.Cancelled:
                self._sources.silent.add(member)
                raise
            except RpcError as error:
                self._sources.silent.add(member)
                logger.debug("%s hands out no blocks: %s", member, error)
                (self.unable if isinstance(error, MethodMissing) else self.unsure).add(member)
                del self._members[member]
                return
            self._sources.silent.discard(member)
            blocks = []
            for cid, data in zip(cids, answers, strict=False):
                if isinstance(data, bytes) and await self._ipfs.is_intact(cid, data):
                    blocks.append(Block(cid, data))
                elif data is not False:
                    self.unsure.add(member)
            cids = cids[len(answers) :]
            yield blocks
