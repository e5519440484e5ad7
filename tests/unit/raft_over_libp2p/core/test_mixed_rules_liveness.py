"""The rules for the liveness of clusters with Python and Go peers."""

import pytest

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    ErrorResponse,
    InstallSnapshotResponse,
    RequestPreVoteRequest,
    RequestPreVoteResponse,
    RequestVoteRequest,
    TimeoutNowRequest,
    TimeoutNowResponse,
)
from raft_over_libp2p.core.ready import Alarm, HardState, Role
from raft_over_libp2p.errors import NotLeader
from raft_over_libp2p.types import ServerID, Term
from tests.support.raft.logs import configuration_entry, entry
from tests.unit.raft_over_libp2p.core.cluster import Cluster
from tests.unit.raft_over_libp2p.core.solo import (
    Solo,
    append,
    heartbeat,
    prevote_request,
    snapshot,
    vote_request,
)


def request_of(call) -> AppendEntriesRequest:
    assert isinstance(call.request, AppendEntriesRequest)
    return call.request


class TestRule14CandidatesWeDoNotKnow:
    def test_a_blank_voter_votes_for_who_bootstrapped(self) -> None:
        """Rule 14 (a): a server with an empty log votes at once."""
        solo = Solo(blank=True)
        assert solo.answered("g", prevote_request(2, (1, 1))).granted
        assert solo.answered("g", vote_request(2, (1, 1))).granted

    def test_a_newer_log_counts_after_two_quiet_election_timeouts(self) -> None:
        """Rule 14 (b): a and b add d. b commits this with d, and crashes. Then d must be able to win."""
        solo = Solo("a", "b")
        solo.answered("b", heartbeat(1))
        solo.wait(2.1)
        assert solo.answered("d", prevote_request(9, (2, 1))).granted
        assert solo.answered("d", vote_request(9, (2, 1))).granted

    def test_not_before_that(self) -> None:
        """Rule 14: the voter must be without a leader for two election timeouts."""
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        solo.wait(1.9)
        assert not solo.answered("d", prevote_request(9, (2, 1))).granted
        assert not solo.answered("d", vote_request(9, (2, 1))).granted
        assert solo.term == 1

    def test_an_equal_log_never_counts(self) -> None:
        """Rule 14: a removed server's log is never strictly newer than one that contains its removal."""
        solo = Solo("a", "b", "c")
        solo.wait(10)
        before = solo.term
        assert not solo.answered("d", prevote_request(9, (1, 1))).granted
        response = solo.answered("d", vote_request(9, (1, 1)))
        assert not response.granted
        assert solo.term == before

    def test_a_nonvoter_here_that_was_promoted_since_can_win(self) -> None:
        """Thesis 4.1: a vote does not depend on the voter's configuration, which may be outdated."""
        solo = Solo("a", "b", nonvoters=["n"])
        solo.wait(2.1)
        assert solo.answered("n", prevote_request(9, (2, 1))).granted
        assert solo.answered("n", vote_request(9, (2, 1))).granted

    def test_a_nonvoter_whose_log_is_no_newer_cannot(self) -> None:
        solo = Solo("a", "b", nonvoters=["n"])
        solo.wait(2.1)
        assert not solo.answered("n", prevote_request(9, (1, 1))).granted
        assert not solo.answered("n", vote_request(9, (1, 1))).granted

    def test_a_shouting_stranger_moves_no_term(self) -> None:
        """Rule 14: an unknown candidate does not change the term of a server that has a leader."""
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        solo.answered("d", vote_request(77, (99, 76), transfer=True))
        assert solo.term == 1

    def test_the_cluster_of_three_lives_on_without_the_server_that_added(self) -> None:
        """Rule 14 (b) with three servers."""
        cluster = Cluster(["a", "b"], blank=["d"])
        a, b, d = cluster["a"], cluster["b"], cluster["d"]
        added = configuration_entry(2, 1, "a", "b", "d")
        for node in (a, d):
            node.log.kept = [configuration_entry(1, 1, "a", "b"), added]
            node.hard_state = HardState(Term(1))
            cluster.restart(node.server_id)
        cluster.crash("a")
        leader = cluster.leader()
        assert leader is d
        cluster.run(0.1)
        assert b.machine.status(cluster.now).leader == "d"


