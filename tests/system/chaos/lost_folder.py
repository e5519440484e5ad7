"""An operator who returns a peer without a Raft folder to its cluster, as the peer's messages say."""

import itertools
import re
from collections.abc import Sequence
from typing import Final, Protocol

import trio

from keys.peer_id import PeerID
from node.daemon.bootstrap import bootstrap_variables
from tests.system.chaos.peers import Peer, PythonPeer, Standing

_PAUSE_S: Final = 0.25
_REFUSED_START: Final = 2
"""The exit code of a founder that knows of its loss."""


class Cluster(Protocol):
    """The operations on a cluster that :func:`bring_back` needs."""

    async def leader(self) -> tuple[Peer, Standing] | None: ...

    async def ask_to_add(self, peer: Peer, asked: Peer) -> bool: ...

    async def ask_to_remove(self, peer: Peer, asked: Peer) -> bool: ...


def waits_for_operator(peer: PythonPeer) -> bool:
    """Return whether the wiped ``peer`` refused its usual start, and named the way back."""
    return (
        peer.is_wiped
        and not peer.environment
        and peer.exit_code == _REFUSED_START
        and _asks_for_removal(peer)
    )


async def bring_back(peer: PythonPeer, members: Sequence[PythonPeer], cluster: Cluster) -> str:
    """Run the commands that ``peer`` names on ``members``, until it is a voter and in sync.

    Other faults go on meanwhile, so each step depends only on what the peers report. Returns the
    commands that succeeded, with the language of the leader.
    """
    steps: list[str] = []
    for asked in itertools.cycle(members):
        await trio.sleep(_PAUSE_S)
        if (found := await cluster.leader()) is None:
            continue
        under = f"under {found[0].member.language}"
        status = await peer.ask("GET", "/raft/status")
        if peer.peer_id in found[1].voters:
            has_lost = status["has_lost_state"] if status else waits_for_operator(peer)
            if has_lost and _asks_for_removal(peer):
                if await cluster.ask_to_remove(peer, asked):
                    steps.append(f"peers rm {under}")
            elif await peer.ask("GET", "/health/ready"):
                steps.append(f"ready {under}")
                break
        elif waits_for_operator(peer):
            await _start_as_advised(peer, members)
        elif status is None or _joins_by_itself(peer, status["last_index"]):
            continue
        elif await cluster.ask_to_add(peer, asked):
            steps.append(f"peers add {under}")
    peer.is_wiped, peer.environment = False, {}
    return ", ".join(steps)


def _asks_for_removal(peer: PythonPeer) -> bool:
    return f"raft-node peers rm {peer.peer_id}" in peer.said()


def _joins_by_itself(peer: PythonPeer, last_index: int) -> bool:
    """A peer that has got entries has joined, and does not ask again if it is removed."""
    return peer.joins and not last_index


async def _start_as_advised(peer: PythonPeer, members: Sequence[PythonPeer]) -> None:
    async with peer.process_lock:
        if waits_for_operator(peer):
            peer.environment = dict(re.findall(r"(CLUSTER_RAFT\w+)=(\w*)", peer.said()))
            if "--bootstrap ADDRESS" in peer.said():
                addresses = [each.member.multiaddr for each in members]
                peer.environment = bootstrap_variables(addresses, PeerID.parse(peer.peer_id))
                peer.joins = True
            await peer.start()
