"""Reports what happens in Raft: elections with their reason, faults, and the removal of this peer."""

import math
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

import trio

from node.consensus.event_log import member_changes
from node.monitoring.events import Events
from pinstate.state import PinState
from raft_over_libp2p.core.ready import (
    Alarm,
    ConfigurationChanged,
    LeaderChanged,
    Removed,
    TransferEnded,
)
from raft_over_libp2p.raft.observers import Observed
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.types import Configuration, ServerID, Term

_SHORTEST_SILENCE: Final = 0.5
"""In heartbeat timeouts. If a leader was silent for less time before an election, it transferred its
leadership: without a request of the leader, no voter campaigns so early."""
_BRIEF_SILENCE_S: Final = 5.0
"""If a former leader needs longer to know a leader again, a longer lease would not have helped."""
_ADVICE_S: Final = 24 * 3600.0


@dataclass(frozen=True, slots=True)
class Election:
    """When and why a leader was elected. ``reason`` has the IDs of members, as events do."""

    since: datetime
    reason: str


class RaftMonitor:
    """Reports elections and faults, and knows whether this peer was removed from its cluster.

    Raft reports a removal when it is committed and no leader sends heartbeats any more. A peer that
    was added again applies its old removal while it catches up, and must not report it (ipfs-cluster
    issue 718).
    """

    def __init__(self, events: Events, *, heartbeat_timeout_s: float) -> None:
        self.is_removed = False
        self.election: Election | None = None
        """Of the latest leader. None if that was elected before this peer started."""
        self._events = events
        self._shortest_silence_s = _SHORTEST_SILENCE * heartbeat_timeout_s
        self._reported: tuple[ServerID, Term] | None = None
        """The latest leader that this peer knew."""
        self._last_contact_at: float | None = None
        """When that leader last responded, if it is known."""
        self._was_transferred = self._was_disk_stalled = False
        self._members = Configuration()
        self._lease_ended_at = self._advises_until = -math.inf

    @property
    def has_lease_expired(self) -> bool:
        """Whether a brief silence of connected voters has ended this peer's leadership in the last day."""
        return trio.current_time() < self._advises_until

    async def run(self, raft: Raft[bytes, PinState]) -> None:
        """Report events until cancelled, or until ``raft`` shuts down."""
        with raft.observe() as observations:
            core = raft.status().core
            self._members = core.configuration
            self._on_leader(raft, core.leader, core.term)
            async for observation in observations:
                self._on_observation(raft, observation)

    def _on_observation(self, raft: Raft[bytes, PinState], observation: Observed) -> None:
        match observation:
            case LeaderChanged(leader, term):
                self._on_leader(raft, leader, term)
            case TransferEnded(error=""):
                self._was_transferred = True
            case Alarm(message=message):
                self._was_disk_stalled |= observation.is_disk_stalled
                self._events.add("warning", "raft", message)
            case Removed(index):
                self.is_removed = True
                self._events.add(
                    "warning",
                    "member",
                    f"this peer was removed from the cluster (entry {index}) and no longer votes. Its "
                    "folder is kept. Stop the daemon once the members have its content, or add the peer "
                    "again with `raft-node peers add` on a member",
                )
            case ConfigurationChanged(configuration):
                self._on_configuration(raft.server_id, configuration)

    def _on_configuration(self, own: ServerID, configuration: Configuration) -> None:
        """Report each change of another member, and the return of this peer."""
        before, self._members = self._members, configuration
        if self.is_removed and configuration.has(own):
            self.is_removed = False
            self._events.add("info", "member", "this peer is a member again")
        for peer, text in member_changes(before, configuration):
            if before.servers and peer != own:
                self._events.add("info", "member", text)

    def _on_leader(self, raft: Raft[bytes, PinState], leader: ServerID | None, term: Term) -> None:
        if leader is None:
            self._on_silence(raft)
            if self._reported == (raft.server_id, term):
                self._on_stepping_down(raft)
            return
        if (leader, term) != self._reported:
            shown = f"{leader} (this peer)" if leader == raft.server_id else leader
            reason = self._reason(leader, raft.server_id)
            if self._reported is not None or leader == raft.server_id:
                self.election = Election(datetime.now(UTC), reason)
            self._events.add("info", "raft", f"leader: {shown}, term {term}; {reason}")
            self._reported = leader, term
        now = trio.current_time()
        if now - self._lease_ended_at < _BRIEF_SILENCE_S and not self._was_transferred:
            self._advises_until = now + _ADVICE_S
        self._last_contact_at, self._lease_ended_at = None, -math.inf
        self._was_transferred = self._was_disk_stalled = False

    def _on_stepping_down(self, raft: Raft[bytes, PinState]) -> None:
        """Record the time if the lease ended this peer's leadership although a majority is connected."""
        status = raft.status()
        members = status.core.configuration
        connected = [p for p, each in status.peers.items() if each.is_connected]
        has_majority = 1 + sum(map(members.is_voter, connected)) >= members.quorum()
        is_for_disk = self._was_disk_stalled or status.is_disk_full
        if has_majority and members.is_voter(raft.server_id) and not is_for_disk:
            self._lease_ended_at = trio.current_time()

    def _on_silence(self, raft: Raft[bytes, PinState]) -> None:
        """Record since when the leader has not responded, unless this peer led itself."""
        core = raft.status().core
        silent_s = core.last_leader_contact_s
        if core.leader or silent_s is None or self._last_contact_at is not None:
            return
        if self._reported is not None and self._reported[0] != raft.server_id:
            self._was_transferred = silent_s < self._shortest_silence_s
            self._last_contact_at = trio.current_time() - silent_s

    def _reason(self, leader: ServerID, own: ServerID) -> str:
        if self._reported is None:
            return f"first leader since {own} started"
        previous = self._reported[0]
        if self._was_disk_stalled:
            return f"elected because the disk of {previous} was too slow"
        if self._was_transferred:
            return f"{previous} transferred its leadership"
        if self._reported[0] == leader:
            return "elected again"
        if self._reported[0] == own:
            return f"elected because {previous} lost contact with the majority"
        since = self._last_contact_at
        duration = "" if since is None else f" for {trio.current_time() - since:.1f} s"
        return f"elected because {previous} did not respond{duration}"
