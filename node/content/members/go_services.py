"""Serves the methods that Go and Python members call about content and about each other."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial

import trio

from keys.peer_id import PeerID
from node.blocks.receiving import store_blocks
from node.errors import IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.repo_info import encode_repo_stat
from node.peers.directory import Directory
from node.rpc.iteration import closing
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
    REPO_STAT,
    SWARM_PEERS,
)
from node.rpc.peer_description import encode_description
from node.rpc.server import Method
from node.rpc.streaming import StreamingMethod
from node.rpc.wire import decode_bytes
from node.tracker.interface import PinTracker, TrackerStatus
from node.tracker.pin_info import encode_pin_info
from pinstate import go_msgpack
from pinstate.cid import check_cid_bytes


class ContentServices:
    """The methods of IPFS Cluster's ``PinTracker`` and ``IPFSConnector``, and related ones of ``Cluster``."""

    def __init__(self, tracker: PinTracker, ipfs: IPFSDaemon, directory: Directory) -> None:
        self._tracker = tracker
        self._ipfs = ipfs
        self._directory = directory

    def methods(self) -> dict[str, Method]:
        """Return the methods with one argument and one reply."""
        return {
            str(PIN_TRACKER_STATUS): in_time(self._status),
            str(PIN_TRACKER_RECOVER): in_time(self._recover),
            str(RECOVER_LOCAL): in_time(self._recover),
            str(SWARM_PEERS): in_time(self._swarm_peers),
            str(REPO_STAT): in_time(self._repo_stat),
        }

    def streams(self) -> dict[str, StreamingMethod]:
        """Return the streaming methods."""
        return {
            str(CLUSTER_ID_STREAM): self._id_stream,
            str(CLUSTER_PEERS): self._peers,
            str(PIN_TRACKER_STATUS_ALL): self._status_all,
            str(RECOVER_ALL_LOCAL): self._recover_all,
            str(BLOCK_STREAM): partial(store_blocks, self._ipfs),
        }

    async def _status(self, argument: bytes) -> bytes:
        return encode_pin_info(await self._tracker.status(cid_of(argument)))

    async def _recover(self, argument: bytes) -> bytes:
        return encode_pin_info(await self._tracker.recover(cid_of(argument)))

    async def _swarm_peers(self, _argument: bytes) -> bytes:
        peers = await self._ipfs.swarm_peers()
        return go_msgpack.pack_array([go_msgpack.pack_bytes(peer.multihash) for peer in peers])

    async def _repo_stat(self, _argument: bytes) -> bytes:
        return encode_repo_stat(await self._ipfs.repo_stat())

    async def _id_stream(
        self, _caller: PeerID, _arguments: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        yield await self._directory.encoded_self()

    async def _peers(
        self, _caller: PeerID, _arguments: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        for peer in await self._directory.describe_peers():
            yield encode_description(peer)

    async def _status_all(
        self, _caller: PeerID, arguments: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        argument = await anext(arguments, go_msgpack.NIL)
        wanted = TrackerStatus(go_msgpack.read_int(go_msgpack.unpack_first(argument)))
        statuses = self._tracker.status_all(wanted or None)
        async with closing(statuses):
            async for status in statuses:
                yield encode_pin_info(status)

    async def _recover_all(
        self, _caller: PeerID, _arguments: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        statuses = self._tracker.recover_all()
        async with closing(statuses):
            async for status in statuses:
                yield encode_pin_info(status)


def in_time(serve: Callable[[bytes], Awaitable[bytes]]) -> Method:
    """Return a method that fails after ``SERVED_S``, so that a stuck IPFS daemon blocks no other calls."""

    async def method(_caller: PeerID, argument: bytes) -> bytes:
        with trio.move_on_after(SERVED_S):
            return await serve(argument)
        raise IPFSUnavailable(f"the IPFS daemon did not answer within {SERVED_S:g} s")

    return method


def cid_of(argument: bytes) -> bytes:
    """Return the CID in the argument of a call."""
    cid = decode_bytes(argument)
    check_cid_bytes(cid)
    return cid
