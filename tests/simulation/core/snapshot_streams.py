"""Carries InstallSnapshot requests. Each has a stream of its own, which may be slow or reset.

A request is delivered only after the whole snapshot has arrived (``transport.interface``). By then,
the leader may have given up the call or lost its leadership.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    InstallSnapshotRequest,
    TimeoutNowRequest,
)
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.network import Flight, Network


_LONGEST_S = 3.0
"""Longest time to send a snapshot, and longest additional delay until it arrives."""


class SnapshotStreams:
    """The part of a network that carries snapshots."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._receivers: dict[Flight, int] = {}

    def give_up_older(self, flight: Flight) -> None:
        """Fail older snapshot calls to the same peer."""
        source = flight.source
        for other in list(source.outstanding.values()):
            if other.kind == flight.kind and other.target is flight.target:
                if _is_busy(other, flight):
                    violated(
                        "one snapshot at a time",
                        f"{source.id} sends {flight.request} while {other.request} is on its way",
                    )
                self._network.fail_one(other)

    @staticmethod
    def check_entries(flight: Flight) -> None:
        """Check that a peer gets only heartbeats while a snapshot is sent to it (mixed-cluster rule 4)."""
        request = flight.request
        if not isinstance(request, AppendEntriesRequest) or request.is_heartbeat:
            return
        for other in flight.source.outstanding.values():
            is_to_it = other.snapshot is not None and other.target is flight.target
            if is_to_it and _is_busy(other, flight):
                violated(
                    "no entries beside a snapshot",
                    f"{flight.source.id} sends {request} while {other.request} is on its way",
                )

    def carry(self, flight: Flight) -> None:
        """Send the source's snapshot at the requested index and term. The call fails if there is none."""
        network = self._network
        world = network.world
        dice, profile = world.dice, world.profile
        request = flight.request
        if not isinstance(request, InstallSnapshotRequest):
            violated("simulator", f"{request} carries no snapshot")
        snapshot = flight.source.disk.snapshots.find(request.last_log_index, request.last_log_term)
        world.marks["snapshot sent"] += 1
        if snapshot is None:
            world.marks["snapshot gone before it was sent"] += 1
            world.push(world.now + 0.001, network.fail, flight)
            return
        # ``SnapshotCheck.sent`` has already checked the metadata in the request.
        committed_in = world.commitment.committed_in
        flight.is_early = not committed_in or committed_in[-1] < request.term
        damaged = dice.random() < profile.snapshot_damaged
        flight.snapshot = dataclasses.replace(snapshot, is_damaged=damaged)
        self._receivers[flight] = flight.target.process
        low, high = profile.latency_s
        takes_s = low + (high - low) * dice.random()
        if flight.target.is_go:
            world.push(world.now + takes_s, self._head_arrives, flight)
            takes_s *= 2.0
        if dice.random() < profile.slow_snapshot:
            takes_s += _LONGEST_S * dice.random() ** 2
        if dice.random() < profile.snapshot_broken:
            world.push(world.now + takes_s * dice.random(), self._break, flight)
            return
        world.push(world.now + takes_s, self._sent, flight)

    def _head_arrives(self, flight: Flight) -> None:
        """Deliver the header to a Go peer, whose main loop reads the snapshot and does nothing else."""
        target = flight.target
        is_blocked = (flight.source.id, target.id) in self._network.blocked
        if not is_blocked and target.process == self._receivers.get(flight):
            target.begin_stream(flight)

    def _tell_broken(self, flight: Flight) -> None:
        """Tell a Go peer that the stream was reset, as soon as the link works."""
        world, target = self._network.world, flight.target
        if not target.is_go:
            return
        if world.has_faults and (flight.source.id, target.id) in self._network.blocked:
            world.push(world.now + 0.5, self._tell_broken, flight)
            return
        target.end_stream(flight, whole=False)

    def _break(self, flight: Flight) -> None:
        world = self._network.world
        self._tell_broken(flight)
        world.marks["snapshot broken off"] += 1
        self._receivers.pop(flight, None)
        world.push(world.now + world.dice.random() * 0.1, self._network.fail, flight)

    def _sent(self, flight: Flight) -> None:
        """Finish sending, unless the sender has crashed or given up the call."""
        network = self._network
        world = network.world
        if not network.is_open(flight) or flight.source.machine is None:
            self._break(flight)
            return
        profile, dice = world.profile, world.dice
        if flight.target.is_go:
            # A later message on the same connection cannot arrive first (rule 4).
            self._arrive(flight)
            return
        late_s = 0.0
        if dice.random() < profile.slow_snapshot:
            late_s = _LONGEST_S * dice.random() ** 2
        world.push(world.now + late_s, self._arrive, flight)
        if profile.duplicate and dice.random() < profile.duplicate:
            world.push(world.now + dice.random() * _LONGEST_S, self._arrive_again, flight)

    def _arrive(self, flight: Flight) -> None:
        network = self._network
        world, source, target = network.world, flight.source, flight.target
        process = self._receivers.pop(flight, None)
        if (source.id, target.id) in network.blocked or (
            world.profile.drop and world.dice.random() < world.profile.drop
        ):
            network.lose(flight, is_silent=True)
            self._tell_broken(flight)
            return
        if target.machine is None or process != target.process:
            network.lose(flight)
            return
        if target.is_go:
            target.end_stream(flight, whole=True)
            return
        if not network.is_open(flight):
            world.marks["snapshot that nobody waits for arrives"] += 1
        network.deliver(flight)

    def _arrive_again(self, flight: Flight) -> None:
        """Deliver the same snapshot again, as if the leader had retried."""
        if flight.target.machine is None or (flight.source.id, flight.target.id) in (
            self._network.blocked
        ):
            return
        self._network.world.marks["snapshot duplicated"] += 1
        twin = type(flight)(
            flight.source, flight.target, flight.call, flight.request, flight.deadline
        )
        twin.snapshot = flight.snapshot
        twin.is_duplicate = True
        self._network.deliver(twin)


def _is_busy(open_call: Flight, flight: Flight) -> bool:
    """Return whether the same leader sends ``flight`` in the same term while the snapshot
    ``open_call`` is open.

    A peer that was removed and added again counts as a new peer.
    """
    first, second = open_call.request, flight.request
    if not isinstance(first, InstallSnapshotRequest) or isinstance(second, TimeoutNowRequest):
        return False
    if open_call.core != flight.core or first.term != second.term:
        return False
    peer, placed = flight.target.id, flight.source.log.placed
    return all(p.configuration.has(peer) for p in placed if p.index > first.configuration_index)
