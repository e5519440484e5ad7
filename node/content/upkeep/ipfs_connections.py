"""Keeps this peer's IPFS daemon connected to those of the other members, where it finds their content."""

import logging
from collections.abc import Mapping, Sequence
from typing import Final

import trio

from node import limits
from node.consensus import Consensus
from node.errors import Cause, IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.peers.directory import Directory
from node.rpc.asking import ask_all
from node.work.backoff import Backoff
from node.work.worker import Worker

logger = logging.getLogger(__name__)

_PAUSES: Final = Backoff(limits.FIRST_SWARM_CONNECT_PAUSE_S, limits.SWARM_CONNECT_INTERVAL_S)


def ipfs_connections(consensus: Consensus, directory: Directory, ipfs: IPFSDaemon) -> Worker:
    """Return the task that connects the daemons with growing pauses.

    A new daemon, a new address or a restart of a managed Kubo ends the pause. The pauses are then short
    again.
    """
    known: dict[str, frozenset[str]] = {}
    pause_s = due_at = 0.0
    restarts = 0

    async def step() -> None:
        nonlocal known, pause_s, due_at, restarts
        if ipfs.kubo and restarts != ipfs.kubo.task.total_failures:
            known, restarts = {}, ipfs.kubo.task.total_failures
        others = (directory.latest(p).ipfs for p in consensus.peers() if p != consensus.peer_id)
        daemons = {each.id: each.addresses for each in others if each.addresses}
        if any(not known.get(name, frozenset()).issuperset(each) for name, each in daemons.items()):
            pause_s, due_at = _PAUSES.first_s, 0.0
        known = {name: frozenset(addresses) for name, addresses in daemons.items()}
        if daemons and ipfs.has_daemon and trio.current_time() >= due_at:
            pause_s = _PAUSES.after(pause_s)
            await _connect_all(ipfs, daemons)
            due_at = trio.current_time() + pause_s

    return Worker("ipfs-connections", step, interval_s=_PAUSES.first_s, delay_s=_PAUSES.first_s)


async def _connect_all(ipfs: IPFSDaemon, daemons: Mapping[str, Sequence[str]]) -> None:
    try:
        connected = {str(peer) for peer in await ipfs.swarm_peers()}
    except IPFSError as error:
        if Cause.OFFLINE in error.causes:
            return
        raise

    async def connect(name: str) -> None:
        with trio.move_on_after(limits.SWARM_CONNECT_S):
            await ipfs.connect(daemons[name])

    for name, failure in (await ask_all(sorted(daemons.keys() - connected), connect)).items():
        if failure:  # Members transfer the blocks if their daemons cannot connect.
            logger.debug("not connected to the IPFS daemon at %s: %s", daemons[name], failure)
