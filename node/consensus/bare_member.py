"""Answers the calls of other members to a peer that runs only ``Consensus``.

Such a peer stores no content, so it answers as a daemon without an IPFS daemon does. Every pin has the
status ``remote`` here, and clients that wait for a pin do not wait for this peer. It publishes no
metrics, so no member allocates content to it.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Final

import trio

from keys.peer_id import PeerID
from node.consensus.digests import digests_method
from node.consensus.interface import ServedConsensus, pinset_of
from node.consensus.lineage import catch_up, lineage_of
from node.consensus.loading import until_loaded
from node.consensus.policy import policy_of
from node.consensus.services import VERSION, description_of, member_methods, member_streams
from node.consensus_config import ConsensusConfig
from node.errors import IPFSUnavailable
from node.pinset.stored_state import pages_of
from node.rpc import methods
from node.rpc.client import RpcClient
from node.rpc.peer_description import (
    IPFSDescription,
    PeerDescription,
    ask_description,
    describe_all,
    encode_description,
)
from node.rpc.peer_report import ContentReport, PeerReport, encode_report, why_not_ready
from node.rpc.pin_status import TrackerStatus, encode_status
from node.rpc.server import RpcServer
from node.rpc.unusual import Closing, Opening, decode_question, encode_message
from node.rpc.wire import EMPTY_STRUCT, decode_bytes
from node.swarm.addresses import SwarmAddresses, own_addresses
from node.swarm.plain_host import PlainHost
from pinstate import go_msgpack, pin_protobuf
from pinstate.cid import check_cid_bytes
from pinstate.pin import Pin, PinType

_NO_IPFS: Final = "this peer has no IPFS daemon (it only takes part in the consensus)"
_OF_A_PIN: Final = TrackerStatus.REMOTE | TrackerStatus.SHARDED
"""The statuses that ``_status_of`` returns."""


class BareMember:
    """The RPC methods of a member without content."""

    def __init__(
        self,
        consensus: ServedConsensus,
        host: PlainHost,
        addresses: SwarmAddresses,
        client: RpcClient,
    ) -> None:
        self._consensus = consensus
        self._host = host
        self._addresses = addresses
        self._client = client

    def server(self, config: ConsensusConfig) -> RpcServer:
        """Return a server with all methods, and with the policy of a daemon."""
        consensus = self._consensus
        calls = {
            methods.PEER_REPORT: self._report,
            methods.PIN_TRACKER_STATUS: self._status,
            methods.PIN_TRACKER_SETTLED: self._status,
            methods.PIN_TRACKER_RECOVER: self._status,
            methods.RECOVER_LOCAL: self._status,
            methods.SET_DRAINING: _set_draining,
            methods.ALLOCATES: _allocates,
            methods.SWARM_PEERS: _call_without_ipfs,
            methods.REPO_STAT: _call_without_ipfs,
            methods.REPO_GC_LOCAL: _call_without_ipfs,
        }
        streams = {
            methods.CLUSTER_ID_STREAM: self._id_stream,
            methods.CLUSTER_PEERS: self._peers,
            methods.PIN_TRACKER_STATUS_ALL: self._status_all,
            methods.PIN_TRACKER_UNUSUAL: self._unusual,
            methods.RECOVER_ALL_LOCAL: _recover_nothing,
            methods.BLOCK_STREAM: _refuse_blocks,
        }
        return RpcServer(
            member_methods(consensus, self._host, self._addresses, self._describe, config)
            | digests_method(consensus)
            | {str(name): method for name, method in calls.items()},
            # A program may run on a public host, where anybody could otherwise become a voter.
            policy_of(consensus, may_join=self._host.is_private),
            member_streams(consensus) | {str(name): method for name, method in streams.items()},
        )

    async def _describe(self, peer: PeerID) -> PeerDescription:
        if peer != self._consensus.peer_id:
            return await ask_description(self._client, peer)
        own = description_of(self._consensus, self._addresses, VERSION)
        return replace(
            own,
            addresses=own.addresses
            or tuple(
                f"{address}/p2p/{own.id}" for address in own_addresses((), self._host.announced())
            ),
            ipfs=IPFSDescription(error=_NO_IPFS),
        )

    async def _id_stream(
        self, _caller: PeerID, _arguments: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        yield encode_description(await self._describe(self._consensus.peer_id))

    async def _peers(
        self, _caller: PeerID, _arguments: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        for peer in await describe_all(self._consensus.peers(), self._describe):
            yield encode_description(peer)

    async def _report(self, _caller: PeerID, _argument: bytes) -> bytes:
        core = self._consensus.raft.status().core
        return encode_report(
            PeerReport(
                has_ipfs=False,
                is_disk_full=self._consensus.raft.is_disk_full,
                leader=None,
                content=ContentReport(why_full="", leftovers=None, is_draining=False),
                version=VERSION,
                not_ready=why_not_ready(core),
            )
        )

    async def _status(self, _caller: PeerID, argument: bytes) -> bytes:
        cid = decode_bytes(argument)
        check_cid_bytes(cid)
        await until_loaded(self._consensus, [cid])
        pin = pinset_of(self._consensus).get(cid)
        if pin is None:
            return self._encode(Pin(cid=cid), TrackerStatus.UNPINNED)
        return self._encode(pin, _status_of(pin))

    async def _status_all(
        self, _caller: PeerID, arguments: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        argument = await anext(arguments, go_msgpack.NIL)
        wanted = go_msgpack.read_int(go_msgpack.unpack_first(argument)) or _OF_A_PIN
        if wanted & _OF_A_PIN:
            await until_loaded(self._consensus)
            async for page in pages_of(pinset_of(self._consensus)):
                for cid, value in page:
                    if (status := _status_of(pin := pin_protobuf.decode_pin(value, cid))) & wanted:
                        yield self._encode(pin, status)
                await trio.lowlevel.checkpoint()

    async def _unusual(
        self, _caller: PeerID, arguments: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        question = decode_question(await anext(arguments, go_msgpack.NIL))
        await catch_up(self._consensus, question.index, question.wait_s)
        applied, lineage = self._consensus.raft.applied_index, lineage_of(self._consensus)
        yield encode_message(Opening(applied_index=applied, lineage=lineage, has_ipfs=False))
        yield encode_message(Closing(applied))

    def _encode(self, pin: Pin, status: TrackerStatus) -> bytes:
        # Members read this peer's clock from the status of a CID that is not pinned.
        since = pin.timestamp or time.time_ns()
        fields = b"\xa2st" + go_msgpack.pack_int(status), b"\xa2ts" + go_msgpack.pack_time(since)
        return encode_status(pin.cid, pin, self._consensus.peer_id, fields)


def _status_of(pin: Pin) -> TrackerStatus:
    return TrackerStatus.SHARDED if pin.type == PinType.META else TrackerStatus.REMOTE


async def _set_draining(_caller: PeerID, _argument: bytes) -> bytes:
    return EMPTY_STRUCT  # This peer gets no pins in any case.


async def _allocates(_caller: PeerID, _argument: bytes) -> bytes:
    return go_msgpack.pack_int(0)  # This peer chooses no holders.


async def _call_without_ipfs(_caller: PeerID, _argument: bytes) -> bytes:
    raise IPFSUnavailable(_NO_IPFS)


async def _refuse_blocks(_caller: PeerID, _blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    raise IPFSUnavailable(_NO_IPFS)
    yield  # A streaming method has to be an async generator.


async def _recover_nothing(
    _caller: PeerID, _arguments: AsyncIterator[bytes]
) -> AsyncIterator[bytes]:
    return
    yield  # A streaming method has to be an async generator.
