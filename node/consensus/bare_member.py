"""Answers the calls of other members to a peer that runs only ``Consensus``.

Such a peer stores no content, so it answers as a daemon without an IPFS daemon does. Every pin has the
status ``remote`` here, and clients that wait for a pin do not wait for this peer. It publishes no
metrics, so no member allocates content to it.
"""

import time
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Final, NoReturn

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
from node.rpc.asking import ask_description, call_each
from node.rpc.client import RpcClient
from node.rpc.peer_description import IPFSDescription, PeerDescription
from node.rpc.peer_report import ContentReport, PeerReport, why_not_ready
from node.rpc.pin_status import PinInfo, TrackerStatus, encode_pin_info
from node.rpc.server import RpcServer
from node.rpc.unusual import Answer, Closing, Opening, Question
from node.swarm.addresses import SwarmAddresses
from node.swarm.own_addresses import own_addresses
from node.swarm.plain_host import PlainHost
from pinstate import pin_protobuf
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
        calls = (
            member_methods(consensus, self._host, self._addresses, self._describe, config)
            | digests_method(consensus)
            | methods.PEER_REPORT.handler(self._report)
            | methods.PIN_TRACKER_STATUS.handler(self._status)
            | methods.PIN_TRACKER_SETTLED.handler(self._status)
            | methods.PIN_TRACKER_RECOVER.handler(self._status)
            | methods.RECOVER_LOCAL.handler(self._status)
            | methods.SET_DRAINING.handler(_do_nothing)
            | methods.ALLOCATES.handler(_answer_no)
            | methods.MISSED_DRAIN.handler(_answer_no)
            | methods.FORGET_DRAIN.handler(_do_nothing)
            | methods.SWARM_PEERS.handler(_call_without_ipfs)
            | methods.REPO_STAT.handler(_call_without_ipfs)
            | methods.REPO_GC_LOCAL.handler(_call_without_ipfs)
        )
        streams = (
            member_streams(consensus)
            | methods.CLUSTER_ID_STREAM.stream_handler(self._id_stream)
            | methods.CLUSTER_PEERS.stream_handler(self._peers)
            | methods.PIN_TRACKER_STATUS_ALL.stream_handler(self._status_all)
            | methods.PIN_TRACKER_UNUSUAL.stream_handler(self._unusual)
            | methods.RECOVER_ALL_LOCAL.stream_handler(_recover_nothing)
            | methods.BLOCK_STREAM.stream_handler(_call_without_ipfs)
        )
        # A program may run on a public host, where anybody could otherwise become a voter.
        return RpcServer(calls, policy_of(consensus, may_join=self._host.is_private), streams)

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

    async def _id_stream(self, _: None) -> AsyncIterator[PeerDescription]:
        yield await self._describe(self._consensus.peer_id)

    async def _peers(self, _: None) -> AsyncIterator[PeerDescription]:
        for peer in await call_each(self._describe, self._consensus.peers()):
            yield peer

    async def _report(self, _caller: PeerID, _: None) -> PeerReport:
        core = self._consensus.raft.status().core
        return PeerReport(
            has_ipfs=False,
            is_disk_full=self._consensus.raft.is_disk_full,
            leader=None,
            content=ContentReport(why_full="", leftovers=None, is_draining=False),
            version=VERSION,
            not_ready=why_not_ready(core),
        )

    async def _status(self, _caller: PeerID, cid: bytes) -> bytes:
        await until_loaded(self._consensus, [cid])
        pin = pinset_of(self._consensus).get(cid)
        if pin is None:
            return self._encode(Pin(cid=cid), TrackerStatus.UNPINNED)
        return self._encode(pin, _status_of(pin))

    async def _status_all(self, wanted: int) -> AsyncIterator[bytes]:
        wanted = wanted or _OF_A_PIN
        if wanted & _OF_A_PIN:
            await until_loaded(self._consensus)
            async for page in pages_of(pinset_of(self._consensus)):
                for cid, value in page:
                    if (status := _status_of(pin := pin_protobuf.decode_pin(value, cid))) & wanted:
                        yield self._encode(pin, status)
                await trio.lowlevel.checkpoint()

    async def _unusual(self, question: Question) -> AsyncIterator[Answer]:
        await catch_up(self._consensus, question.index, question.wait_s)
        applied, lineage = self._consensus.raft.applied_index, lineage_of(self._consensus)
        yield Opening(applied_index=applied, lineage=lineage, has_ipfs=False)
        yield Closing(applied)

    def _encode(self, pin: Pin, status: TrackerStatus) -> bytes:
        # Members read this peer's clock from the status of a CID that is not pinned.
        since = pin.timestamp or time.time_ns()
        own = self._consensus.peer_id
        return encode_pin_info(PinInfo(cid=pin.cid, status=status, since=since, peer=own, pin=pin))


def _status_of(pin: Pin) -> TrackerStatus:
    return TrackerStatus.SHARDED if pin.type == PinType.META else TrackerStatus.REMOTE


async def _do_nothing(*_: object) -> None:
    """Answer a call about a drain. This peer gets no pins in any case, and runs no drains."""


async def _answer_no(*_: object) -> int:
    """Answer a question about allocations or drains. This peer chooses no holders, and runs no drains."""
    return 0


async def _call_without_ipfs(*_: object) -> NoReturn:
    raise IPFSUnavailable(_NO_IPFS)


async def _recover_nothing(_: None) -> AsyncIterator[bytes]:
    return
    yield  # A streaming method has to be an async generator.
