"""Removes one safeguard of the server at a time. The simulation must notice each."""

from dataclasses import replace
from functools import partial

from raft_over_libp2p import RaftConfig
from tests.simulation.core.faults import Fault, fault_of
from tests.simulation.core.slow_disk_faults import IMPATIENT_LEADER, STUBBORN_LEADER
from tests.simulation.server import bursts, forks, lost_files, small_disks
from tests.simulation.server.seeds import run_seed

_fault = partial(fault_of, package="raft_over_libp2p")

_LOST = ("no write is lost", "reads are linearisable", "in sync is true", "no server fails")
"""How a lost write shows first. An invariant of the core may stop the server that has it."""
_MIXED = ("clusters stay apart", *_LOST)


def _world(*moves: str, **fields: object) -> dict[str, object]:
    """Return the fields of a profile in which few seeds are enough."""
    return {"size": 3, "founders": 1, "calm_s": 4, "is_private": True, "moves": moves} | fields


_KEY_ONLY = {"member_file_survives": 0}
_RECOVERED = {"size": 5, "faults_s": 0, "recoveries": 1}
_FORKED = _world("crash", faults_s=0, forks=True)
_BURSTS = _world("crash", faults_s=0, bursts=True, delay_s=0.002, disk_s=0)
_LOST_FILES = _world("crash", faults_s=0, lost_files=True)
_SMALL_DISKS = _world("crash", faults_s=0, small_disks=True, raft=RaftConfig())
_SLOW_CATCH_UP = {
    "delay_s": 0.025,
    "raft": RaftConfig(max_append_entries=1, max_inflight_appends=1),
}

