"""Checks snapshots, and that only entries they cover are removed (thesis 5; rules 12, 16)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raft_over_libp2p.core.messages import InstallSnapshotRequest
from raft_over_libp2p.core.ready import Role, SnapshotMeta, Write
from raft_over_libp2p.types import Index, Term
from tests.simulation.core.snapshot_store import Snapshot
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.check_commitment import CommitmentCheck
    from tests.simulation.core.server import Server


class SnapshotCheck:
    """Compares each snapshot with a replay of the committed entries."""

    def __init__(self, commitment: CommitmentCheck) -> None:
        self.commitment = commitment

    def taken(self, server: Server, meta: SnapshotMeta) -> None:
        """Check a snapshot that the core asks ``server`` to take now."""
        if meta.index != server.applied:
            violated(
                "a snapshot is of what was applied",
                f"{server.id} is asked for {meta}, and {server.applied} was applied",
            )
        self._taken(server, meta, server.digest)

    def taken_by_go(self, server: Server, meta: SnapshotMeta, digest: int) -> None:
        """Check a Go peer's snapshot, which is at the last entry that its state machine received."""
        self._taken(server, meta, digest)

    def _taken(self, server: Server, meta: SnapshotMeta, digest: int) -> None:
        self._agreed(server, meta, server.hard_state.term, "takes")
        if digest != self.commitment.digest_at(meta.index, meta.term):
            violated("a snapshot is the replay", f"{server.id}'s state at {meta.index} is another")

    def sent(self, server: Server, request: InstallSnapshotRequest) -> None:
        self._agreed(server, SnapshotMeta.of_request(request), request.term, "sends")

    def adopted(self, server: Server, snapshot: Snapshot, sent_in: Term, judged_in: Term) -> None:
        """Check a snapshot, sent in term ``sent_in``, that replaces the state of ``server``."""
        meta = snapshot.meta
        if judged_in != sent_in:
            violated(
                "a snapshot is its leader's",
                f"{server.id} adopts {meta} of term {sent_in}, and was in {judged_in} already",
            )
        self._agreed(server, meta, sent_in, "adopts")
        if not server.is_astray and meta.index <= max(server.applied, server.commit_index):
            violated(
                "applied never goes back",
                f"{server.id} adopts a snapshot at {meta.index}; it applied {server.applied} and "
                f"knows {server.commit_index} to be committed",
            )
        if snapshot.digest != self.commitment.digest_at(meta.index, meta.term):
            violated("a snapshot is the replay", f"{server.id} adopts another state")
        if not server.log.holds(meta.index, meta.term):
            violated(
                "a log agrees with its snapshot",
                f"{server.id} adopts {meta} and keeps a log of {len(server.log)} without it",
            )

    def write(self, server: Server, write: Write) -> None:
        """Check a write. Call this before ``server.log`` changes."""
        if write.reset_to is not None:
            self._reset(server, Index(write.reset_to - 1))

    def _reset(self, server: Server, index: Index) -> None:
        newest, log = server.disk.snapshots.newest, server.log
        if newest is None or newest.meta.index < index:
            violated(
                "reset behind a snapshot",
                f"{server.id} discards its log up to {index}; its newest snapshot is {newest}",
            )
        if index < server.commit_index and not server.is_astray:
            violated(
                "no truncation of what is committed",
                f"{server.id} discards its log for a snapshot at {index}; "
                f"{server.commit_index} is committed",
            )
        acknowledged, term = server.acknowledged
        if (
            log.holds(index, server.disk.covered(index)[index - 1].term)
            and acknowledged > index
            and log.holds(acknowledged, term)
        ):
            violated(
                "acknowledged entries stay",
                f"{server.id} discards its log for a snapshot at {index} it agrees with, and "
                f"acknowledged ({acknowledged}, {term})",
            )

    @staticmethod
    def compaction(server: Server, upto: Index) -> None:
        """Check a compaction up to ``upto``. Call this after the turn's snapshot was adopted."""
        server.world.marks["compaction"] += 1
        covered = server.disk.snapshots.newest_index
        if upto > min(server.applied, covered):
            violated(
                "compaction behind a snapshot",
                f"{server.id} removes entries up to {upto}; it applied {server.applied}, and its "
                f"newest durable snapshot is at {covered}",
            )

        for flight in server.outstanding.values():
            request = flight.request
            if (
                isinstance(request, InstallSnapshotRequest)
                and flight.core == server.core
                and server.role is Role.LEADER  # the server may have stepped down in this turn
                and request.term == server.leading_term
                and upto > request.last_log_index
                and server.log.latest.configuration.has(flight.target.id)
                and request.configuration_index == server.log.in_force_at(upto).index
            ):
                violated(
                    "compaction keeps what follows a snapshot on its way",
                    f"{server.id} removes entries up to {upto} while {request} is on its way",
                )

    def _agreed(self, server: Server, meta: SnapshotMeta, said_in: Term, does: str) -> None:
        commitment = self.commitment
        if meta.index < 1 or not commitment.may_believe(meta.index, meta.term, said_in):
            violated("snapshot of what is agreed on", f"{server.id} {does} {meta}: not agreed on")
        in_force = commitment.entries.up_to(meta.index, meta.term).latest
        carried = (meta.configuration_index, meta.configuration)
        if (in_force.index, in_force.configuration) != carried:
            violated(
                "a snapshot carries its configuration",
                f"{server.id} {does} {meta}, but {in_force} is in force there",
            )
