"""Membership changes: when a leader accepts them, and how servers join and leave."""

import re

import pytest

from raft_over_libp2p.core.events import SpaceFreed
from raft_over_libp2p.core.leader import TELL_REMOVED_S
from raft_over_libp2p.core.membership import Membership, PlacedConfiguration
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.core.messages import (
    AppendEntriesResponse,
    RequestPreVoteRequest,
    RequestPreVoteResponse,
    TimeoutNowRequest,
    TimeoutNowResponse,
)
from raft_over_libp2p.core.ready import ConfigurationChanged, Removed, Role
from raft_over_libp2p.errors import NotLeader, ProposalRefused
from raft_over_libp2p.types import Configuration, Index, LogType, ServerID, Term
from tests.support.raft.logs import configuration_entry, entry, ids
from tests.unit.raft_over_libp2p.core.solo import (
    Solo,
    append,
    heartbeat,
    prevote_request,
    vote_request,
)

ADD, REMOVE = ChangeKind.ADD_VOTER, ChangeKind.REMOVE_SERVER


def leader() -> Solo:
    """Return a leader of a, b and c that has committed its no-op (entry 2)."""
    solo = Solo("a", "b", "c")
    solo.lead_with_commit("b")
    return solo


def keep_b_in_touch(solo: Solo, seconds: float) -> None:
    """Advance time while b responds to heartbeats, so that the leader does not step down."""
    end = solo.now + seconds
    while solo.now < end:
        solo.wait(0.2)
        for call in solo.heartbeats("b"):
            solo.respond(call, solo.success())


def test_only_a_leader_changes_members() -> None:
    solo = Solo("a", "b", "c")
    solo.answered("b", heartbeat(2))
    with pytest.raises(NotLeader) as refused:
        solo.change(ADD, "d")
    assert refused.value.leader == "b"


def test_a_change_holds_as_soon_as_it_is_appended() -> None:
    """Thesis 4.1."""
    solo = leader()
    index = solo.change(ADD, "d")
    status = solo.status
    assert (status.configuration_index, status.configuration_committed) == (index, False)
    assert status.configuration.voters == ("a", "b", "c", "d")
    assert solo.observations[-1] == ConfigurationChanged(
        status.configuration, index, committed=False
    )
    (call,) = solo.appends("d")
    assert [e.type for e in call.request.entries] == [LogType.CONFIGURATION]


def test_a_change_comes_out_like_any_entry_when_it_is_agreed_on() -> None:
    solo = leader()
    index = solo.change(ADD, "d")
    solo.acknowledge_all("b")
    solo.persist()
    assert [e.index for e in solo.committed] == [1, 2], "two of four are no majority"
    solo.acknowledge_all("c")
    assert solo.committed[-1].index == index
    assert solo.status.configuration_committed


def test_a_second_change_waits_for_the_first() -> None:
    solo = leader()
    index = solo.change(ADD, "d")
    with pytest.raises(ProposalRefused, match=f"another membership change is open .entry {index}"):
        solo.change(ADD, "e")
    solo.persist()
    solo.acknowledge_all("b")
    solo.acknowledge_all("c")
    assert solo.change(ADD, "e") == index + 1


def test_a_change_waits_for_an_entry_of_the_leaders_own_term() -> None:
    """Ongaro 2015: this corrects a bug in the algorithm for single-server changes."""
    solo = Solo("a", "b", "c")
    solo.lead()
    with pytest.raises(ProposalRefused, match="no entry of this term is committed yet"):
        solo.change(ADD, "d")
    assert solo.status.last_index == 2


def test_mixed_rule_13_a_change_of_what_has_changed_since_is_definitely_not_applied() -> None:
    """Rule 13: a late retry whose ``prev_index`` is outdated adds nothing."""
    solo = leader()
    with pytest.raises(
        ProposalRefused, match=re.escape("configuration changed since 7 (latest is 1)")
    ):
        solo.change(ADD, "d", prev=7)
    assert solo.status.last_index == 2
    assert solo.change(ADD, "d", prev=1) == 3


def test_a_change_that_is_refused_changes_nothing() -> None:
    solo = leader()
    with pytest.raises(ProposalRefused, match="found duplicate address"):
        solo.change(ADD, "d", address="b")
    assert (solo.status.last_index, solo.status.configuration_index) == (2, 1)
    assert solo.change(ADD, "d") == 3


def test_the_second_voter_of_a_cluster_of_one_must_hold_the_change() -> None:
    """The new majority commits the change. In hashicorp/raft, the old majority does."""
    solo = Solo("a")
    solo.lead()
    index = solo.change(ADD, "b")
    solo.persist()
    assert solo.status.commit_index == index - 1
    solo.acknowledge_all("b")
    assert solo.status.commit_index == index


