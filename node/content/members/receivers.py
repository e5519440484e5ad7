"""Asks a member that is to get a copy which blocks it lacks, and how much room it can make.

Go members, members of 0.5 or older, and stores answer neither question. No question changes anything.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Final

from msgspec import Meta, Struct

from keys.peer_id import PeerID
from node import limits
from node.blocks.lacking import LackingBlocks
from node.blocks.serving import ReadGuard
from node.blocks.sources import BlockSearch, BlockSources
from node.consensus import Consensus
from node.content.members.go_services import in_time
from node.errors import IPFSError
from node.ipfs.block_list import BlockList
from node.ipfs.daemon import IPFSDaemon
from node.rpc.asking import call_each
from node.rpc.client import RpcClient
from node.rpc.codecs import EMPTY, message
from node.rpc.limits import SERVED_S
from node.rpc.remote_method import Method, RemoteMethod
from node.space.ipfs_space import IPFSSpace
from node.work.batches import batched

_ASKED_BLOCKS: Final = 64
"""In one call. The IPFS daemon reads each of them that it has."""
_NOWHERE: Final = b"\x01\x55\x12\x20" + bytes(32)
"""A raw block whose SHA-256 digest is all zeros. No daemon has it."""


class BlockCids(Struct, frozen=True):
    """The blocks in question, or the absent ones among them."""

    cids: Annotated[list[bytes], Meta(max_length=_ASKED_BLOCKS)]


class PossibleRoom(Struct, frozen=True):
    """The most free space that a managed Kubo can have after its next collection. It is 0 for any other."""

    size_bytes: Annotated[int, Meta(ge=0, le=2**53)] = 0


_CIDS: Final = message("list of blocks", BlockCids, cids=lambda blocks: blocks.cids)
ABSENT_BLOCKS: Final = RemoteMethod(
    "IPFSConnector", "AbsentBlocks", _CIDS, _CIDS, caches_missing=True
)
POSSIBLE_ROOM: Final = RemoteMethod(
    "IPFSConnector",
    "PossibleRoom",
    EMPTY,
    message("possible room", PossibleRoom),
    caches_missing=True,
)


async def absent_at(client: RpcClient, peer: PeerID, cids: Sequence[bytes]) -> set[bytes]:
    """Return those of a few hundred ``cids`` whose blocks another member lacks. Raises ``CALL_FAILED``."""
    ask = partial(ABSENT_BLOCKS.call, client, peer, timeout_s=SERVED_S)
    answers = await call_each(ask, [BlockCids(list(page)) for page in batched(cids, _ASKED_BLOCKS)])
    return {cid for answer in answers for cid in answer.cids}


@dataclass(eq=False, repr=False)
class Receivers:
    """The members, of which this peer is one. Questions raise ``CALL_FAILED``."""

    _consensus: Consensus
    _client: RpcClient
    _ipfs: IPFSDaemon
    _space: IPFSSpace
    _guard: ReadGuard | None
    _scratch: Path | None

    def methods(self) -> dict[str, Method]:
        """Return the RPC methods that other members call."""
        absent = ABSENT_BLOCKS.handler(in_time(self._own_absent))
        return absent | POSSIBLE_ROOM.handler(in_time(lambda _: self._own_room()))

    def connected(self) -> list[PeerID]:
        """Return this peer, and the members to which it has a connection."""
        links, own = self._consensus.status().links, self._consensus.peer_id
        connected = {peer for peer, link in links.items() if link.is_connected}
        return [peer for peer in self._consensus.peers() if peer == own or str(peer) in connected]

    def lacking_blocks(self, peer: PeerID | None) -> LackingBlocks:
        """Return a new count of the blocks that ``peer`` lacks. This peer follows the links for it.

        Without ``peer``, every block counts.
        """
        sources = BlockSources(self._consensus.peer_id, self.connected, self._client)
        search = BlockSearch(sources, self._ipfs, None, asks_own=self._may_read())
        absent_among = partial(self._absent_among, peer)
        return LackingBlocks(self._ipfs, search, BlockList(self._scratch), absent_among)

    async def possible_bytes(self, peer: PeerID) -> int:
        """Return the :class:`PossibleRoom` of ``peer``."""
        if peer == self._consensus.peer_id:
            return (await self._own_room()).size_bytes
        room = await POSSIBLE_ROOM.call(self._client, peer, None, timeout_s=limits.CONFIRM_S)
        return room.size_bytes

    async def _absent_among(self, peer: PeerID | None, cids: Sequence[bytes]) -> set[bytes]:
        if peer is None:
            return set(cids)
        if peer != self._consensus.peer_id:
            return await absent_at(self._client, peer, cids)
        absent = set[bytes]()
        for page in batched(cids, _ASKED_BLOCKS):
            absent.update((await self._own_absent(BlockCids(list(page)))).cids)
        return absent

    def _may_read(self) -> bool:
        is_endangered = self._guard and self._guard.suspects_fatal_block
        return self._ipfs.has_daemon and not (self._ipfs.is_store or is_endangered)

    async def _own_absent(self, asked: BlockCids) -> BlockCids:
        if not self._may_read():
            raise IPFSError("this member cannot tell which blocks it lacks")
        # ``absent_among`` returns nothing if the daemon refuses the command. That must not look like room.
        absent = await self._ipfs.absent_among([*asked.cids, _NOWHERE])
        if _NOWHERE not in absent:
            raise IPFSError("the IPFS daemon does not tell which blocks it lacks")
        return BlockCids([cid for cid in asked.cids if cid in absent])

    async def _own_room(self) -> PossibleRoom:
        account = self._space.account
        if not account.is_enforced:
            return PossibleRoom()
        # In this order, a collection that ends meanwhile counts twice instead of not at all.
        garbage_bytes = account.requests.offered_bytes
        await self._space.repo_stat()
        return PossibleRoom(int(max(0, min(account.free_bytes + garbage_bytes, 2**53))))