class TestRule16AnOlderSnapshot:
    def test_it_succeeds_and_changes_nothing(self) -> None:
        """Rule 16: if the follower refused, a Go leader would send the snapshot again forever."""
        solo = Solo("a", "b", "c", log=[entry(2, 1), entry(3, 1)])
        solo.answered("b", append(1, (3, 1), commit=3))
        before = solo.status

        response = solo.answered("b", snapshot(1, (2, 1)))

        assert response == InstallSnapshotResponse(term=Term(1), success=True)
        assert solo.status == before

    def test_one_of_an_old_term_is_refused(self) -> None:
        solo = Solo("a", "b", "c", term=5)
        response = solo.answered("b", snapshot(4, (9, 1)))
        assert response == InstallSnapshotResponse(term=Term(5), success=False)

    def test_one_of_a_newer_term_moves_ours(self) -> None:
        solo = Solo("a", "b", "c", log=[entry(2, 1)])
        solo.answered("b", append(1, (2, 1), commit=2))
        assert solo.answered("b", snapshot(6, (2, 1))).success
        assert solo.hard_state.term == 6


class TestRule17Heartbeats:
    def test_they_are_calls_of_their_own_and_carry_nothing(self) -> None:
        """Rule 17: Go sends heartbeats in exactly this form."""
        solo = Solo("a", "b", "c")
        solo.lead()
        assert request_of(solo.heartbeats("b")[0]) == AppendEntriesRequest(
            term=Term(2), leader=ServerID("a"), entries=None
        )

    def test_they_go_out_while_appends_wait(self) -> None:
        """Rule 17: pending appends do not delay heartbeats."""
        solo = Solo("a", "b", "c")
        solo.lead()
        solo.heartbeats("b")
        solo.wait(0.4)
        assert len(solo.heartbeats("b")) >= 2

    def test_one_is_answered_while_a_write_is_pending(self) -> None:
        """Rule 17: a heartbeat of the current term always succeeds, even if the disk is full."""
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        solo.ask("b", append(1, (1, 1), [entry(2, 1)]))
        solo.wait(30)
        response = solo.replies[solo.ask("b", heartbeat(1))]
        assert response.success

    def test_one_of_an_older_term_is_refused_while_an_empty_servers_write_is_pending(self) -> None:
        solo = Solo(blank=True)
        solo.answered("b", heartbeat(5))
        solo.ask("b", append(5, (9, 5)))

        assert solo.ask("c", heartbeat(4, leader="c")) in solo.replies

    def test_one_commits_nothing(self) -> None:
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        assert solo.status.commit_index == 0

    @pytest.mark.slow
    def test_a_silent_peer_gathers_a_bounded_number(self) -> None:
        solo = Solo("a", "b", "c", "d")
        solo.lead()
        for _ in range(500):
            solo.time_out()
            for peer in "bc":
                for call in solo.heartbeats(peer):
                    solo.respond(call, solo.success())
        assert solo.status.role is Role.LEADER
        assert len(solo.heartbeats("d")) == 64


class TestRule20VotesOfNonvoters:
    def test_a_nonvoter_candidate_moves_the_term_and_gets_no_vote(self) -> None:
        """Rule 20: Go peers do the same."""
        solo = Solo("a", "b", nonvoters=["n"])
        solo.wait(0.5)
        response = solo.answered("n", vote_request(6, (9, 5)))
        assert not response.granted
        assert response.term == 6
        assert solo.hard_state == HardState(Term(6))

    def test_not_while_a_leader_is_heard(self) -> None:
        """Rule 20: this applies only to servers without a leader."""
        solo = Solo("a", "b", nonvoters=["n"])
        solo.answered("b", heartbeat(1))
        assert not solo.answered("n", vote_request(6, (9, 5))).granted
        assert solo.term == 1


