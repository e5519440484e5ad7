"""Lets a Go member dial a peer itself before this peer relays between the two.

Go takes a circuit for an ordinary connection, and dials no peer to which it is connected. Suppose that a
public member dials a Go member behind NAT through a relay. The pair would then depend on that relay for good,
although the Go member can dial the public one. So the relay first calls ``Cluster.Peers`` on the Go member,
which makes it dial every member.

Go also dials a private address and a relay at the same time, and keeps the faster connection. So the relay
delays the circuit that a Go member asks for, as Go itself does for public addresses.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import trio

from keys.peer_id import PeerID
from node.rpc.client import CallNotSent, CallOutcomeUnknown, RemoteError, RpcClient
from node.rpc.methods import CLUSTER_PEERS
from node.rpc.peer_description import decode_description
from node.swarm.stream_host import SwarmStreams
from raft_over_libp2p.errors import RemoteProtocolError
from raft_over_libp2p.host.circuit_wire import STOP_PROTOCOL
from raft_over_libp2p.wire import greeting

_DIAL_S: Final = 2.0
"""The time that the Go member gets for its dial. Two members behind NAT wait this long for their circuit."""
HEAD_START_S: Final = 0.5
"""How long the relay delays a Go member's circuit, so that the member's direct dial can finish first.
The value is go-libp2p's ``RelayDelay``."""
_PAUSE_S: Final = 0.5
"""The pause before the call is repeated. A Go member that has just joined does not know the members yet."""


async def connects_itself(
    streams: SwarmStreams, client: RpcClient, caller: str, target: str
) -> bool:
    """If ``target`` is a Go member, make it dial ``caller``. Return whether it has reached ``caller``."""
    member = PeerID.parse(target)
    if _is_go(streams, PeerID.parse(caller)):
        await trio.sleep(HEAD_START_S)
    if not _is_go(streams, member):
        return False
    with trio.move_on_after(_DIAL_S):
        while True:
            with suppress(CallNotSent, CallOutcomeUnknown, RemoteError, RemoteProtocolError):
                async with client.stream(member, CLUSTER_PEERS, timeout_s=_DIAL_S) as replies:
                    async for reply in replies:
                        if (described := decode_description(reply)).id == caller:
                            return not described.error
            await trio.sleep(_PAUSE_S)
    return False


def _is_go(streams: SwarmStreams, member: PeerID) -> bool:
    protocols = streams.protocols(member)
    return STOP_PROTOCOL in protocols and greeting.PROTOCOL_ID not in protocols
