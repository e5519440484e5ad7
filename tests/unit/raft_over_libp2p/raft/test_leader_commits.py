"""A follower of a Go leader knows whether the commit index that it has heard is recent."""

from raft_over_libp2p import RaftConfig
from raft_over_libp2p.raft.leader_commits import LeaderCommits

CONFIG = RaftConfig(heartbeat_timeout_s=1, commit_timeout_s=0.05)


def test_follower_is_stalled_during_a_pause_and_until_it_has_applied_what_it_missed() -> None:
    commits = LeaderCommits()
    commits.add(5, CONFIG, now=10)
    commits.add(8, CONFIG, now=11)
    assert not commits.is_stalled(5, now=12), "without a pause, a small lag is normal"
    assert commits.is_stalled(8, now=12.2)

    commits.add(20, CONFIG, now=30)

    assert [True, False] == [commits.is_stalled(applied, now=30) for applied in (19, 20)]


def test_first_fresh_request_follows_the_two_that_a_go_leader_may_have_in_flight() -> None:
    commits = LeaderCommits()
    commits.add(5, CONFIG, now=10)

    fresh = commits.expect_fresh()

    steps = [(commits.add(5, CONFIG, now=10), commits.count >= fresh) for _ in range(4)]
    assert [(True, False), (True, False), (True, True), (False, True)] == steps
