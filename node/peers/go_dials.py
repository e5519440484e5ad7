"""Lets a Go member dial a peer itself before this peer relays between the two.

Go takes a circuit for an ordinary connection, and dials no peer to which it is connected. Suppose that a
public member dials a Go member behind NAT through a relay. The pair would then depend on that relay for good,
although the Go member can dial the public one. So the relay first calls ``Cluster.Peers`` on the Go member,
which makes it dial every member.

Go also dials a private address and a relay at the same time, and keeps the faster connection. So the relay
delays the circuit that a Go member asks for, as Go itself does for public addresses.

A Go caller gives up its whole dial after ``dial_peer_timeout``, which is 3 s by default. It may wait 0.5 s
before it asks the relay, and its handshakes need most of the rest on slow links. So the relay delays a Go
caller for only ``HEAD_START_S``, while the call goes on. If a direct connection arrives later than the
circuit, Go prefers it for new streams.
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
from raft_over_libp2p.host.relay import Relay
from raft_over_libp2p.wire import greeting

_PYTHON_CALLER_S: Final = 2.0
"""The longest delay of a Python member's circuit to a Go member. Unlike Go, a Python member goes on
opening a circuit after its dial has timed out."""
HEAD_START_S: Final = 0.5
"""How long the relay delays a Go member's circuit, so that the member's direct dial can finish first.
The value is go-libp2p's ``RelayDelay``."""
_PAUSE_S: Final = 0.5
"""The pause before the call is repeated. A Go member that has just joined does not know the members yet."""


async def let_go_dial_first(
    relay: Relay, streams: SwarmStreams, client: RpcClient, dial_timeout_s: float
) -> None:
    """Delay the circuits of ``relay`` from and to Go members, until cancelled."""

    async def connects_itself(caller: str, target: str) -> bool:
        """If ``target`` is a Go member, make it dial ``caller``. Return whether it has reached ``caller``."""
        member, is_go_caller = PeerID.parse(target), _is_go(streams, PeerID.parse(caller))
        has_reached, is_decided = False, trio.Event()

        async def call() -> None:
            nonlocal has_reached
            if _is_go(streams, member):
                has_reached = await _reaches(client, member, caller, dial_timeout_s)
            if has_reached or not is_go_caller:
                is_decided.set()

        calls.start_soon(call)  # A cancelled call would cancel the dial of the Go member.
        with trio.move_on_after(HEAD_START_S if is_go_caller else _PYTHON_CALLER_S):
            await is_decided.wait()
        return has_reached

    async with trio.open_nursery() as calls:
        relay.connects_itself = connects_itself
        try:
            await trio.sleep_forever()
        finally:
            relay.connects_itself = None


async def _reaches(client: RpcClient, member: PeerID, caller: str, timeout_s: float) -> bool:
    """Make the Go ``member`` dial all members. Return whether it has reached ``caller``."""
    with trio.move_on_after(timeout_s):
        while True:
            with suppress(CallNotSent, CallOutcomeUnknown, RemoteError, RemoteProtocolError):
                async with client.stream(member, CLUSTER_PEERS, timeout_s=timeout_s) as replies:
                    async for reply in replies:
                        if (described := decode_description(reply)).id == caller:
                            return not described.error
            await trio.sleep(_PAUSE_S)
    return False


def _is_go(streams: SwarmStreams, member: PeerID) -> bool:
    protocols = streams.protocols(member)
    return STOP_PROTOCOL in protocols and greeting.PROTOCOL_ID not in protocols