class TestRule21TimeoutNow:
    def test_the_leader_of_the_term_is_obeyed_at_once(self) -> None:
        """Rule 21: the server skips the pre-vote, and sets the transfer flag."""
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        assert solo.answered("b", TimeoutNowRequest()) == TimeoutNowResponse()
        assert solo.take_calls(RequestPreVoteRequest) == []
        requests = [c.request for c in solo.take_calls(RequestVoteRequest)]
        assert len(requests) == 2
        assert all(isinstance(r, RequestVoteRequest) and r.leadership_transfer for r in requests)

    def test_it_is_remembered_after_a_timeout(self) -> None:
        """Rule 21: after an election timeout, the server still knows the leader of the term."""
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        solo.wait(2.5)
        assert solo.status.leader is None
        assert solo.answered("b", TimeoutNowRequest()) == TimeoutNowResponse()

    @pytest.mark.parametrize("peer", ["c", "d"])
    def test_anybody_else_gets_an_error(self, peer) -> None:
        """Rule 21: an error response lets a Go sender continue at once (fault 37)."""
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        assert isinstance(solo.answered(peer, TimeoutNowRequest()), ErrorResponse)
        assert solo.status.role is Role.FOLLOWER
        assert solo.term == 1

    def test_the_leader_of_a_past_term_gets_an_error(self) -> None:
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        solo.answered("c", heartbeat(2, "c"))
        assert isinstance(solo.answered("b", TimeoutNowRequest()), ErrorResponse)

    def test_a_nonvoter_does_not_campaign(self) -> None:
        solo = Solo("b", "c", nonvoters=["a"])
        solo.answered("b", heartbeat(1))
        assert isinstance(solo.answered("b", TimeoutNowRequest()), ErrorResponse)

    def test_the_flag_lasts_one_round(self) -> None:
        """Rule 21: the server skips the pre-vote for one round only (fault 71)."""
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        solo.answered("b", TimeoutNowRequest())
        solo.take_calls(RequestVoteRequest)
        solo.wait(2.1)
        assert solo.take_calls(RequestVoteRequest) == []
        assert solo.take_calls(RequestPreVoteRequest)

    def test_a_transferring_candidate_overrides_a_heard_leader(self) -> None:
        """Thesis 3.10; rule 21: the transfer flag is valid for voters only."""
        solo = Solo("a", "b", "c", nonvoters=["n"])
        solo.answered("b", heartbeat(1))
        assert not solo.answered("n", vote_request(2, (1, 1), transfer=True)).granted
        assert solo.term == 1
        assert solo.answered("c", vote_request(2, (1, 1), transfer=True)).granted

    def test_a_repeated_request_is_granted_again(self) -> None:
        """Rule 21: the same candidate gets the vote again."""
        solo = Solo("a", "b", "c")
        assert solo.answered("c", vote_request(2, (1, 1), transfer=True)).granted
        assert solo.answered("c", vote_request(2, (1, 1), transfer=True)).granted

    def test_a_repeated_request_is_log_checked_again(self) -> None:
        """Rule 3 (fault 65): Go grants a repeated request without a check of the log."""
        solo = Solo("a", "b", "c", log=[entry(2, 1)], term=2, vote="c")
        assert not solo.answered("c", vote_request(2, (1, 1))).granted


class TestRule22Timing:
    def test_a_refused_pre_vote_round_is_repeated_soon(self) -> None:
        """Rule 22: the delay is a quarter to a half of the election timeout."""
        solo = Solo("a", "b", "c")
        while not (calls := solo.take_calls(RequestPreVoteRequest)):
            solo.time_out()
        begun = solo.now
        for call in calls:
            solo.respond(call, RequestPreVoteResponse(term=Term(1), granted=False))
        while not solo.take_calls(RequestPreVoteRequest):
            solo.time_out()
        assert 0.25 <= solo.now - begun <= 0.5

    def test_a_late_loop_rearms_once(self) -> None:
        """Rule 22: if a timer fires more than 100 ms late, it is re-armed once. A heartbeat may be queued."""
        solo = Solo("a", "b", "c")
        solo.now = solo.machine.next_timer() + 60
        solo.machine.handle_timer(solo.now)
        solo.turn()
        assert solo.status.role is Role.FOLLOWER
        assert solo.machine.next_timer() > solo.now
        solo.now = solo.machine.next_timer() + 60
        solo.machine.handle_timer(solo.now)
        assert solo.status.role is Role.CANDIDATE

    def test_a_leader_that_stood_still_asks_before_it_steps_down(self) -> None:
        solo = Solo("a", "b", "c")
        solo.lead()
        solo.calls.clear()
        solo.now += 5
        solo.machine.handle_timer(solo.now)
        solo.time_out()
        assert solo.status.role is Role.LEADER
        solo.respond(solo.heartbeats("b")[-1], solo.success())
        solo.wait(0.45)
        assert solo.status.role is Role.LEADER
        solo.wait(0.2)
        assert solo.status.role is Role.FOLLOWER

    def test_lease_counts_from_the_arrival_of_a_response(self) -> None:
        """Rule 22: the round trip does not shorten the lease, but the status includes it."""
        solo = Solo("a", "b", "c")
        solo.lead()
        (call, *_) = solo.heartbeats("b")
        solo.wait(0.45)
        solo.respond(call, solo.success())
        arrived_at = solo.now
        assert solo.status.peers[0].last_contact_s == pytest.approx(0.45)
        while solo.status.role is Role.LEADER:
            solo.time_out()
        assert solo.now - arrived_at == pytest.approx(0.5)

    @pytest.mark.parametrize(
        ("voters", "lease_s", "led_s"), [("ab", 1, 3), ("ab", 0.5, 0.5), ("abc", 1, 1)]
    )
    def test_leader_of_two_voters_extends_a_long_lease(
        self, voters: str, lease_s: float, led_s: float
    ) -> None:
        solo = Solo(*voters, config=RaftConfig(leader_lease_timeout_s=lease_s))
        solo.lead()
        began_at = solo.now
        while solo.status.role is Role.LEADER:
            solo.time_out()
        assert solo.now - began_at == pytest.approx(led_s)


