"""What a server that loads a snapshot tells its leader, and what the leader does about it."""

from dataclasses import replace

from raft_over_libp2p.core.events import Applied, SnapshotRestored, SnapshotStored
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.core.messages import TimeoutNowRequest
from raft_over_libp2p.core.ready import TransferEnded
from raft_over_libp2p.types import Index, LogEntry, ServerID, Term
from tests.unit.raft_over_libp2p.core.solo import Solo, append, heartbeat, snapshot


def acknowledge_loading(leader: Solo, peer: str) -> None:
    while calls := leader.appends(peer):
        for call in calls:
            leader.respond(call, replace(leader.success(), is_loading=True))


def test_server_is_loading_until_it_has_applied_the_entries_that_came_meanwhile() -> None:
    follower = Solo("a", "b", "c")
    call = follower.ask("b", snapshot(2, (10, 2)))
    follower.persist()
    follower.machine.handle(SnapshotStored(call, is_decoded=False), follower.now)
    follower.turn()
    follower.persist()
    assert follower.replies[call].is_loading
    assert follower.answered(
        "b", append(2, (10, 2), [LogEntry(Index(11), Term(2))], commit=11)
    ).is_loading

    follower.machine.handle(SnapshotRestored(), follower.now)
    assert [entry.index for entry in follower.machine.take_ready().committed] == [11]
    assert follower.status.is_loading
    follower.machine.handle(Applied(Index(11)), follower.now)
    assert not follower.answered("b", heartbeat(2)).is_loading


def test_leader_hands_over_to_a_voter_with_a_shorter_log_if_the_other_is_loading() -> None:
    leader = Solo("a", "b", "c")
    leader.lead_with_commit("c")
    leader.propose(b"x")
    acknowledge_loading(leader, "b")

    assert leader.progress("b").match_index > leader.progress("c").match_index
    assert leader.machine.transfer_leadership(None, leader.now) == "c"


def test_transfer_ends_when_the_target_reports_that_it_is_loading() -> None:
    leader = Solo("a", "b", "c")
    leader.lead_with_commit("c")
    leader.machine.transfer_leadership(ServerID("b"), leader.now)
    leader.turn()
    acknowledge_loading(leader, "b")

    [ended] = [each for each in leader.observations if isinstance(each, TransferEnded)]
    assert "b is still loading" in ended.error
    assert leader.take_calls(TimeoutNowRequest) == []


def test_loading_learner_does_not_delay_the_promotion_of_another() -> None:
    leader = Solo("a")
    leader.lead()
    for learner in "bc":
        leader.change(ChangeKind.ADD_STAGING, learner)
        leader.persist()
    for _ in range(3):
        acknowledge_loading(leader, "b")
        leader.acknowledge_all("c")
        leader.wait(0.1)

    assert leader.status.configuration.voters == ("a", "c")


def test_response_to_an_earlier_call_does_not_end_the_loading() -> None:
    leader = Solo("a", "b", "c")
    leader.lead_with_commit("c")
    earlier, *_ = leader.heartbeats("b")
    acknowledge_loading(leader, "b")

    leader.respond(earlier, leader.success())
    assert leader.progress("b").is_loading

    leader.wait(0.25)
    leader.respond(leader.heartbeats("b")[-1], leader.success())
    assert not leader.progress("b").is_loading


def test_heartbeats_alone_do_not_show_a_restarted_server_that_its_log_is_applied() -> None:
    """After an outage, a Go leader sends only heartbeats for some seconds."""
    follower = Solo("a", "b", "c", log=[LogEntry(Index(2), Term(2))])
    follower.answered("b", heartbeat(2))
    assert (follower.status.has_heard_leader, follower.machine.is_replaying) == (False, True)

    follower.answered("b", append(2, (2, 2), [], commit=0))
    assert (follower.status.has_heard_leader, follower.machine.is_replaying) == (True, False)
