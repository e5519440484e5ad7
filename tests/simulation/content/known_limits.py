"""Recognises the three losses that ``docs/guide/guarantees.md`` names as limits."""

from __future__ import annotations

import math
from collections import defaultdict
from typing import TYPE_CHECKING

import trio

from node.limits import UPLOAD_IN_DOUBT_S
from pinstate.cid import cid_text
from pinstate.pin import NANOSECONDS_PER_S, Pin
from tests.simulation.content.copies import EVIDENCE_S, is_allocated
from tests.simulation.content.pinset import label_of
from tests.support.node.fake_floodsub import wall_clock

if TYPE_CHECKING:
    from tests.simulation.content.cluster import Cluster
    from tests.simulation.content.machine import Machine
    from tests.support.kubo.model import KuboPin

ONE_CLOCK = "meets the limit of a single clock"
GO_RETURNS = "meets the limit of a returning Go holder"
OLD_FOLDERS = "meets the limit of old Raft folders"
_LOOK_EVERY_S = 1
_RECORD_S = 0.1
"""Longer than a member needs to write its record after it has applied an entry."""


class KnownLimits:
    """Each ``explains`` method tells whether a loss is such a limit, and notes that in the journal."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.unanswered_uploads: dict[str, Machine] = {}
        """The member of each upload that runs or has an unknown outcome, by the name of its pin."""
        self._single_clocks: dict[float, float] = {}
        """When the only voter's clock last had each offset."""
        self._outside_at: dict[Machine, float] = defaultdict(lambda: -math.inf)
        self._dropped_outside: dict[bytes, bool] = {}
        """Whether the Go holder was no member when each pin last dropped it."""
        self._unnoticed: dict[KuboPin, float] = {}
        """The copies whose members cannot notice the old folders, and from when each may go."""

    def note_members(self) -> None:
        """Note the members as the leader sees them. A follower's stale view must not excuse a loss."""
        now, machines = trio.current_time(), self._cluster.machines
        for leader in machines:
            if leader.backend and (raft := leader.backend.consensus.raft).is_leader:
                members = raft.configuration()
                if members.voters == (str(leader.peer),):
                    self._single_clocks[leader.clock_offset_s] = now
                for machine in machines:
                    if machine.is_go and str(machine.peer) not in members.ids:
                        self._outside_at[machine] = now

    def explains_lifetime(self, cid: bytes) -> bool:
        """The cluster has one voter, whose wrong clock may have set the expiry of ``cid``."""
        self.note_members()
        since = trio.current_time() - EVIDENCE_S
        is_wrong = any(s and at > since for s, at in self._single_clocks.items())
        return is_wrong and self._note(ONE_CLOCK, cid)

    def explains_expiry(self, pin: Pin) -> bool:
        """The cluster has one voter, and ``pin`` has expired by that voter's clock."""
        self.note_members()
        since, early_ns = trio.current_time() - EVIDENCE_S, pin.expire_at - wall_clock()
        ahead_s = max((s for s, at in self._single_clocks.items() if at > since), default=0)
        return early_ns <= ahead_s * NANOSECONDS_PER_S and self._note(ONE_CLOCK, pin.cid)

    def note_change(self, old: Pin, new: Pin) -> None:
        for machine in self._cluster.machines:
            if machine.is_go and is_allocated(machine, old):
                self.note_members()
                was_outside = self._outside_at[machine] > trio.current_time() - EVIDENCE_S
                self._dropped_outside[new.cid] = was_outside and not is_allocated(machine, new)

    def explains_move(self, machine: Machine, cid: bytes) -> bool:
        """A Go holder obeys an entry that dropped it while it was no member."""
        is_limit = machine.is_go and self._dropped_outside.pop(cid, False)
        return is_limit and self._note(GO_RETURNS, cid)

    def note_old_folders(self, index: int) -> None:
        """Call this just before all members get back folders whose logs end at ``index``."""
        now, state = trio.current_time(), self._cluster.pinset.state
        for machine in self._cluster.machines:
            process = machine.last_process
            applied_at = min((at for at, each in process.applied if each > index), default=math.inf)
            if applied_at + _RECORD_S < min(now, process.stopped_at):
                continue  # This member has had the time to record a lost entry.
            for cid, copy in machine.kubo.pins.items():
                if not (pin := state.get(cid)):
                    continue
                is_kept_for_holders = not (
                    is_allocated(machine, pin) or cid in self._cluster.copies.promised
                )
                if self.unanswered_uploads.get(label_of(pin)) is machine:
                    self._unnoticed[copy] = now + UPLOAD_IN_DOUBT_S
                elif is_kept_for_holders:
                    self._unnoticed[copy] = now

    def explains_orphan(self, cid: bytes, copy: KuboPin) -> bool:
        """Old folders lack the pin of an unanswered upload, or of a copy that was kept for the holders."""
        is_limit = trio.current_time() >= self._unnoticed.get(copy, math.inf)
        return is_limit and self._note(OLD_FOLDERS, cid)

    def _note(self, limit: str, cid: bytes) -> bool:
        self._cluster.journal.note("run", limit, cid_text(cid))
        return True
