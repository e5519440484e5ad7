"""Raft §5.3, §5.4.2 and §8, thesis 3.5, 3.6, 4.1, 6.4 and 10.2.1: the log and its commitment."""

import pytest

from raft_over_libp2p import limits
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.messages import AppendEntriesRequest
from raft_over_libp2p.core.ready import ConfigurationChanged, Role
from raft_over_libp2p.errors import LocalProtocolError, NotLeader, ProposalRefused
from raft_over_libp2p.types import Configuration, Index, LogType, ServerID
from tests.support.raft.logs import configuration_entry, entry
from tests.unit.raft_over_libp2p.core.cluster import Cluster
from tests.unit.raft_over_libp2p.core.solo import Solo, append, heartbeat


def entries_of(call) -> list[tuple[int, int, bytes]]:
    assert isinstance(call.request, AppendEntriesRequest)
    return [(e.index, e.term, e.data) for e in call.request.entries or ()]


class TestReplication:
    def test_a_leader_appends_and_sends_in_parallel(self) -> None:
        """§5.3: the leader appends the command to its log, then issues AppendEntries RPCs in parallel."""
        solo = Solo("a", "b", "c")
        solo.lead_with_commit("b", "c")
        solo.propose(b"x")
        assert [e.data for w in solo.waiting for e in w.append] == [b"x"]
        assert entries_of(solo.appends("b")[-1]) == [(3, 2, b"x")]
        assert entries_of(solo.appends("c")[-1]) == [(3, 2, b"x")]

    def test_proposals_of_one_turn_go_out_as_one_append(self) -> None:
        solo = Solo("a", "b", "c")
        solo.lead_with_commit("b", "c")
        solo.machine.propose([b"1", b"2"], solo.now)
        solo.machine.propose([b"3"], solo.now)
        solo.turn()
        (call,) = solo.appends("b")
        assert [d for _, _, d in entries_of(call)] == [b"1", b"2", b"3"]

    def test_an_entry_is_committed_when_a_majority_holds_it(self) -> None:
        """§5.3: an entry is committed once the leader has replicated it on a majority of the servers."""
        solo = Solo("a", "b", "c", "d", "e")
        solo.lead_with_commit("b", "c")
        solo.propose(b"x")
        solo.persist()
        solo.acknowledge_all("d")
        assert solo.status.commit_index == 2
        solo.acknowledge_all("e")
        assert solo.status.commit_index == 3

    def test_a_leader_counts_itself_only_when_its_entry_is_durable(self) -> None:
        """Thesis 10.2.1 (fault 5)."""
        solo = Solo("a", "b", "c")
        solo.lead_with_commit("b", "c")
        solo.propose(b"x")
        solo.acknowledge_all("b")
        assert solo.status.commit_index == 2
        solo.persist()
        assert solo.status.commit_index == 3

    def test_nonvoters_commit_nothing(self) -> None:
        """Thesis 4.2.1: nonvoters are not counted for commitment (fault 38)."""
        solo = Solo("a", "b", "c", nonvoters=["n", "o", "p"])
        solo.lead()
        for peer in "nop":
            solo.acknowledge_all(peer)
        assert solo.status.commit_index == 0

    def test_a_majority_without_the_leader_commits(self) -> None:
        """Thesis 10.2.1: the leader may even commit an entry before it is on its own disk."""
        solo = Solo("a", "b", "c")
        solo.lead_with_commit("b", "c")
        solo.propose(b"x")
        solo.acknowledge_all("b")
        solo.acknowledge_all("c")
        assert solo.status.commit_index == 3
        assert solo.status.durable_index == 2

    def test_committing_commits_all_before(self) -> None:
        """§5.3: this also commits all preceding entries, including those of previous leaders."""
        solo = Solo("a", "b", "c", log=[entry(2, 1), entry(3, 1)])
        solo.lead_with_commit("b")
        solo.turn()
        assert [e.index for e in solo.committed] == [1, 2, 3, 4]

    def test_a_follower_applies_what_the_leader_says_is_committed(self) -> None:
        """§5.3: once a follower learns that an entry is committed, it applies it, in log order."""
        solo = Solo("a", "b", "c")
        solo.answered("b", append(1, (1, 1), [entry(2, 1), entry(3, 1)]))
        assert solo.committed == []
        solo.answered("b", append(1, (3, 1), commit=2))
        assert [e.index for e in solo.committed] == [1, 2]

    def test_the_commit_index_never_falls(self) -> None:
        """Figure 2: commitIndex increases monotonically."""
        solo = Solo("a", "b", "c", log=[entry(2, 1), entry(3, 1)])
        solo.answered("b", append(1, (3, 1), commit=3))
        solo.answered("b", append(1, (3, 1), commit=1))
        assert solo.status.commit_index == 3

    def test_a_rejected_append_commits_nothing(self) -> None:
        """§5.3 (fault 12)."""
        solo = Solo("a", "b", "c", log=[entry(2, 1)])
        solo.answered("b", append(3, (2, 2), commit=2))
        assert solo.status.commit_index == 0

    def test_a_leader_retries_until_a_follower_stores_it(self) -> None:
        """§5.3: the leader retries AppendEntries RPCs indefinitely."""
        cluster = Cluster(["a", "b", "c"])
        leader = cluster.leader()
        away = next(n for n in cluster.nodes if n != leader.server_id)
        cluster.crash(away)
        cluster.commit(b"x")
        cluster.run(20)
        cluster.restart(away)
        cluster.run(3)
        assert cluster[away].applied[-1].data == b"x"

    def test_followers_do_not_take_proposals(self) -> None:
        """§8: clients send all of their requests to the leader."""
        solo = Solo("a", "b", "c")
        solo.answered("b", heartbeat(1))
        with pytest.raises(NotLeader) as refused:
            solo.propose(b"x")
        assert refused.value.leader == "b"