def test_the_first_voter_of_two_may_go_on_alone() -> None:
    solo = Solo("a", "b")
    solo.lead_with_commit("b")
    index = solo.change(REMOVE, "b")
    assert solo.status.commit_index == index - 1
    solo.persist()
    assert solo.status.commit_index == index


class TestWhoLeaves:
    def test_a_removed_server_is_sent_its_removal_and_that_it_is_agreed_on(self) -> None:
        solo = leader()
        solo.acknowledge_all("c")
        index = solo.change(REMOVE, "c")
        assert [p.peer for p in solo.status.peers] == ["b"]
        solo.persist()
        solo.acknowledge_all("b")
        (removal,) = solo.appends("c")
        assert removal.request.entries[-1].index == index
        solo.respond(removal, solo.success())
        solo.wait(0.11)
        (told,) = solo.appends("c")
        assert told.request.leader_commit_index == index
        solo.respond(told, solo.success())
        keep_b_in_touch(solo, 0.4)
        solo.heartbeats("c")
        keep_b_in_touch(solo, 1.0)
        assert solo.heartbeats("c") == []
        solo.propose(b"more")
        assert solo.appends("c") == []

    def test_a_removed_server_that_does_not_answer_is_given_up_after_a_while(self) -> None:
        solo = leader()
        solo.change(REMOVE, "c")
        solo.persist()
        solo.acknowledge_all("b")
        heard_at = []
        for _ in range(60):
            keep_b_in_touch(solo, 0.2)
            for call in solo.heartbeats("c"):
                heard_at.append(solo.now)
                solo.fail(call)
        assert TELL_REMOVED_S - 1 < heard_at[-1] - heard_at[0] < TELL_REMOVED_S + 0.5

    def test_a_removed_server_is_told_for_as_long_as_its_removal_is_not_agreed_on(self) -> None:
        solo = leader()
        solo.change(REMOVE, "c")
        keep_b_in_touch(solo, 0.1)
        solo.persist()
        keep_b_in_touch(solo, TELL_REMOVED_S + 1)
        assert solo.heartbeats("c")

    def test_a_removed_server_moves_no_term(self) -> None:
        """Rule 18: a higher term counts only if a member reports it."""
        solo = leader()
        solo.acknowledge_all("c")
        solo.change(REMOVE, "c")
        (call,) = solo.appends("c")
        answer = AppendEntriesResponse(term=Term(9), last_log=Index(2), success=False)
        solo.respond(call, answer)
        assert (solo.status.role, solo.term) == (Role.LEADER, 2)

    def test_a_server_that_comes_back_is_a_new_one(self) -> None:
        """Rule 18: responses to calls from before the removal do not count for the new member."""
        solo = leader()
        solo.acknowledge_all("c")
        removal = solo.change(REMOVE, "c")
        (late,) = solo.appends("c")
        solo.persist()
        solo.acknowledge_all("b")
        solo.change(ADD, "c")
        solo.respond(late, solo.success())
        assert solo.progress("c").match_index == 0
        (fresh,) = solo.appends("c")
        assert fresh.request.prev_log_index == removal


