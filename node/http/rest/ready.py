"""``GET /health/ready``: whether this peer can do the work of a member now, and why not."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple, TypeAlias

from node import limits
from node.monitoring.reachability import reachable_voters
from raft_over_libp2p.errors import NotAMember, RaftError
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.types import Suffrage

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.http.backend import Backend

Reason: TypeAlias = Literal[
    "not-a-member",
    "disk-full",
    "no-quorum",
    "no-leader",
    "catching-up",
    "no-ipfs",
    "draining",
    "restoring",
]


class Obstacle(NamedTuple):
    """Why a peer is not ready."""

    reason: Reason
    message: str
    """One sentence for the operator."""


async def find_obstacle(
    consensus: Consensus, *, is_removed: bool, is_disk_full: bool
) -> Obstacle | None:
    """Return why this peer is not ready, or None if it is. Takes at most ``READY_PROBE_S``."""
    obstacle = _current_obstacle(
        consensus.status(), is_removed=is_removed, is_disk_full=is_disk_full
    )
    if obstacle is None:
        try:
            await consensus.ready(timeout_s=limits.READY_PROBE_S)
        except NotAMember as error:
            return Obstacle("not-a-member", str(error))
        except RaftError as error:
            return Obstacle("catching-up", str(error))
        # Until this peer has its vote, a restart of another voter may cost the majority.
        core = consensus.status().core
        if core.configuration.suffrage(core.server_id) is Suffrage.STAGING:
            return Obstacle("catching-up", "this peer is joining, and has no vote yet")
    return obstacle


def kubo_obstacle(backend: Backend) -> Obstacle | None:
    """Return an obstacle while the peer's managed Kubo does not answer."""
    if (kubo := backend.ipfs.kubo) and (not kubo.is_ready or kubo.health.error):
        return Obstacle("no-ipfs", "the managed Kubo is not ready; see `raft-node status`")
    return None


def content_obstacle(backend: Backend) -> Obstacle | None:
    """Return why a ready member should get no uploads, or cannot stand in for another holder."""
    if backend.tracker.outage:
        # This route needs no password, so the message leaves out the IPFS daemon's address.
        text = "this peer cannot use its IPFS daemon or its record of pins; see `raft-node status`"
        return Obstacle("no-ipfs", text)
    if backend.owned_pins and not backend.owned_pins.damage.is_open:
        return Obstacle("catching-up", "this peer is still checking its record of pins")
    if backend.cordon.is_draining:
        return Obstacle("draining", "this peer is drained; remove it, or cancel the drain")
    if backend.content.restore.is_running:
        return Obstacle("restoring", "this peer is new, and is still fetching its pins")
    return None


def _current_obstacle(
    status: RaftStatus, *, is_removed: bool, is_disk_full: bool
) -> Obstacle | None:
    core = status.core
    configuration = core.configuration
    if status.has_lost_state:
        # Without the paths of ``status.obstacle``: this route needs no password.
        text = f"this peer has lost its Raft state; run `raft-node peers rm {core.server_id}` on a member"
        return Obstacle("not-a-member", text)
    # A new member has a leader before it reads its own addition in the log.
    if is_removed or (core.leader is None and not configuration.has(core.server_id)):
        advice = (
            "see `raft-node status`" if status.obstacle else "run `raft-node peers add` on a member"
        )
        return Obstacle("not-a-member", f"this peer is not a member of a cluster; {advice}")
    if is_disk_full:
        return Obstacle("disk-full", "the disk is full; free some space, and this peer continues")
    if core.is_loading:
        return Obstacle("catching-up", "this peer is still loading the pinset from a snapshot")
    return _why_no_leader(status) if core.leader is None else None


def _why_no_leader(status: RaftStatus) -> Obstacle:
    core, configuration = status.core, status.core.configuration
    reachable, quorum = reachable_voters(status), configuration.quorum()
    if reachable < quorum:
        itself = "itself included, " if configuration.is_voter(core.server_id) else ""
        return Obstacle(
            "no-quorum",
            f"this peer reaches {reachable} of {len(configuration.voters)} voters, {itself}"
            f"and a leader needs {quorum}",
        )
    return Obstacle("no-leader", status.obstacle or "the voters have not elected a leader yet")
