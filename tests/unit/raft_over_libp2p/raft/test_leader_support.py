"""The record of the features that a leader lacks."""

from raft_over_libp2p.raft.leader_support import LeaderSupport
from raft_over_libp2p.types import Term


def test_a_finding_counts_only_for_its_feature_and_its_term() -> None:
    support = LeaderSupport()
    support.note_missing("reads", Term(2))
    assert support.lacks("reads", Term(2))
    assert not support.lacks("writes", Term(2))
    assert not support.lacks("reads", Term(3))
    support.note_missing("writes", Term(3))
    assert not support.lacks("reads", Term(3))


def test_a_late_answer_of_a_replaced_leader_changes_nothing() -> None:
    support = LeaderSupport()
    support.note_missing("reads", Term(3))
    support.note_missing("writes", Term(2))
    assert support.lacks("reads", Term(3))
    assert not support.lacks("writes", Term(3))


def test_a_rejection_counts_only_after_a_later_contact_with_the_leader() -> None:
    support = LeaderSupport()
    support.note_missing("writes", Term(2), rejected_at=5.0)
    support.note_missing("writes", Term(2), rejected_at=7.0)

    found = [support.lacks("writes", Term(2), contact) for contact in (None, 4.0, 5.0, 6.0)]

    assert [False, False, False, True] == found
    assert not support.lacks("writes", Term(3), 6.0)
