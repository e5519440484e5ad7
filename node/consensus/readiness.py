"""Finds out when the daemon of another peer can apply log entries.

A starting daemon of IPFS Cluster 1.1.6 runs Raft before its consensus component has an RPC client,
and panics if it applies a pin in between. This lasts while it connects to the members that it knows,
some seconds for each one that is down (``NewCluster`` in ``cluster.go``). Its pin tracker gets its
RPC client just before the consensus component, and ``PinTracker.Status`` waits for that client. So a
daemon that answers this call is ready.

A peer of plain go-libp2p-raft has no RPC and is ready at once. Identify tells the two apart: a
daemon of IPFS Cluster serves pubsub before it serves Raft.

A Python peer is always ready, but may serve pubsub and no RPC, too. Only Python peers accept a stream
for read indexes. Identify may not show this: py-libp2p's own host does not announce later protocols.
"""

from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError, RpcError
from node.rpc.methods import PIN_TRACKER_STATUS
from node.rpc.pin_status import READY_CID
from node.rpc.wire import PROTOCOL_ID
from node.swarm.stream_host import SwarmStreams
from raft_over_libp2p.types import ServerID
from raft_over_libp2p.wire.protocols import GO, READ_INDEX

_PUBSUB: Final = "/meshsub/"
_RETRY_S: Final = 0.05
_SETTLE_S: Final = 0.05
"""Wait after the pin tracker of a Go daemon has its RPC client. The consensus component gets its own client
soon after that, usually within microseconds."""


class Readiness:
    """Waits until peers can apply log entries."""

    def __init__(self, host: SwarmStreams) -> None:
        self._host = host
        self._client = RpcClient(host)

    async def until_ready(self, server_id: ServerID) -> None:
        """Return when ``server_id`` can apply entries, or after ``READY_GIVE_UP_S``.

        The Raft transport calls this (``raft_over_libp2p.transport.interface.UntilReady``).
        """
        peer = PeerID.parse(server_id)
        with trio.move_on_after(limits.READY_GIVE_UP_S):
            while not await self._answers(peer):
                if self._has_no_rpc(peer) or await self._host.accepts(peer, READ_INDEX.protocol_id):
                    return
                await trio.sleep(_RETRY_S)
            if READ_INDEX.protocol_id not in self._host.protocols(peer):  # not a Python peer
                await trio.sleep(_SETTLE_S)

    async def _answers(self, peer: PeerID) -> bool:
        try:
            await PIN_TRACKER_STATUS.call(
                self._client, peer, READY_CID, timeout_s=limits.READY_ANSWER_S
            )
        except RemoteError:
            return True  # a peer without a pin tracker is ready
        except RpcError:
            return False
        return True

    def _has_no_rpc(self, peer: PeerID) -> bool:
        served = self._host.protocols(peer)
        is_cluster = PROTOCOL_ID in served or any(name.startswith(_PUBSUB) for name in served)
        return GO.protocol_id in served and not is_cluster
