"""Keeps this peer's IPFS daemon connected to those of the other members, where it finds their content."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import trio

from node import limits
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.peers.directory import Directory

logger = logging.getLogger(__name__)


async def keep_connected(consensus: Consensus, directory: Directory, ipfs: IPFSDaemon) -> None:
    """Connect the daemons with growing pauses, until cancelled.

    A new daemon or a new address ends the pause, and the pauses are short again.
    """
    known: dict[str, frozenset[str]] = {}
    pause_s, due_at = limits.FIRST_SWARM_CONNECT_PAUSE_S, 0.0
    while True:
        await trio.sleep(limits.FIRST_SWARM_CONNECT_PAUSE_S)
        others = (directory.latest(p).ipfs for p in consensus.peers() if p != consensus.peer_id)
        daemons = {each.id: each.addresses for each in others if each.addresses}
        if any(not known.get(name, frozenset()).issuperset(each) for name, each in daemons.items()):
            pause_s, due_at = limits.FIRST_SWARM_CONNECT_PAUSE_S, 0.0
        known = {name: frozenset(addresses) for name, addresses in daemons.items()}
        if daemons and trio.current_time() >= due_at:
            await _connect_all(ipfs, daemons)
            pause_s = min(2 * pause_s, limits.SWARM_CONNECT_INTERVAL_S)
            due_at = trio.current_time() + pause_s


async def _connect_all(ipfs: IPFSDaemon, daemons: Mapping[str, Sequence[str]]) -> None:
    try:
        connected = {str(peer) for peer in await ipfs.swarm_peers()}
    except IPFSError as error:
        logger.debug("the IPFS daemons of the members are not connected: %s", error)
        return
    async with trio.open_nursery() as nursery:
        for name, addresses in daemons.items():
            if name not in connected:
                nursery.start_soon(_connect, ipfs, addresses)


async def _connect(ipfs: IPFSDaemon, addresses: Sequence[str]) -> None:
    try:
        with trio.move_on_after(limits.SWARM_CONNECT_S):
            await ipfs.connect(addresses)
    except IPFSError as error:
        logger.debug("not connected to the IPFS daemon at %s: %s", addresses, error)
