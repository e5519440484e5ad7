"""How a leader sends snapshots: to which peers, when again, and what it delays."""

import pytest

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import SnapshotNotTaken
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    ErrorResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
)
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.core.status import ProgressMode
from raft_over_libp2p.types import Configuration, Index, LogType, Term
from tests.support.raft.logs import entry, ids
from tests.unit.raft_over_libp2p.core.leaders import install, installed, leader, sent
from tests.unit.raft_over_libp2p.core.solo import Solo


def keep_in_touch(solo: Solo, seconds: float, *peers: str) -> None:
    end = solo.now + seconds
    while solo.now < end:
        solo.wait(0.2)
        for peer in peers:
            for call in solo.heartbeats(peer):
                solo.respond(call, solo.success())


class TestTheSnapshot:
    def test_it_is_sent_when_the_entries_it_takes_are_gone(self) -> None:
        solo = leader()
        call = install(solo, "b")
        assert call.request == InstallSnapshotRequest(
            term=Term(4),
            leader=ids("a")[0],
            last_log_index=Index(10),
            last_log_term=Term(2),
            configuration=Configuration.of_voters(*ids("a", "b", "c")),
            configuration_index=Index(4),
            size_bytes=0,
        )
        assert solo.progress("b").mode is ProgressMode.SNAPSHOT

    def test_mixed_rule_4_only_heartbeats_go_out_beside_it(self) -> None:
        solo = leader()
        install(solo, "b")
        solo.acknowledge_all("c")
        solo.propose(b"x")
        solo.persist()
        keep_in_touch(solo, 2, "b", "c")
        assert solo.status.role is Role.LEADER
        assert solo.appends("b") == []
        assert sent(solo, "b") == []

    def test_entries_follow_when_it_is_answered(self) -> None:
        solo = leader()
        call = install(solo, "b")
        solo.respond(call, installed(solo))
        assert solo.progress("b").match_index == 10
        (append,) = solo.appends("b")
        assert append.request.prev_log_index == 10
        assert [e.index for e in append.request.entries] == [11, 12, 13, 14]

    def test_it_counts_for_no_majority_of_its_own(self) -> None:
        """The snapshot contains only committed entries."""
        solo = leader()
        solo.respond(install(solo, "b"), installed(solo))
        assert solo.status.commit_index == 10
        solo.acknowledge_all("b")
        assert solo.status.commit_index == 15

    def test_a_higher_term_in_its_answer_ends_leading(self) -> None:
        solo = leader()
        call = install(solo, "b")
        solo.respond(call, InstallSnapshotResponse(term=Term(9), success=False))
        assert (solo.status.role, solo.term) == (Role.FOLLOWER, 9)

    def test_one_that_was_refused_is_sent_again_later(self) -> None:
        solo = leader()
        solo.respond(install(solo, "b"), ErrorResponse(error="short read"))
        assert solo.progress("b").last_error == "short read"
        solo.wait(0.05)
        (again,) = sent(solo, "b")
        assert again.request.last_log_index == 10

    def test_none_is_sent_to_a_silent_peer(self) -> None:
        """The call would fail, and the next snapshot would have to be newer."""
        solo = leader()
        solo.acknowledge_all("c")
        solo.respond(install(solo, "b"), ErrorResponse(error="busy"))
        for _ in range(15):
            keep_in_touch(solo, 0.1, "c")
            for call in sent(solo, "b"):
                solo.respond(call, ErrorResponse(error="busy"))
        keep_in_touch(solo, 2, "c")
        assert sent(solo, "b") == []
        solo.respond(solo.heartbeats("b")[-1], solo.success())
        assert len(sent(solo, "b")) == 1

    def test_mixed_rule_12_entries_after_one_on_its_way_stay(self) -> None:
        """Rule 12: the peer needs these entries after the snapshot."""
        solo = leader()
        call = install(solo, "b")
        solo.acknowledge_all("c")
        assert solo.take_snapshot().index == 15
        assert solo.status.first_index == 11
        solo.respond(call, installed(solo))
        solo.acknowledge_all("b")
        assert solo.progress("b").match_index == 15
        solo.propose(b"x")
        solo.persist()
        solo.acknowledge_all("b")
        assert solo.take_snapshot().index == 16
        assert solo.status.first_index == 17


