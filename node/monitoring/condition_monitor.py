"""Reports conditions that last for a while: lost members, a full disk, no leader, no IPFS daemon."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import trio

from node.monitoring.events import Events
from node.monitoring.raft_monitor import RaftMonitor
from node.monitoring.reachability import is_reachable
from node.monitoring.slow_disks import SlowDiskLog
from node.peers.absence_note import AbsenceNote
from node.space.disk_space import DiskSpace, describe_low
from node.tracker.interface import PinTracker
from node.work.worker import Worker
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.types import ServerID

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.swarm.addresses import SwarmAddresses


_CHECK_EVERY_S: Final = 0.5
_LOST_S: Final = 3.0
"""A member is reported as lost when it has not responded for this time."""
_NO_LEADER_S: Final = 5.0
"""The lack of a leader is reported after this time. An election usually takes about a second."""
IS_JOINING: Final = "this peer is no member yet, and asks to be added; see the output of its daemon"


@dataclass(eq=False, repr=False)
class ConditionMonitor:
    """Compares the status of this peer with the one before, and reports what began or ended."""

    _consensus: Consensus
    _addresses: SwarmAddresses
    _events: Events
    _raft_monitor: RaftMonitor
    _tracker: PinTracker
    _absence: AbsenceNote
    _disk: DiskSpace

    def __post_init__(self) -> None:
        self._was_disk_full = self._was_disk_low = self._was_refusing = False
        self._had_lost_state = False
        self._had_ipfs = True
        self._slow_disks = SlowDiskLog(self._events)
        self._silent_since: dict[ServerID, float] = {}
        self._lost: set[ServerID] = set()
        self._leaderless_since: float | None = None
        self._reported_reason = ""
        """Why there is no leader, as it was last reported."""
        self.tasks = (Worker("condition-log", self._check, interval_s=_CHECK_EVERY_S),)

    async def _check(self) -> None:
        status = self._consensus.status()
        self._check_disk(status)
        self._slow_disks.check(status.core)
        self._check_ipfs()
        if status.has_lost_state and not self._had_lost_state:
            self._events.add("error", "raft", status.obstacle)
        self._had_lost_state = status.has_lost_state
        if not self._raft_monitor.is_removed and not status.has_lost_state:
            self._check_members(status)
            self._check_leader(status)

    def _check_disk(self, status: RaftStatus) -> None:
        disk = self._disk.report()
        is_full = disk.is_full or status.is_disk_full
        if status.is_disk_full and not self._was_refusing:
            self._events.add(
                "error",
                "disk",
                "the disk is full: this peer neither leads nor accepts entries. Free some space; it "
                "continues by itself",
            )
        elif is_full and not self._was_disk_full:
            text = "the disk is full: this peer will soon stop accepting entries. Free some space"
            self._events.add("error", "disk", text)
        elif not is_full and (self._was_disk_full or self._was_disk_low > disk.is_low):
            self._events.add("info", "disk", "the disk has space again")
        elif not is_full and disk.is_low > self._was_disk_low:
            self._events.add("warning", "disk", describe_low(disk.free_bytes))
        self._was_disk_full, self._was_disk_low = is_full, disk.is_low
        self._was_refusing = status.is_disk_full

    def _check_ipfs(self) -> None:
        outage = self._tracker.outage
        if self._had_ipfs and outage:
            self._events.add("warning", "ipfs", f"no content is pinned at the moment: {outage}")
        elif outage == "" and not self._had_ipfs:
            self._events.add("info", "ipfs", "the IPFS daemon answers again")
        self._had_ipfs = not outage

    def _check_members(self, status: RaftStatus) -> None:
        now = trio.current_time()
        members = {
            peer: each for peer, each in status.peers.items() if status.core.configuration.has(peer)
        }
        for gone in self._silent_since.keys() - members.keys():
            del self._silent_since[gone]
        self._lost &= members.keys()
        for peer, each in members.items():
            if is_reachable(each):
                since = self._silent_since.pop(peer, now)
                if peer in self._lost:
                    self._lost.discard(peer)
                    self._events.add(
                        "info", "member", f"{peer} responds again after {now - since:.0f} s"
                    )
            elif (
                now - self._silent_since.setdefault(peer, now) >= _LOST_S and peer not in self._lost
            ):
                self._lost.add(peer)
                reason = each.last_error or "it is connected, but sends no answers"
                self._events.add("warning", "member", f"{peer} does not respond: {reason}")

    def _check_leader(self, status: RaftStatus) -> None:
        """Report why there is no leader, and each new reason."""
        now = trio.current_time()
        if status.core.leader is not None:
            self._leaderless_since, self._reported_reason = None, ""
            return
        if self._leaderless_since is None:
            self._leaderless_since = now
        if now - self._leaderless_since >= _NO_LEADER_S:
            reason = self._no_leader_reason(status)
            if reason != self._reported_reason:
                self._reported_reason = reason
                self._events.add("warning", "raft", f"no leader; {reason}")

    def _no_leader_reason(self, status: RaftStatus) -> str:
        configuration, own = status.core.configuration, status.core.server_id
        if status.obstacle:
            return status.obstacle
        if not configuration.has(own):
            if self._absence.exists:
                return IS_JOINING
            address = next(iter(self._addresses.own_lines()), "MULTIADDR")
            state = (
                "is not a member of its cluster" if configuration.servers else "has no cluster yet"
            )
            return f"this peer {state}. On a member, run `raft-node peers add {address}`"
        silent = [
            voter
            for voter in configuration.voters
            if voter != own and not (voter in status.peers and status.peers[voter].is_connected)
        ]
        total, quorum = len(configuration.voters), configuration.quorum()
        if total - len(silent) < quorum:
            return f"{quorum} of {total} voters must respond. Not connected: {', '.join(silent)}"
        for peer, why in status.unusable.items():
            return f"{peer} {why}"
        return "the voters have not elected one yet"
