"""The entries that a leader shows to the judge of conditions."""

from __future__ import annotations

from raft_over_libp2p.raft.conditions import unapplied_commands
from tests.unit.raft_over_libp2p.core.solo import Solo


def test_judge_sees_each_unapplied_command_whether_it_is_committed_or_not() -> None:
    solo = Solo("a", "b", "c")
    solo.lead_with_commit("b")
    applied_index = solo.propose(b"applied")
    commit_index = solo.propose(b"committed")
    solo.persist()
    solo.acknowledge_all("b")
    solo.propose(b"appended")
    assert commit_index == solo.status.commit_index

    commands = unapplied_commands(solo.machine, applied_index, solo.now)

    assert [b"committed", b"appended"] == [command.data for command in commands]