class TestRule4AnUnknownOutcome:
    """Rule 4: a late or repeated InstallSnapshot undoes newer entries of a Go follower."""

    def failed(self) -> Solo:
        solo = leader()
        solo.acknowledge_all("c")
        solo.fail(install(solo, "b"))
        keep_in_touch(solo, 0.3, "b", "c")
        return solo

    def test_mixed_rule_4_a_round_trip_comes_before_entries(self) -> None:
        solo = self.failed()
        (probe,) = solo.appends("b")
        assert (probe.request.prev_log_index, probe.request.entries) == (10, ())
        assert sent(solo, "b") == []
        solo.respond(probe, solo.success())
        append, *_ = solo.appends("b")
        assert append.request.entries[0].index == 11

    def test_mixed_rule_4_a_further_snapshot_has_a_larger_index(self) -> None:
        solo = self.failed()
        (probe,) = solo.appends("b")
        solo.respond(probe, solo.reject(3))
        assert sent(solo, "b") == []
        assert solo.finish_snapshot().index == 15
        (again,) = sent(solo, "b")
        assert again.request.last_log_index == 15

    def test_mixed_rule_4_the_same_is_sent_again_when_nothing_newer_is_agreed_on(self) -> None:
        """Without this peer, there may be no majority that could commit new entries."""
        solo = leader()
        solo.fail(install(solo, "b"))
        keep_in_touch(solo, 0.3, "b", "c")
        (probe,) = solo.appends("b")
        solo.respond(probe, solo.reject(3))
        (again,) = sent(solo, "b")
        assert again.request.last_log_index == 10

    def test_the_round_trip_is_repeated_until_it_is_answered(self) -> None:
        solo = self.failed()
        (probe,) = solo.appends("b")
        solo.fail(probe)
        keep_in_touch(solo, 0.3, "b", "c")
        (again,) = solo.appends("b")
        assert (again.request.prev_log_index, again.request.entries) == (10, ())

    def test_a_silent_peer_costs_no_further_snapshots(self) -> None:
        solo = self.failed()
        for call in solo.appends("b"):
            solo.fail(call)
        keep_in_touch(solo, 5, "c")
        assert (solo.taking, sent(solo, "b")) == (None, [])


class TestRule4WhatAPeerMayHaveApplied:
    """Rule 4: a Go peer with a stale tail above its snapshot does not show what it has applied."""

    def test_mixed_rule_4_none_is_sent_that_is_older(self) -> None:
        solo = leader()
        solo.acknowledge_all("c")
        while calls := solo.appends("b"):
            solo.respond(calls[0], solo.reject(12))
        assert sent(solo, "b") == []
        assert solo.finish_snapshot().index == 15
        (call,) = sent(solo, "b")
        assert call.request.last_log_index == 15

    def test_mixed_rule_4_before_a_commit_of_its_term_a_leader_waits_an_election_timeout(
        self,
    ) -> None:
        solo = leader()
        while calls := solo.appends("b"):
            solo.respond(calls[0], solo.reject(12))
        keep_in_touch(solo, 0.8, "b", "c")
        assert sent(solo, "b") == []
        keep_in_touch(solo, 0.6, "b", "c")
        (call,) = sent(solo, "b")
        assert call.request.last_log_index == 10


def test_after_a_snapshot_that_was_not_stored_what_it_stood_for_is_sent_again() -> None:
    """The peer's disk is full, so it can store neither the entries nor the snapshot."""
    solo = leader()
    solo.acknowledge_all("b")
    solo.acknowledge_all("c")
    solo.propose(b"x")
    solo.persist()
    solo.acknowledge_all("c")
    for _ in range(2):
        solo.respond(solo.appends("b")[-1], solo.reject(15, storage=True))
        keep_in_touch(solo, 0.2, "c")
    assert solo.finish_snapshot().index == 16
    (call,) = sent(solo, "b")
    solo.respond(call, InstallSnapshotResponse(term=solo.term, success=False))
    keep_in_touch(solo, 0.2, "b", "c")
    assert [call.request.last_log_index for call in sent(solo, "b")] == [16]


def test_no_ops_wait_for_room_among_what_is_uncommitted(monkeypatch: pytest.MonkeyPatch) -> None:
    solo = leader()
    solo.acknowledge_all("c")
    solo.respond(install(solo, "b"), installed(solo))
    (append,) = solo.appends("b")
    solo.propose(b"x" * 100)
    monkeypatch.setattr(limits, "MAX_UNCOMMITTED_BYTES", 300)
    solo.respond(append, solo.reject(25))
    assert solo.status.last_index == 16
    solo.persist()
    solo.acknowledge_all("c")
    solo.turn()
    assert solo.status.last_index == 26


