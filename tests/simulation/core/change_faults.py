"""Seeded faults in membership changes, snapshots, compaction and leadership transfer."""

from __future__ import annotations

from tests.simulation.core.faults import fault_of

CHANGE_BEFORE_OWN_COMMIT = fault_of(
    "a change before a commit of the own term",
    "leader:Leader.change_membership",
    "if not self.own_term_committed():",
    "if False:",
    "a configuration after a commit of the own term",
)
STORED_SNAPSHOT_IS_NOT_REJUDGED = fault_of(
    "a stored snapshot is not judged again by what is committed",
    "snapshot_policy:SnapshotPolicy.on_stored",
    "if meta.index <= state.commit_index and not state.is_disputed:",
    "if False:",
    "applied never goes back",
)
OUTSIDE_ITS_LATEST_IS_SILENT = fault_of(
    "a server outside its own latest configuration never campaigns",
    "election:may_campaign",
    "state.membership.is_voter(state.id)",
    "state.membership.latest.configuration.is_voter(state.id)",
    "recovery",
)
_NO_INVARIANT_AT_COMPACTION = fault_of(
    "compaction is not asserted",
    "log:Log.remove_prefix",
    "upto <= min(self.snapshot_index, self.durable_index)",
    "upto",
)

CHANGE_FAULTS = (
    CHANGE_BEFORE_OWN_COMMIT,
    fault_of(
        "two configurations in flight",
        "leader:Leader.change_membership",
        "if not state.membership.is_latest_committed:",
        "if False:",
        "one configuration at a time",
    ),
    fault_of(
        "a change of another configuration than was asked for",
        "leader:Leader.change_membership",
        "prev_index not in {NO_INDEX, latest.index}",
        "False",
        "a change of what was seen",
    ),
    fault_of(
        "a configuration is not rolled back",
        "membership:Membership.truncate",
        "self._placed[-1].index >= first_removed",
        "False",
        "the configuration in force",
        world={"voters": 3, "spares": 2, "change_every_s": 0.2, "partition_every_s": 1.0},
    ),
    fault_of(
        "votes are counted in the committed configuration",
        "election:Candidate._count",
        "voters = state.membership.latest.configuration.voters",
        "voters = state.membership.committed.configuration.voters",
        "election by majority",
        "election safety",
        "recovery",
        within_seeds=400,
    ),
    fault_of(
        "a nonvoter counts for commitment",
        "leader:Leader.advance_commit",
        "for peer in self.voters]",
        "for peer in self.peers.values()]",
        "commitment by majority",
    ),
    fault_of(
        "a removed leader counts itself",
        "leader:Leader._use_configuration",
        "self.is_voter = latest.configuration.is_voter(state.id)",
        "self.is_voter = True",
        "commitment by majority",
        "a removed leader ends",
    ),
    fault_of(
        "a removed leader leads on",
        "leader:Leader.advance_commit",
        "state.membership.is_latest_committed and not self.is_voter",
        "False",
        "a removed leader ends",
    ),
    # Snapshots.
    fault_of(
        "a snapshot without its configuration",
        "snapshot_policy:SnapshotPolicy.take",
        "configuration=placed.configuration,",
        "configuration=type(placed.configuration)(),",
        "a snapshot carries its configuration",
    ),
    fault_of(
        "a snapshot with a configuration newer than its index",
        "snapshot_policy:SnapshotPolicy.take",
        "placed = state.membership.applied\n"
        '    invariant(placed.index <= index, "a snapshot\'s configuration is not newer than it is")',
        "placed = state.membership.latest",
        "a snapshot carries its configuration",
    ),
    fault_of(
        "a snapshot of a state machine that is not at rest",
        "machine:Machine.take_ready",
        "snapshots.is_due and state.applied_index == state.handed_index",
        "snapshots.is_due",
        "a snapshot is of what was applied",
        world={"apply_s": 0.005, "snapshot_every_s": 0.3, "client_every_s": 0.02},
        raft={"snapshot_threshold": 4, "snapshot_interval_s": 0.1},
    ),
    fault_of(
        "a restart without the snapshot's configuration",
        "state:State._initial_membership",
        "if snapshot:",
        "if False:",
        "the configuration in force",
    ),
    fault_of(
        "what was applied is forgotten",
        "state:State.__init__",
        "max(initial.applied_index, self.log.snapshot_index)",
        "self.log.snapshot_index",
        "apply in order",
        "commit never goes back",
    ),
    fault_of(
        "a snapshot in the place of a newer log",
        "snapshot_policy:SnapshotPolicy.on_stored",
        "if agrees and not state.is_disputed:",
        "if False:",
        "acknowledged entries stay",
        first_seed=1180,
    ),
    fault_of(
        "a stale tail stays over a snapshot",
        "snapshot_policy:SnapshotPolicy.on_stored",
        "state.log.term(meta.index) == meta.term and ",
        "",
        "the core never raises",
        "a log agrees with its snapshot",
        first_seed=38,
    ),
    fault_of(
        "a stored snapshot is not judged again by its term",
        "snapshot_policy:SnapshotPolicy.on_stored",
        "if installing.term != state.term:",
        "if False:",
        "a snapshot is its leader's",
        within_seeds=200,
    ),
    fault_of(
        "entries are handed out that an adopted snapshot holds",
        "snapshot_policy:SnapshotPolicy._adopt",
        "state.commit_index = state.handed_index = state.applied_index",
        "state.commit_index = state.applied_index",
        "apply in order",
        "log reader",
        "the core never raises",
    ),
    fault_of(
        "a second snapshot beside the first",
        "replication:Replication.send_snapshot",
        "self.is_installing = True",
        "pass",
        "one snapshot at a time",
        "timers",
    ),
    # Compaction.
    fault_of(
        "compaction past what was applied",
        "snapshot_policy:SnapshotPolicy._compact",
        "min(log.snapshot_index, ",
        "min(log.last_index, ",
        "compaction behind a snapshot",
        with_=(_NO_INVARIANT_AT_COMPACTION,),
    ),
    fault_of(
        "compaction before the snapshot is durable",
        "snapshot_policy:SnapshotPolicy.take",
        "self._taking = ready.take_snapshot = SnapshotMeta(",
        "state.log.cover(index, term)\n    self._compact(None)\n"
        "    self._taking = ready.take_snapshot = SnapshotMeta(",
        "compaction behind a snapshot",
        first_seed=4,
    ),
    fault_of(
        "compaction past a snapshot on its way",
        "leader:Leader.oldest_snapshot_sent",
        "min((meta.index for meta in pinned if meta is not None), default=None)",
        "None",
        "compaction keeps what follows a snapshot on its way",
        world={"slow_snapshot": 0.5, "crash_every_s": 1.0, "client_every_s": 0.02},
        raft={"snapshot_threshold": 4, "snapshot_interval_s": 0.1, "trailing_logs": 0},
    ),
    # Leadership transfer.
    fault_of(
        "TimeoutNow is obeyed whoever sends it",
        "machine:Machine._answer_timeout_now",
        "peer != state.term_leader or ",
        "",
        "TimeoutNow from the term's leader only",
    ),
    fault_of(
        "TimeoutNow before the target has the whole log",
        "leader:Leader._continue_transfer",
        "transfer.is_confirmed and peer.match_index == self._state.log.last_index",
        "transfer.is_confirmed",
        "TimeoutNow at match = last",
        first_seed=15,
    ),
    fault_of(
        "every campaign overrides the leader",
        "machine:Machine._continue_campaign",
        "self._begin_election(is_transfer=False)",
        "self._begin_election(is_transfer=True)",
        "the transfer flag is for one round",
    ),
    fault_of(
        "a transfer has no end",
        "machine:Machine.handle_timer",
        "now >= state.transfer.deadline",
        "False",
        "a transfer ends",
        "timers",
    ),
    fault_of(
        "proposals are refused after a transfer",
        "state:State.end_transfer",
        "self.transfer = None",
        "pass",
        "a transfer blocks nobody",
        "transfers",
    ),
)