class TestRule23DiskStall:
    def test_a_leader_whose_own_write_stands_still_steps_down(self) -> None:
        """Rule 23: the others have committed an entry that the leader's disk does not store."""
        solo = Solo("a", "b", "c")
        solo.lead_with_commit("b")
        solo.propose(b"x")
        for _ in range(100):
            solo.time_out()
            for peer in "bc":
                solo.acknowledge_all(peer)
                for call in solo.heartbeats(peer):
                    solo.respond(call, solo.success())
            if solo.status.role is not Role.LEADER:
                break
        assert solo.status.role is Role.FOLLOWER
        assert solo.status.term == 2
        with pytest.raises(NotLeader):
            solo.propose(b"y")

    def test_a_stalled_disk_is_named_to_a_new_leader(self) -> None:
        solo = Solo("a", "b", "c")
        solo.ask("b", heartbeat(5))
        solo.wait(7.1)
        assert solo.replies[solo.ask("b", heartbeat(5))] == ErrorResponse(error="its disk hangs")
        solo.persist()
        assert solo.answered("b", heartbeat(5)).success

    @pytest.mark.parametrize("is_voting", [False, True])
    def test_a_pre_vote_is_refused_until_the_disk_is_free_for_a_vote(self, is_voting: bool) -> None:
        solo = Solo("a", "b", "c")
        if is_voting:
            solo.ask(
                "b",
                RequestVoteRequest(
                    term=2,
                    candidate="b",
                    last_log_index=9,
                    last_log_term=1,
                    leadership_transfer=False,
                ),
            )
        else:
            solo.ask("b", append(1, (1, 1), [entry(2, 1)]))
            solo.wait(7.1)
        request = RequestPreVoteRequest(term=3, last_log_index=9, last_log_term=1)
        assert not solo.replies[solo.ask("c", request)].granted
        solo.persist()
        assert solo.answered("c", request).granted

    def test_a_slow_vote_gives_its_candidate_a_whole_election_timeout(self) -> None:
        solo = Solo("a", "b", "c")
        request = RequestVoteRequest(
            term=2, candidate="b", last_log_index=9, last_log_term=1, leadership_transfer=False
        )
        call = solo.ask("b", request)
        solo.wait(3)
        solo.time_out()
        solo.wait(0.9)

        solo.persist()
        solo.wait(0.99)

        assert solo.replies[call].granted
        assert [] == solo.calls
        solo.wait(2.1)
        assert solo.take_calls(RequestPreVoteRequest)

    def test_there_is_no_campaign_while_a_write_is_overdue(self) -> None:
        solo = Solo("a", "b", "c")
        solo.ask("b", append(1, (1, 1), [entry(2, 1)]))
        solo.wait(20)
        assert solo.calls == []
        solo.persist()
        solo.wait(2.1)
        assert solo.take_calls(RequestPreVoteRequest)

    def test_a_higher_term_ends_leading_at_once_and_its_reply_waits(self) -> None:
        solo = Solo("a", "b", "c")
        solo.lead_with_commit("b")
        solo.propose(b"x")
        call = solo.ask("c", append(8, (2, 2), leader="c"))
        assert solo.status.role is Role.FOLLOWER
        assert call not in solo.replies
        solo.persist()
        assert call in solo.replies


class TestRule24SecondLeader:
    def test_a_second_leader_in_a_term_is_refused_with_one_alarm(self) -> None:
        """Rule 24: a faulty Go peer can cause this, so it is an alarm and not an InvariantViolation."""
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        for _ in range(3):
            assert not solo.answered("c", heartbeat(1, "c")).success
            assert not solo.answered("c", append(1, (1, 1), [entry(2, 1)], leader="c")).success
        assert solo.status.leader == "b"
        assert solo.status.last_index == 1
        assert len([o for o in solo.observations if isinstance(o, Alarm)]) == 1

    def test_a_leader_refuses_another_one_in_its_own_term(self) -> None:
        solo = Solo("a", "b", "c")
        solo.lead()
        response = solo.answered("b", append(2, (1, 1), [entry(2, 2)]))
        assert not response.success
        assert solo.status.role is Role.LEADER
        assert any(isinstance(o, Alarm) for o in solo.observations)

    def test_a_conflict_with_a_committed_entry_is_refused_as_a_fork(self) -> None:
        solo = Solo("a", "b", "c", log=[entry(2, 1)])
        solo.answered("b", append(1, (2, 1), commit=2))
        assert isinstance(
            solo.answered("c", append(3, (1, 1), [entry(2, 3)], leader="c")), ErrorResponse
        )
        assert solo.log_terms == [1, 1]
        assert "contradicts" in solo.fork
