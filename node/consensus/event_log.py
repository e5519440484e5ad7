"""Logs the leaders, the changes of members and the faults of a ``Consensus`` that runs alone.

A whole peer reports these with names and reasons instead (``node.monitoring.raft_monitor``).
"""

import logging
from collections.abc import Iterator, Mapping
from typing import Final

import trio

from pinstate.state import PinState
from raft_over_libp2p.core.ready import Alarm, ConfigurationChanged, LeaderChanged
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.types import Configuration, ServerID, Suffrage

logger = logging.getLogger(__name__)

_CHANGES: Final[Mapping[Suffrage | None, str]] = {
    None: "was removed from the cluster",
    Suffrage.STAGING: "was added to the cluster, and becomes a voter if it catches up",
    Suffrage.VOTER: "is a voter now",
    Suffrage.NONVOTER: "is a member without a vote now",
}


def member_changes(before: Configuration, after: Configuration) -> Iterator[tuple[ServerID, str]]:
    """Yield each peer that was added, removed, promoted or demoted, with a sentence about it."""
    for peer in sorted({*before.ids, *after.ids}):
        if before.suffrage(peer) != after.suffrage(peer):
            yield peer, f"{peer} {_CHANGES[after.suffrage(peer)]}"


async def log_events(raft: Raft[bytes, PinState], scope: trio.CancelScope) -> None:
    """Log until ``raft`` shuts down, or ``scope`` is cancelled."""
    with scope, raft.observe() as observations:
        await trio.lowlevel.checkpoint_if_cancelled()
        members, logged = raft.configuration(), LeaderChanged(raft.leader(), raft.current_term)
        _log_leader(raft, logged)
        async for observation in observations:
            match observation:
                case LeaderChanged(leader) if leader and observation != logged:
                    _log_leader(raft, logged := observation)
                case ConfigurationChanged(configuration):
                    for _, text in member_changes(members, configuration):
                        logger.info("%s", text)
                    members = configuration
                # A leader still replicates to a removed peer for a while, whose folder may be emptied.
                case Alarm(peer, text) if not raft.is_leader or not peer or raft.is_member(peer):
                    logger.warning("%s", text)


def _log_leader(raft: Raft[bytes, PinState], change: LeaderChanged) -> None:
    if change.leader:
        own = " (this peer)" if change.leader == raft.server_id else ""
        logger.info("leader: %s%s, term %d", change.leader, own, change.term)
