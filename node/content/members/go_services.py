"""Serves the methods that Go and Python members call about content and about each other."""

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final

import trio

from keys.peer_id import PeerID
from node.blocks.block_stream import store_blocks
from node.errors import IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.repo_info import REPO_SIZE
from node.peers.directory import Directory
from node.rpc.codecs import CID, NO_ARGUMENT, NUMBER, Codec
from node.rpc.limits import SERVED_S
from node.rpc.methods import (
    BLOCK_STREAM,
    CLUSTER_ID_STREAM,
    CLUSTER_PEERS,
    PIN_TRACKER_RECOVER,
    PIN_TRACKER_STATUS,
    PIN_TRACKER_STATUS_ALL,
    RECOVER_ALL_LOCAL,
    RECOVER_LOCAL,
    SWARM_PEERS,
)
from node.rpc.peer_description import PeerDescription
from node.rpc.pin_status import decode_pin_info, encode_pin_info
from node.rpc.remote_method import Method
from node.rpc.streaming import StreamingMethod
from node.space.ipfs_space import IPFSSpace
from node.tracker.interface import PinInfo, PinTracker, TrackerStatus

_INFO: Final = Codec("status of a CID", encode_pin_info, decode_pin_info)
STATUS: Final = PIN_TRACKER_STATUS.with_codecs(CID, _INFO)
STATUS_ALL: Final = PIN_TRACKER_STATUS_ALL.with_codecs(NUMBER, _INFO)
RECOVER: Final = PIN_TRACKER_RECOVER.with_codecs(CID, _INFO)
RECOVER_ALL: Final = RECOVER_ALL_LOCAL.with_codecs(NO_ARGUMENT, _INFO)


class ContentServices:
    """The methods of IPFS Cluster's ``PinTracker`` and ``IPFSConnector``, and related ones of ``Cluster``."""

    def __init__(
        self, tracker: PinTracker, ipfs: IPFSDaemon, directory: Directory, space: IPFSSpace
    ) -> None:
        self._tracker = tracker
        self._ipfs = ipfs
        self._directory = directory
        self._space = space

    def methods(self) -> dict[str, Method]:
        """Return the methods with one argument and one reply."""
        return (
            STATUS.handler(in_time(self._status))
            | RECOVER.handler(in_time(self._recover))
            | RECOVER_LOCAL.with_codecs(CID, _INFO).handler(in_time(self._recover))
            | SWARM_PEERS.handler(in_time(lambda _: self._ipfs.swarm_peers()))
            | REPO_SIZE.handler(in_time(lambda _: self._space.repo_stat()))
        )

    def streams(self) -> dict[str, StreamingMethod]:
        """Return the streaming methods."""
        return (
            CLUSTER_ID_STREAM.stream_handler(self._id_stream)
            | CLUSTER_PEERS.stream_handler(self._peers)
            | STATUS_ALL.stream_handler(self._status_all)
            | RECOVER_ALL.stream_handler(lambda _: self._tracker.recover_all())
            | BLOCK_STREAM.stream_handler(self._store_blocks)
        )

    async def _store_blocks(self, sender: PeerID, blocks: AsyncIterator[bytes]) -> None:
        may_be_go = not self._directory.keeps_uploads(sender)
        await store_blocks(
            self._ipfs, self._space.account, blocks, go_sender=sender if may_be_go else None
        )

    async def _status(self, cid: bytes) -> PinInfo:
        return await self._tracker.status(cid)

    async def _recover(self, cid: bytes) -> PinInfo:
        return await self._tracker.recover(cid)

    async def _id_stream(self, _: None) -> AsyncIterator[PeerDescription]:
        yield await self._directory.describe_self()

    async def _peers(self, _: None) -> AsyncIterator[PeerDescription]:
        for peer in await self._directory.describe_peers():
            yield peer

    def _status_all(self, wanted: int) -> AsyncIterator[PinInfo]:
        return self._tracker.status_all(TrackerStatus(wanted) or None)


def in_time[A, R](serve: Callable[[A], Awaitable[R]]) -> Callable[[PeerID, A], Awaitable[R]]:
    """Return a method that fails after ``SERVED_S``, so that a stuck IPFS daemon blocks no other calls."""

    async def method(_caller: PeerID, argument: A) -> R:
        with trio.move_on_after(SERVED_S):
            return await serve(argument)
        raise IPFSUnavailable(f"the IPFS daemon did not answer within {SERVED_S:g} s")

    return method