FAULTS = (
    _fault(
        "a wiped voter votes",
        "gate.standing:Standing.check_inbound",
        "await self._check_candidate(peer, request)",
        '""',
        *_LOST,
        first_seed=14,
        world=_world("wipe_witness", member_file_survives=1, pause_s=3),
    ),
    _fault(
        "a voter with only its key votes after the first election",
        "gate.standing:Standing._may_elect",
        "end <= FIRST_ENTRY and not has_run",
        "True",
        *_LOST,
        world=_world("wipe_witness", **_KEY_ONLY, pause_s=3),
    ),
    _fault(
        "a wiped voter votes before it has caught up",
        "gate.standing:Standing._may_elect",
        "end >= self.record.floor",
        "True",
        *_LOST,
        world=_world("wipe_witness", **_KEY_ONLY, **_SLOW_CATCH_UP, pause_s=3),
    ),
    _fault(
        "any candidate counts as a sole voter that grew",
        "gate.standing:Standing._is_second_voter",
        "are_two and self._grew_in == core.last_log_term and ",
        "",
        *_LOST,
        world=_world("wipe_witness", **_KEY_ONLY, pause_s=3),
    ),
    _fault(
        "a second voter without a log elects nobody",
        "gate.standing:Standing._is_second_voter",
        "return are_two",
        "return False",
        "progress",
        world=_world("partition", size=2, calm_s=0, adds_directly=1, pause_s=0.5, faults_s=4),
    ),
    _fault(
        "a leader that nobody confirmed admits a wiped voter",
        "gate.admission:is_confirmed_without",
        " and len(silent) < core.configuration.quorum()",
        "",
        *_LOST,
        world=_world("wipe_elector", **_KEY_ONLY, pause_s=3),
    ),
    _fault(
        "a wiped sole founder founds again",
        "storage.cluster_store:ClusterStore.check_may_found",
        "self.member_of is not None",
        "False",
        *_LOST,
        "a restart removes nothing",  # The wiped founder's changes() yields an empty state.
        world=_world("wipe", "partition", member_file_survives=1, pause_s=0.5, reaction_s=6),
    ),
    _fault(
        "no member file is written",
        "storage.cluster_store:ClusterFiles.save",
        'self._write_outside(self.member_file.path, data, "loss")',
        "pass",
        "a member has its file",
        world=_world("wipe"),
    ),
    _fault(
        "a second cluster ignores its old one",
        "gate.standing:Standing._is_claim",
        "if greeting is not None and (",
        "if True or (",
        "a second cluster stops",
        world=_world("wipe", **_KEY_ONLY),
    ),
    _fault(
        "a founder does not recognise the ID that its key created",
        "gate.standing:Standing._is_claim",
        "if greeting is not None and (",
        "if not self._is_trusted(peer) or greeting is not None and (",
        "a second cluster stops",
        world=_world("wipe", **_KEY_ONLY, is_private=False),
    ),
    _fault(
        "a wiped joint founder bootstraps again",
        "raft.founding:Founding.advance",
        "raise ClusterExists(driver.folder.path, driver.folder.server_id, peer)",
        "driver.bootstrap(self._founders)",
        *_LOST,
        world=_world("wipe_witness", **_KEY_ONLY, founders=3, pause_s=3),
    ),
    _fault(
        "join accepts the log of another cluster",
        "gate.identity:is_foreign",
        "if not own.cluster_id or",
        "if True or",
        *_MIXED,
        world=_world("swap_folder", calm_s=0, pause_s=0.3, faults_s=2, **_KEY_ONLY),
    ),
    _fault(
        "a member with a foreign folder gets entries",
        "gate.standing:Standing._check_cluster",
        "self.mismatch(peer)",
        '""',
        *_MIXED,
        world=_world("swap_folder", **_KEY_ONLY, pause_s=2, reaction_s=9),
    ),
    _fault(
        "a missing ID is a mismatch",
        "gate.identity:is_foreign",
        "not own.cluster_id or not other.cluster_id or ",
        "",
        "no false mismatch",
        world=_world("downgrade"),
    ),
    _fault(
        "a leader settles an ID that others lack",
        "gate.identity:is_unanimous",
        "return all(",
        "return True or all(",
        "no false mismatch",
        "no false loss",
        world=_world(
            "crash_new_leader", founders=3, calm_s=0, delay_s=0.05, pause_s=0.1, faults_s=3
        ),
    ),
    _fault(
        "members do not take the ID of their leader",
        "gate.identity:merged",
        "if takes else",
        "if False else",
        "one cluster ID",
        world=_world("downgrade"),
    ),
    _fault(
        "a crash before the first entry counts as a loss",
        "gate.standing:Standing.__init__",
        "self.record.floor is None",
        "True",
        "no false loss",
        first_seed=12,
        world=_world("crash_while_writing", size=5, calm_s=0, pause_s=0.2, faults_s=6),
    ),
    _fault(
        "in sync at the server's own commit index",
        "raft.syncing:wait_for_sync",
        "await _leader_commit_index(driver)",
        "driver.core_status().commit_index",
        "in sync is true",
        world=_world("crash", **_SLOW_CATCH_UP),
    ),
    _fault(
        "a read does not wait for its index",
        "raft.raft:Raft.read_index",
        "await self.wait_applied(index, timeout_s=math.inf)",
        "pass",
        "reads are linearisable",
        world=_world("crash", **_SLOW_CATCH_UP),
    ),
    _fault(
        "a forwarded batch is appended twice",
        "raft.forwarded:ForwardedBatches.append",
        "requests.find(request_id) is None",
        "True",
        "no write is doubled",
        first_seed=50,
        within_seeds=300,
        world=_world("partition", pause_s=1.5),
    ),
    _fault(
        "a forwarded batch without a response is not done",
        "raft.forwarding:Forwarder._on_refusal",
        "if batch.is_in_doubt:",
        "if False:",
        "no write is doubled",
        "not done is true",
        world=_world("partition", pause_s=1.5),
    ),
    _fault(
        "a proposal outlives its timeout",
        "raft.pending:PendingProposals._expire_due",
        "proposal.set_error(proposal.timeout_error())",
        "pass",
        "every call ends",
        world=_world("partition"),
    ),
    _fault(
        "an observer waits after the shutdown",
        "raft.published:PublishedState.end",
        "observer.end()",
        "pass",
        "every call ends",
        world=_world("stop"),
    ),
    _fault(
        "a snapshot call outlives its server",
        "raft.driver:Driver._fail_callers",
        "self.snapshots.fail_all(why)",
        "pass",
        "every call ends",
        world=_world("stop", disk_s=0.3, pause_s=0.5),
    ),
    _fault(
        "a full disk is never tried again",
        "raft.driver:Driver._take_input",
        "self.disk_writer.probe()",
        "pass",
        "progress",
        world=_world("fill_disk"),
    ),
    _fault(
        "heartbeats are spaced by the heartbeat timeout alone",
        "core.leader:heartbeat_interval_s",
        "return min(",
        "return config.heartbeat_timeout_s / 10 or min(",
        "a healthy cluster keeps its leader",
        world=_world("crash", faults_s=0, timeout_spread=12),
    ),
    _fault(
        "the round trip shortens the lease",
        "core.leader:Leader._counts",
        "peer.contact = state.now",
        "peer.contact = max(peer.contact, sent_at)",
        "a healthy cluster keeps its leader",
        "progress",
        world=_world("crash", faults_s=0, timeout_spread=1.5, delay_s=0.15),
    ),
    _fault(
        "a recovery keeps the term",
        "raft.recover_cluster:recover_cluster",
        " + TERM_GAP",
        "",
        *_LOST,
        first_seed=16,
        world=_world("crash", **_RECOVERED),
    ),
    _fault(
        "a majority of the survivors elects a leader",
        "gate.survivors:Survivors._absent",
        "if not absent:",
        "if True:",
        *_LOST,
        first_seed=23,
        world=_world("crash", **_RECOVERED),
    ),
    _fault(
        "survivors elect a log that is not the newest",
        "gate.survivors:Survivors.refusal",
        "if is_newest else",
        "if True else",
        *_LOST,
        world=_world("crash", **_RECOVERED),
    ),
    _fault(
        "a survivor keeps a snapshot that the cluster contradicts",
        "core.forks:compare_term",
        "state.is_disputed = True",
        "pass",
        *_LOST,
        "progress",
        world=_world("crash", **_RECOVERED),
    ),
    fault_of(
        "a running voter is removed although the others are no majority",
        "majority_rule:check_change",
        "if len(working) < majority(len(voters)):",
        "if False:",
        "writes go on",
        package="node.consensus",
        world=_world("crash", faults_s=0, shrinks=True),
    ),
    _fault(
        "a server with the mark of a fork starts",
        "gate.admission:record_at_start",
        "store.check_no_fork()",
        "pass",
        forks.KEPT,
        world=_FORKED,
    ),
    _fault(
        "entries of one term are not compared",
        "core.forks:compare_entries",
        "_has_other_command(state, entry)",
        "False",
        forks.NOTICED,
        *_LOST,
        world=_FORKED,
    ),
    _fault(
        "a disputed snapshot is replaced without a trace",
        "raft.driver:Driver._process",
        "ready.fork or ready.is_contradicted",
        "ready.fork",
        forks.NOTICED,
        world=_FORKED,
    ),
    *(
        replace(fault, world=_world("crash", faults_s=0, slow_disks=True))
        for fault in (IMPATIENT_LEADER, STUBBORN_LEADER)
    ),
    _fault(
        "entries that are held back have no timer",
        "core.replication:Replication.send_entries",
        "self.entries_at = due",
        "pass",
        bursts.PROMPT,
        world=_BURSTS,
    ),
    _fault(
        "a stalled follower stays the needed one",
        "core.leader:Leader.advance_commit",
        "peer.match_index >= index",
        "peer is self.voters[0]",
        bursts.PROMPT,
        world=_BURSTS,
    ),
    _fault(
        "a condition ignores the entries that are not applied",
        "raft.conditions:unapplied_commands",
        "entry.type is LogType.COMMAND",
        "False",
        "conditions hold",
        world=_world("crash", delay_s=0.025),
    ),
    _fault(
        "a response reports a commit when it has waited long enough",
        "raft.forwarded:ForwardedBatches.release",
        "term == core.term and last_index <= core.commit_index",
        "last_index <= core.commit_index or now >= until",
        *_LOST,
        world=_BURSTS | {"size": 5},
    ),
    _fault(
        "a subscriber starts before the log is replayed",
        "raft.replay:Replay.wait",
        "while not self.is_over:",
        "driver.synced_with = driver.published.leader_changed\n    while False:",
        "a restart removes nothing",
        world=_world("crash"),
    ),
    _fault(
        "a write to a deleted file is acknowledged",
        "storage.log_store:SegmentedLog._append_batch",
        "self.check_files()",
        "pass",
        lost_files.UNACKNOWLEDGED,
        world=_LOST_FILES,
    ),
    _fault(
        "an idle server does not look at its files",
        "raft.driver:Driver._take_input",
        "self.files.check(now)",
        "self.files.check_at = math.inf",
        lost_files.KEPT,
        world=_LOST_FILES,
    ),
    _fault(
        "a lost snapshot is not replaced",
        "core.snapshot_policy:SnapshotPolicy.bound_log",
        "self._is_lost or ",
        "",
        "no server fails",
        world=_LOST_FILES,
    ),
    _fault(
        "trailing entries count only by their number",
        "core.snapshot_policy:SnapshotPolicy._compact",
        "log.last_before_tail(trailing_bytes)",
        "0",
        small_disks.BOUNDED,
        world=_SMALL_DISKS,
    ),
)


def search(fault: Fault) -> tuple[str, int]:
    """Return which of its checks finds ``fault``, or an empty text, and the last seed that ran."""
    with fault.seeded():
        for seed in range(fault.first_seed, fault.first_seed + fault.within_seeds):
            violation = run_seed(seed, **fault.world).violation
            if violation and violation.checker in fault.caught_by:
                return violation.checker, seed
    return "", seed