class TestConsistencyCheck:
    @pytest.mark.parametrize("prev", [(4, 1), (3, 1), (2, 2), (9, 9)])
    def test_an_append_after_an_entry_we_lack_is_refused(self, prev) -> None:
        """§5.3: a follower without an entry of the same index and term refuses the new entries."""
        solo = Solo("a", "b", "c", log=[entry(2, 1), entry(3, 2)])
        response = solo.answered("b", append(9, prev, [entry(prev[0] + 1, 9)]))
        assert not response.success
        assert response.no_retry_backoff
        assert solo.log_terms == [1, 1, 2]

    def test_conflicting_entries_are_replaced(self) -> None:
        """§5.3: the follower deletes the conflicting entry and all that follow it."""
        solo = Solo("a", "b", "c", log=[entry(2, 1), entry(3, 2), entry(4, 2)])
        assert solo.answered("b", append(3, (2, 1), [entry(3, 3)])).success
        assert solo.log_terms == [1, 1, 3]
        assert [e.term for e in solo.disk.kept] == [1, 1, 3]

    def test_matching_entries_are_never_removed(self) -> None:
        """§5.3: only a conflict truncates the log. A late duplicate does not (fault 10)."""
        solo = Solo("a", "b", "c", log=[entry(i, 1) for i in range(2, 8)])
        assert solo.answered("b", append(1, (1, 1), [entry(2, 1), entry(3, 1)])).success
        assert solo.status.last_index == 7
        assert solo.answered("b", append(1, (2, 1))).success
        assert solo.status.last_index == 7

    @pytest.mark.parametrize(
        "terms",
        [
            [1, 1, 1, 4, 4, 5, 5, 6, 6],
            [1, 1, 1, 4],
            [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
            [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
            [1, 1, 1, 4, 4, 4, 4],
            [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
        ],
    )
    def test_figure_7(self, terms) -> None:
        """§5.3, Figure 7 (a) to (f): the leader makes each follower's log identical to its own."""
        leader_terms = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6]
        cluster = Cluster(
            ["a", "b", "c"],
            logs={
                "a": [entry(i, t) for i, t in enumerate(leader_terms[1:], 2)],
                "b": [entry(i, t) for i, t in enumerate(leader_terms[1:], 2)],
                "c": [entry(i, t) for i, t in enumerate(terms[1:], 2)],
            },
            terms={"a": 7, "b": 7, "c": 7},
        )
        cluster.crash("c")
        leader = cluster.leader()
        cluster.commit(b"x")
        cluster.restart("c")
        cluster.run(5)
        assert leader.server_id in cluster.leaders()
        assert leader.log.kept == cluster["c"].log.kept

    def test_a_leader_never_overwrites_its_own_entries(self) -> None:
        """§5.3, Leader Append-Only."""
        solo = Solo("a", "b", "c", log=[entry(2, 1)])
        solo.lead()
        solo.respond(solo.appends("b")[0], solo.reject(1))
        solo.persist()
        assert solo.log_terms == [1, 1, 2]


class TestCommitmentOfEarlierTerms:
    def test_an_entry_of_an_earlier_term_is_not_committed_by_counting(self) -> None:
        """§5.4.2, Figure 8 (c) to (e): replication on a majority is not commitment (fault 6)."""
        config = RaftConfig(max_append_entries=1)
        solo = Solo("a", "b", "c", "d", "e", log=[entry(2, 2)], term=3, config=config)
        solo.lead()
        for peer in "bc":
            solo.respond(solo.appends(peer)[0], solo.reject(1))
            solo.respond(solo.appends(peer)[0], solo.success())
        assert (solo.progress("b").match_index, solo.progress("c").match_index) == (2, 2)
        assert solo.status.commit_index == 0

    def test_it_follows_an_entry_of_the_own_term(self) -> None:
        """§5.4.2: once an entry from the current term is committed, all prior entries are committed."""
        solo = Solo("a", "b", "c", log=[entry(2, 1)])
        solo.lead_with_commit("b")
        assert solo.status.commit_index == 3

    def test_a_new_leader_appends_a_no_op(self) -> None:
        """§8: each leader commits a blank no-op entry at the start of its term (fault 25)."""
        solo = Solo("a", "b", "c")
        solo.lead()
        assert solo.disk.kept[-1].type is LogType.NOOP
        assert solo.disk.kept[-1].term == 2
        assert solo.disk.kept[-1].data == b""


class TestConfigurations:
    def test_a_configuration_holds_as_soon_as_it_is_in_the_log(self) -> None:
        """Thesis 4.1: a server always uses the latest configuration in its log."""
        solo = Solo("a", "b", "c")
        solo.ask("b", append(1, (1, 1), [configuration_entry(2, 1, "a", "b", "c", "d")]))
        assert solo.status.configuration.voters == ("a", "b", "c", "d")
        assert solo.status.configuration_index == 2
        assert not solo.status.configuration_committed

    def test_it_is_committed_when_the_commit_index_reaches_it(self) -> None:
        solo = Solo("a", "b", "c")
        solo.answered("b", append(1, (1, 1), [configuration_entry(2, 1, "a", "b")]))
        solo.answered("b", append(1, (2, 1), commit=2))
        assert solo.status.configuration_committed
        assert (
            ConfigurationChanged(
                Configuration.of_voters(ServerID("a"), ServerID("b")), Index(2), committed=True
            )
            in solo.observations
        )

    def test_it_is_rolled_back_with_its_entry(self) -> None:
        """Thesis 4.1: a server must be prepared to fall back to the previous configuration (fault 24)."""
        solo = Solo("a", "b", "c")
        solo.answered("b", append(1, (1, 1), [configuration_entry(2, 1, "a", "b", "c", "d")]))
        solo.answered("c", append(2, (1, 1), [entry(2, 2)], leader="c"))
        assert solo.status.configuration.voters == ("a", "b", "c")
        assert solo.status.configuration_index == 1

    def test_it_is_found_again_after_a_restart(self) -> None:
        solo = Solo("a", "b", "c")
        solo.answered("b", append(1, (1, 1), [configuration_entry(2, 1, "a", "b", "c", "d")]))
        solo.crash_and_restart()
        assert solo.status.configuration_index == 2

    def test_a_leader_that_inherits_an_uncommitted_one_uses_it(self) -> None:
        """Thesis 4.1: three of a, b, c and d must store the entry."""
        solo = Solo("a", "b", "c", log=[configuration_entry(2, 1, "a", "b", "c", "d")])
        solo.lead()
        solo.acknowledge_all("b")
        assert solo.status.commit_index == 0
        solo.acknowledge_all("d")
        assert solo.status.commit_index == 3
        assert solo.status.configuration_committed

    def test_a_joiner_learns_the_configuration_from_the_log(self) -> None:
        cluster = Cluster(["a", "b"], nonvoters=["n"])
        cluster["n"].log.kept.clear()
        cluster.restart("n")
        cluster.commit(b"x")
        status = cluster["n"].machine.status(cluster.now)
        assert status.configuration.ids == ("a", "b", "n")
        assert cluster["n"].applied[-1].data == b"x"


class TestLimits:
    def test_an_entry_over_its_limit_is_refused(self) -> None:
        solo = Solo("a")
        solo.lead()
        with pytest.raises(ProposalRefused):
            solo.propose(bytes(limits.MAX_ENTRY_DATA_BYTES + 1))
        assert solo.status.last_index == 2

    def test_the_uncommitted_window_is_bounded_and_opens_again(self) -> None:
        solo = Solo("a", "b", "c")
        solo.lead()
        block = bytes(limits.MAX_ENTRY_DATA_BYTES)
        for _ in range(63):
            solo.propose(block)
        with pytest.raises(ProposalRefused):
            solo.propose(block)
        solo.persist()
        while calls := solo.appends("b"):
            for call in calls:
                solo.respond(call, solo.success())
        solo.propose(block)

    def test_an_empty_proposal_is_the_callers_error(self) -> None:
        solo = Solo("a")
        solo.lead()
        with pytest.raises(LocalProtocolError):
            solo.propose()

    def test_committed_entries_come_in_bounded_batches(self) -> None:
        solo = Solo("a", "b", "c", log=[entry(i, 1) for i in range(2, 3000)])
        solo.machine.handle_timer(solo.now)
        solo.lead()
        solo.acknowledge_all("b")
        assert len(solo.committed) == limits.MAX_APPLY_BATCH_ENTRIES
        for _ in range(3):
            solo.turn()
        assert [e.index for e in solo.committed] == list(range(1, 3001))


def test_a_deposed_leader_loses_what_no_majority_had() -> None:
    """§5.3: the new leader forces the followers' logs to duplicate its own."""
    cluster = Cluster(["a", "b", "c"])
    old = cluster.leader()
    cluster.commit(b"x")
    cluster.isolate(old.server_id)
    cluster.propose(old, b"lost")
    others = [n for n in cluster.nodes.values() if n is not old]
    cluster.run(20, lambda: any(n.machine.status(cluster.now).role is Role.LEADER for n in others))
    new = next(n for n in others if n.machine.status(cluster.now).role is Role.LEADER)
    cluster.propose(new, b"kept")
    cluster.run(2)
    cluster.heal()
    cluster.run(3)
    assert b"lost" not in [e.data for e in old.applied]
    assert [e.data for e in new.applied] == [e.data for e in old.applied]