class TestTheRemovedServerItself:
    def removed(self) -> Solo:
        """Return a follower that knows that its removal is committed."""
        solo = Solo("a", "b", "c")
        solo.answered("b", append(2, (1, 1), [configuration_entry(2, 2, "b", "c")], commit=2))
        return solo

    def test_it_campaigns_no_more_and_says_so_once(self) -> None:
        solo = self.removed()
        assert Removed(Index(2)) not in solo.observations
        solo.wait(10)
        assert (solo.status.role, solo.calls) == (Role.FOLLOWER, [])
        assert [o for o in solo.observations if isinstance(o, Removed)] == [Removed(Index(2))]

    def test_it_says_nothing_while_a_leader_is_heard(self) -> None:
        """A server that was added again applies its own removal while it catches up."""
        solo = self.removed()
        for _ in range(20):
            solo.wait(0.5)
            solo.answered("b", heartbeat(2))
        solo.answered("b", append(2, (2, 2), [configuration_entry(3, 2, "a", "b", "c")], commit=3))
        assert not [o for o in solo.observations if isinstance(o, Removed)]

    def test_it_still_campaigns_while_its_removal_is_not_agreed_on(self) -> None:
        """Rule 10."""
        solo = Solo("a", "b", "c")
        solo.answered("b", append(2, (1, 1), [configuration_entry(2, 2, "b", "c")], commit=1))
        solo.wait(3)
        assert solo.status.role is Role.CANDIDATE

    def refuse(self, solo: Solo, rounds: int) -> None:
        """Let b and c reject the pre-votes of the next ``rounds``."""
        for _ in range(rounds):
            while not (calls := solo.take_calls(RequestPreVoteRequest)):
                solo.time_out()
            for call in calls:
                answer = RequestPreVoteResponse(term=solo.term, granted=False)
                solo.respond(call, answer)

    def test_it_gives_up_when_the_others_refuse_again_and_again(self) -> None:
        """A Go leader sends the removal to the removed server, but does not report that it is committed."""
        solo = Solo("a", "b", "c")
        solo.answered("b", append(2, (1, 1), [configuration_entry(2, 2, "b", "c")], commit=1))
        self.refuse(solo, 3)
        solo.wait(20)
        assert (solo.status.role, solo.take_calls(RequestPreVoteRequest)) == (Role.FOLLOWER, [])
        assert [o for o in solo.observations if isinstance(o, Removed)] == [Removed(Index(2))]

    def test_it_campaigns_again_when_a_vote_is_asked_for(self) -> None:
        """The request shows that there is no leader. Only this server's log may be able to win."""
        solo = Solo("a", "b", "c")
        solo.answered("b", append(2, (1, 1), [configuration_entry(2, 2, "b", "c")], commit=1))
        self.refuse(solo, 3)
        solo.wait(10)
        solo.answered("c", prevote_request(3, (1, 1)))
        solo.wait(3)
        assert solo.status.role is Role.CANDIDATE

    def test_no_answers_are_no_refusals(self) -> None:
        solo = Solo("a", "b", "c")
        solo.answered("b", append(2, (1, 1), [configuration_entry(2, 2, "b", "c")], commit=1))
        for _ in range(5):
            solo.wait(2)
            for call in solo.take_calls(RequestPreVoteRequest):
                solo.fail(call)
        assert solo.status.role is Role.CANDIDATE

    def test_a_member_never_gives_up(self) -> None:
        solo = Solo("a", "b", "c")
        self.refuse(solo, 5)
        solo.wait(3)
        assert solo.status.role is Role.CANDIDATE

    def test_a_server_that_waits_to_be_added_was_not_removed(self) -> None:
        solo = Solo(blank=True)
        solo.answered("b", append(2, (0, 0), [configuration_entry(1, 1, "b", "c")], commit=1))
        solo.wait(10)
        assert not [o for o in solo.observations if isinstance(o, Removed)]

    def test_a_nonvoter_that_is_removed_says_so_too(self) -> None:
        solo = Solo("b", "c", nonvoters=["a"])
        solo.answered("b", append(2, (1, 1), [configuration_entry(2, 2, "b", "c")], commit=2))
        solo.wait(10)
        assert [o for o in solo.observations if isinstance(o, Removed)] == [Removed(Index(2))]


