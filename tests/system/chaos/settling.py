"""Waits until a cluster has recovered from all faults."""

from collections.abc import Sequence
from typing import Final, Protocol

import trio

from tests.system.chaos.peers import Peer, Standing

HEAL_S: Final = 180.0
"""Peers answer within seconds. A busy machine may need tens of seconds to start five of them."""
_POLL_S: Final = 0.25


class Cluster(Protocol):
    """The operations on a cluster that :func:`settle` needs."""

    async def leader(self) -> tuple[Peer, Standing] | None: ...

    async def add(self, peer: Peer) -> None: ...

    async def transfer_to(self, target: Peer) -> bool: ...


async def settle(peers: Sequence[Peer], cluster: Cluster) -> dict[str, str] | None:
    """Wait until all peers are voters, a Python peer leads, and all states are equal.

    Returns this state, or None after ``HEAL_S``. Peers that are not voters are added as often as needed: a
    removal that a fault requested may take effect late, after its caller has given up.
    """
    with trio.move_on_after(HEAL_S):
        while True:
            found = await cluster.leader()
            if found is not None:
                leader, standing = found
                absent = [peer for peer in peers if peer.peer_id not in standing.voters]
                state = None
                if absent:
                    await cluster.add(absent[0])
                elif leader.member.language == "go":
                    await cluster.transfer_to(next(p for p in peers if p.member.language != "go"))
                else:
                    state = await _common_state(peers)
                if state is not None:
                    return state
            await trio.sleep(_POLL_S)
    return None


async def _common_state(peers: Sequence[Peer]) -> dict[str, str] | None:
    states = [await peer.pins() for peer in peers]
    standings = [await peer.standing() for peer in peers]
    applied = {None if standing is None else standing.applied_index for standing in standings}
    if None in states or len(applied) != 1 or any(state != states[0] for state in states):
        return None
    return states[0]