class TestRule15AStaleTailOverASnapshot:
    """Rule 15: a Go follower with a stale tail above its snapshot rejects all entries forever."""

    def refused(self, last_log: int) -> Solo:
        """Return a leader whose snapshot b has installed. After that, b rejects all entries."""
        solo = leader()
        solo.acknowledge_all("c")
        solo.respond(install(solo, "b"), installed(solo))
        (append,) = solo.appends("b")
        solo.respond(append, solo.reject(last_log))
        for _ in range(5):
            # The leader probes the last entries of b. None of them matches.
            for asked in solo.appends("b"):
                solo.respond(asked, solo.reject(last_log))
        return solo

    def test_what_it_holds_above_the_snapshot_may_be_ours_and_is_asked_for_once(self) -> None:
        """The acknowledgement may be lost, and in a cluster of two nothing is committed without this peer."""
        solo = leader()
        solo.acknowledge_all("c")
        solo.respond(install(solo, "b"), installed(solo))
        (append,) = solo.appends("b")
        solo.respond(append, solo.reject(14))
        (asked,) = solo.appends("b")
        assert (14, ()) == (asked.request.prev_log_index, asked.request.entries)
        solo.respond(asked, solo.success(14))
        assert solo.progress("b").match_index == 14

    def test_mixed_rule_15_a_snapshot_behind_its_last_entry_is_sent(self) -> None:
        solo = self.refused(12)
        assert solo.appends("b") == []
        assert solo.finish_snapshot().index == 15
        (call,) = sent(solo, "b")
        assert call.request.last_log_index == 15

    def test_mixed_rule_15_no_ops_are_appended_until_the_log_outgrows_it(self) -> None:
        solo = self.refused(25)
        solo.persist()
        solo.acknowledge_all("c")
        assert solo.status.last_index == 26
        assert {e.type for e in solo.committed[-10:]} == {LogType.NOOP}
        assert solo.finish_snapshot().index == 26
        (call,) = sent(solo, "b")
        assert call.request.last_log_index == 26
        solo.respond(call, installed(solo))
        assert solo.progress("b").match_index == 26

    def test_a_long_tail_is_outgrown_in_parts(self) -> None:
        solo = self.refused(15 + 2000)
        assert solo.status.last_index == 15 + limits.MAX_APPLY_BATCH_ENTRIES
        solo.turn()
        assert solo.status.last_index == 15 + 2000 + 1

    def test_a_tail_beyond_all_reason_is_told_to_the_operator(self) -> None:
        solo = self.refused(2**40)
        assert solo.status.last_index == 15
        assert solo.alarms("says that its log ends at entry 1099511627776")

    def test_mixed_rule_15_two_storage_rejects_at_one_place_ask_for_a_snapshot(self) -> None:
        """The peer's log has a gap there."""
        solo = leader()
        solo.acknowledge_all("c")
        (call,) = solo.appends("b")
        solo.respond(call, solo.reject(18, storage=True))
        keep_in_touch(solo, 0.2, "c")
        (again,) = solo.appends("b")
        assert again.request.prev_log_index == call.request.prev_log_index
        solo.respond(again, solo.reject(18, storage=True))
        solo.persist()
        solo.acknowledge_all("c")
        keep_in_touch(solo, 0.2, "c")
        solo.respond(solo.appends("b")[-1], solo.reject(18, storage=True))
        assert solo.finish_snapshot().index == 19
        (snapshot,) = sent(solo, "b")
        assert snapshot.request.last_log_index == 19

    def test_a_peer_without_space_whose_entry_it_takes_is_sent_entries_for_ever(self) -> None:
        """In a cluster of two, the leader cannot commit a newer snapshot's entries without this peer."""
        solo = leader("a", "b")
        solo.persist()
        solo.acknowledge_all("b")
        solo.propose(b"x")
        solo.persist()
        for _ in range(4):
            solo.respond(solo.appends("b")[0], solo.reject(15, storage=True))
            keep_in_touch(solo, 0.2, "b")
        solo.acknowledge_all("b")
        assert solo.status.commit_index == 16

    def test_who_knows_an_acknowledged_entry_no_more_is_asked_for_its_last(self) -> None:
        """The peer's own snapshot covers the acknowledged entry. Responses for later entries were lost."""
        solo = leader("a", "b")
        solo.persist()
        solo.acknowledge_all("b")
        solo.propose(b"x", b"y")
        solo.persist()
        for call in solo.appends("b"):
            solo.fail(call)
        keep_in_touch(solo, 0.2, "b")
        for call in solo.appends("b"):
            solo.respond(call, solo.reject(17))
        keep_in_touch(solo, 0.2, "b")
        call = solo.appends("b")[0]
        assert call.request.prev_log_index == 17
        solo.respond(call, solo.success())
        assert solo.status.commit_index == 17

    def test_one_storage_reject_is_a_passing_trouble(self) -> None:
        solo = leader()
        solo.acknowledge_all("c")
        solo.respond(solo.appends("b")[0], solo.reject(18, storage=True))
        keep_in_touch(solo, 0.2, "c")
        (call,) = solo.appends("b")
        solo.respond(call, solo.success())
        solo.propose(b"x")
        solo.respond(solo.appends("b")[0], solo.reject(18, storage=True))
        assert (solo.taking, sent(solo, "b")) == (None, [])

    def test_who_refuses_the_very_first_entry_gets_a_snapshot(self) -> None:
        """Rule 11: a follower whose snapshot was never committed rejects all entries."""
        solo = Solo("a", "b", "c", log=[entry(2, 1)])
        solo.lead_with_commit("c")
        for _ in range(3):
            for call in solo.appends("b"):
                solo.respond(call, solo.reject(0))
        assert solo.finish_snapshot().index == 3
        assert len(sent(solo, "b")) == 1

    def test_a_snapshot_that_cannot_be_taken_is_not_tried_at_once_again(self) -> None:
        solo = self.refused(12)
        solo.taking = None
        solo.machine.handle(SnapshotNotTaken(Index(15), "no space left"), solo.now)
        solo.turn()
        keep_in_touch(solo, 20, "b", "c")
        assert solo.taking is None