class TestAFounderThatIsAddedAgain:
    """A founder that is added again receives the first configuration, whose only voter is the founder."""

    def test_it_does_not_elect_itself_while_it_catches_up(self) -> None:
        solo = Solo(blank=True)
        solo.answered("b", append(5, (0, 0), [configuration_entry(1, 1, "a")], commit=1))
        solo.wait(20)
        assert (solo.status.role, solo.term) == (Role.FOLLOWER, 5)

    def test_neither_when_it_voted_for_its_leader_while_it_was_blank(self) -> None:
        solo = Solo(blank=True)
        assert solo.answered("b", vote_request(5, (9, 4))).granted
        solo.answered("b", append(5, (0, 0), [configuration_entry(1, 1, "a")], commit=1))
        solo.wait(20)
        assert solo.status.role is Role.FOLLOWER
        assert solo.term == 5

    def test_neither_after_a_restart(self) -> None:
        solo = Solo(blank=True)
        solo.answered("b", append(5, (0, 0), [configuration_entry(1, 1, "a")], commit=1))
        solo.persist()
        solo.crash_and_restart()
        solo.wait(20)
        assert (solo.status.role, solo.term) == (Role.FOLLOWER, 5)

    def test_neither_with_a_new_core_after_a_full_disk(self) -> None:
        solo = Solo(blank=True)
        solo.answered("b", append(5, (0, 0), [configuration_entry(1, 1, "a")], commit=1))
        solo.persist()
        solo.crash_and_restart(is_disk_full=True)
        solo.machine.handle(SpaceFreed(), solo.now)
        solo.wait(20)
        assert (solo.status.role, solo.term) == (Role.FOLLOWER, 5)

    def test_the_leader_hears_of_the_empty_log_only_when_a_restart_would_remember(self) -> None:
        """Then the leader sends its first entries. These requests do not show where its log ends."""
        solo = Solo(blank=True)
        solo.answered("b", heartbeat(5))
        solo.persist()
        call = solo.ask("b", append(5, (9, 5), []))
        assert call not in solo.replies
        solo.persist()
        assert not solo.replies[call].success

    def test_neither_when_its_leader_asks_it_to_campaign(self) -> None:
        """TimeoutNow goes only to a server with the leader's whole log, so this one is late or forged."""
        solo = Solo(blank=True)
        solo.answered("b", append(5, (9, 5), []))
        solo.answered("b", append(5, (0, 0), [configuration_entry(1, 1, "a")], commit=1))
        solo.answered("b", TimeoutNowRequest())
        solo.persist()
        assert (solo.status.role, solo.term) == (Role.FOLLOWER, 5)

    def test_it_leads_alone_once_it_has_the_log_of_its_leader(self) -> None:
        """The leader removed itself, so this server is the only voter of the latest configuration."""
        solo = Solo(blank=True)
        solo.answered("b", append(5, (2, 5), []))
        solo.answered(
            "b", append(5, (0, 0), [configuration_entry(1, 1, "b"), entry(2, 5)], commit=2)
        )
        solo.answered("b", append(5, (2, 5), [configuration_entry(3, 5, "a")], commit=2))
        solo.lead()

    def test_who_founds_a_cluster_elects_itself(self) -> None:
        solo = Solo("a")
        solo.lead()
        solo.crash_and_restart()
        solo.lead()

    def test_who_is_left_alone_by_its_leader_elects_itself(self) -> None:
        """The leader was the other voter, and removed itself."""
        solo = Solo("a", "b")
        solo.answered("b", append(2, (1, 1), [configuration_entry(2, 2, "a")], commit=2))
        solo.campaign()
        assert solo.status.role is Role.LEADER

    def test_who_is_left_alone_by_one_that_led_twice_elects_itself(self) -> None:
        """The leader removed itself, and was elected again before the removal was committed."""
        solo = Solo("a", "b")
        solo.answered("b", append(2, (1, 1), [configuration_entry(2, 2, "a")], commit=1))
        solo.answered("b", append(3, (2, 2), [entry(3, 3)], commit=3))
        solo.campaign()
        assert solo.status.role is Role.LEADER

    def test_who_is_asked_to_campaign_does(self) -> None:
        """The leader transfers its leadership, so this server's configuration is not outdated."""
        solo = Solo(blank=True)
        solo.answered("b", append(2, (0, 0), [configuration_entry(1, 1, "a", "b")], commit=1))
        solo.answered("b", append(2, (1, 1), [configuration_entry(2, 2, "a")], commit=1))
        solo.answered("b", append(3, (2, 2), [entry(3, 3)], commit=3))
        assert solo.answered("b", TimeoutNowRequest()) == TimeoutNowResponse()
        solo.persist()
        assert solo.status.role is Role.LEADER


class TestConfigurationsOfAServer:
    def one(self, index: int, *voters: str) -> PlacedConfiguration:
        return PlacedConfiguration(Index(index), Configuration.of_voters(*ids(*voters)))

    def test_the_one_before_the_latest_is_committed(self) -> None:
        membership = Membership(self.one(0), [self.one(1, "a"), self.one(5, "a", "b")])
        assert membership.latest.index == 5
        assert membership.committed.index == 1
        assert not membership.is_latest_committed

    def test_a_commit_reaches_the_latest_once(self) -> None:
        membership = Membership(self.one(0), [self.one(1, "a"), self.one(5, "a", "b")])
        assert [membership.commit(Index(i)) for i in (4, 5, 6)] == [False, True, False]
        assert membership.committed.index == 5

    def test_a_truncation_falls_back(self) -> None:
        membership = Membership(self.one(0), [self.one(1, "a"), self.one(5, "b"), self.one(7, "c")])
        assert not membership.truncate(Index(8))
        assert membership.truncate(Index(5))
        assert membership.latest.index == 1

    def test_members_of_either_count(self) -> None:
        membership = Membership(self.one(1, "a"), [self.one(5, "b")])
        assert membership.is_voter(ServerID("a"))
        assert membership.is_voter(ServerID("b"))
        membership.commit(Index(5))
        assert not membership.has(ServerID("a"))

    def test_the_one_in_force_is_that_of_the_last_applied_entry(self) -> None:
        """The last committed entry may not be applied yet."""
        membership = Membership(self.one(0), [self.one(1, "a"), self.one(5, "b")])
        membership.commit(Index(5))
        membership.apply(Index(4))
        assert membership.applied == self.one(1, "a")
        membership.apply(Index(5))
        assert membership.applied == self.one(5, "b")
