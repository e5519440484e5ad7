"""Lets a Go member dial a peer itself before this peer relays between the two.

Go takes a circuit for an ordinary connection, and dials no peer to which it is connected. Suppose that a
public member dials a Go member behind NAT through a relay. The pair would then depend on that relay for good,
although the Go member can dial the public one. So the relay first calls ``Cluster.Peers`` on the Go member,
which makes it dial every member.

Go also dials a private address and a relay at the same time, and keeps the faster connection. So the relay
delays the circuit that a Go member asks for, as Go itself does for public addresses.

A Go caller gives up its whole dial after ``dial_peer_timeout``, which is 3 s by default. It may wait 0.5 s
before it asks the relay, and its handshakes need most of the rest on slow links. So a circuit to a Go member
opens at once if both ends are behind NAT, and otherwise after at most half of the timeout. The dial of the Go
member goes on after that. If a direct connection arrives later than the circuit, Go prefers it for
new streams.
"""

from contextlib import suppress
from typing import Final

import trio

from keys.peer_id import PeerID
from node.rpc.client import RpcClient
from node.rpc.errors import RpcError
from node.rpc.methods import CLUSTER_PEERS
from node.swarm.stream_host import SwarmStreams
from raft_over_libp2p.host.circuit_wire import STOP_PROTOCOL
from raft_over_libp2p.host.host import PeerSwarm
from raft_over_libp2p.wire import greeting

HEAD_START_S: Final = 0.5
"""How long the relay delays a Go member's circuit, so that the member's direct dial can finish first.
The value is go-libp2p's ``RelayDelay``."""
_MAX_WAIT_S: Final = 2.0
"""Go ends the dial of one private address after 5 s, whatever its ``dial_peer_timeout`` is."""
_PAUSE_S: Final = 0.5
"""The pause before the call is repeated. A Go member that has just joined does not know the members yet."""


async def let_go_dial_first(
    swarm: PeerSwarm, streams: SwarmStreams, client: RpcClient, dial_timeout_s: float
) -> None:
    """Delay the circuits that ``swarm`` relays from and to Go members, until cancelled."""

    async def connects_itself(caller: str, target: str) -> bool:
        """If ``target`` is a Go member, make it dial ``caller``. Return whether it has reached ``caller``."""
        member, asker = PeerID.parse(target), PeerID.parse(caller)
        started, has_reached, has_ended = trio.current_time(), False, trio.Event()

        async def call() -> None:
            nonlocal has_reached
            has_reached = await _reaches(client, member, caller, dial_timeout_s)
            has_ended.set()

        if _is_go(streams, member):
            calls.start_soon(call)  # A cancelled call would cancel the dial of the Go member.
            if swarm.is_behind_nat(asker) and swarm.is_behind_nat(member):
                return False
            with trio.move_on_after(min(dial_timeout_s / 2, _MAX_WAIT_S)):
                await has_ended.wait()
        if _is_go(streams, asker) and not has_reached:
            await trio.sleep_until(started + HEAD_START_S)
        return has_reached

    async with trio.open_nursery() as calls:
        swarm.relay.connects_itself = connects_itself
        try:
            await trio.sleep_forever()
        finally:
            swarm.relay.connects_itself = None


async def _reaches(client: RpcClient, member: PeerID, caller: str, timeout_s: float) -> bool:
    """Make the Go ``member`` dial all members. Return whether it has reached ``caller``."""
    with trio.move_on_after(timeout_s):
        while True:
            with suppress(RpcError):
                async with CLUSTER_PEERS.stream(client, member, None, timeout_s=timeout_s) as peers:
                    async for described in peers:
                        if described.id == caller:
                            return not described.error
            await trio.sleep(_PAUSE_S)
    return False


def _is_go(streams: SwarmStreams, member: PeerID) -> bool:
    protocols = streams.protocols(member)
    return STOP_PROTOCOL in protocols and greeting.PROTOCOL_ID not in protocols