class TestRule17OneVoterAtATime:
    def test_mixed_rule_17_a_second_voter_waits_when_the_rest_is_no_quorum(self) -> None:
        solo = leader()
        first = install(solo, "b")
        solo.respond(solo.appends("c")[0], solo.reject(3))
        assert sent(solo, "c") == []
        solo.respond(first, installed(solo))
        assert len(sent(solo, "c")) == 1

    def test_mixed_rule_17_it_does_not_wait_when_the_rest_is_a_quorum(self) -> None:
        solo = leader("a", "b", "c", "d", "e")
        install(solo, "b")
        install(solo, "c")
        solo.respond(solo.appends("d")[0], solo.reject(3))
        assert sent(solo, "d") == []

    def test_a_nonvoter_waits_for_nobody(self) -> None:
        solo = leader()
        solo.acknowledge_all("c")
        solo.change(ChangeKind.ADD_NONVOTER, "n")
        install(solo, "b")
        solo.respond(solo.appends("n")[0], solo.reject(0))
        assert len(sent(solo, "n")) == 1


def test_appends_and_snapshots_are_never_mixed_up() -> None:
    solo = leader()
    call = install(solo, "b")
    solo.respond(call, solo.success())
    assert solo.progress("b").match_index == 0
    assert "another RPC" in solo.progress("b").last_error
    assert not [c for c in solo.calls if isinstance(c.request, AppendEntriesRequest) and c is call]


def test_commit_index_does_not_replace_the_probe_after_a_lost_snapshot() -> None:
    """An acknowledgement at the match index would let an idle leader assume that the snapshot arrived."""
    solo = leader()
    solo.acknowledge_all("b")
    solo.acknowledge_all("c")
    solo.propose(b"x")
    solo.persist()
    solo.acknowledge_all("c")
    for _ in range(2):
        solo.respond(solo.appends("b")[-1], solo.reject(15, storage=True))
        keep_in_touch(solo, 0.2, "c")
    assert solo.finish_snapshot().index == 16
    (call,) = sent(solo, "b")

    solo.fail(call)
    solo.fail(solo.heartbeats("b")[0])  # The peer may have restarted, so the commit index is due.
    solo.now += 0.2  # Both timers expire in one turn.
    solo.wait(0.01)

    assert {16} == {each.request.prev_log_index for each in solo.appends("b")}
