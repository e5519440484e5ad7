"""Replies wait for the writes that they depend on (mixed-cluster rule 8)."""

from raft_over_libp2p.core.messages import AppendEntriesResponse, RequestVoteResponse
from raft_over_libp2p.core.ready import Reply
from raft_over_libp2p.core.writes import HeldReplies
from raft_over_libp2p.types import CallID, Index, Term, WriteID

SUCCESS = AppendEntriesResponse(term=Term(1), last_log=Index(1), success=True)


def test_held_reply_waits_for_its_batch_and_its_index() -> None:
    held = HeldReplies()
    held.hold(CallID(1), SUCCESS, WriteID(2), Index(5))
    assert held.release(WriteID(2), Index(4)) == []
    assert held.release(WriteID(1), Index(5)) == []
    assert held.release(WriteID(2), Index(5)) == [Reply(CallID(1), SUCCESS)]
    assert len(held) == 0


def test_truncation_turns_a_held_acknowledgement_into_a_refusal() -> None:
    held = HeldReplies()
    held.hold(CallID(1), SUCCESS, WriteID(1), Index(5))
    held.hold(CallID(2), SUCCESS, WriteID(1), Index(3))
    held.hold(CallID(3), RequestVoteResponse(term=Term(1), granted=True), WriteID(1), Index(0))
    held.truncated(Index(4), Term(7), WriteID(3))
    released = held.release(WriteID(2), Index(3))
    assert [r.call for r in released] == [2, 3]
    (refusal,) = held.release(WriteID(3), Index(3))
    assert isinstance(refusal.response, AppendEntriesResponse)
    assert not refusal.response.success
    assert refusal.response.term == 7
