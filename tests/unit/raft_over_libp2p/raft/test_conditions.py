"""The entries that a leader shows to the judge of conditions."""

from raft_over_libp2p.raft.conditions import unapplied_commands
from raft_over_libp2p.types import LogType
from tests.support.raft.logs import entry
from tests.unit.raft_over_libp2p.core.solo import Solo


def test_judge_sees_each_unapplied_command_whether_it_is_committed_or_not() -> None:
    solo = Solo("a", "b", "c")
    solo.lead_with_commit("b")
    applied_index = solo.propose(b"applied")
    commit_index = solo.propose(b"committed")
    solo.persist()
    solo.acknowledge_all("b")
    solo.machine.propose([b""], solo.now, type=LogType.BARRIER)
    solo.propose(b"appended")
    assert commit_index == solo.status.commit_index

    commands = unapplied_commands(solo.machine, applied_index, solo.now)

    assert [b"committed", b"appended"] == [command.data for command in commands]


def test_leader_checks_no_condition_while_unapplied_entries_are_only_on_its_disk() -> None:
    solo = Solo("a", "b", "c", log=[entry(2, 1)])
    solo.lead_with_commit("b")

    assert [None, []] == [unapplied_commands(solo.machine, index, solo.now) for index in (1, 2)]


def test_new_leader_checks_no_condition_before_its_first_commit() -> None:
    solo = Solo("a", "b", "c")
    solo.lead()

    assert unapplied_commands(solo.machine, 1, solo.now) is None
