"""Each seeded fault of the core changes the replay of a transcript."""

import pytest

from raft_over_libp2p.errors import InvariantViolation
from tests.simulation.core.change_faults import CHANGE_FAULTS
from tests.simulation.core.faults import (
    EARLY_ANSWER_CONFIRMS_A_READ,
    FAULTS,
    NONVOTER_CONFIRMS_A_READ,
    READ_JOINS_AN_OPEN_REQUEST,
    TRUNCATED_IS_ACKNOWLEDGED,
    Fault,
    fault_of,
)
from tests.simulation.core.rule_faults import SECOND_LEADER
from tests.simulation.transcripts.commands import BadCommand
from tests.simulation.transcripts.transcript import FOLDER, replayed

DIRECTED = {
    "stickiness": fault_of(
        "a follower votes although it has a leader",
        "voting:_has_leader",
        "return state.quiet_s() < state.config.heartbeat_timeout_s",
        "return False",
    ),
    "two_leaders_in_a_term": SECOND_LEADER,
    "read_at_a_follower": READ_JOINS_AN_OPEN_REQUEST,
    "read_needs_a_later_answer": EARLY_ANSWER_CONFIRMS_A_READ,
    "read_refused": NONVOTER_CONFIRMS_A_READ,
    "truncated_before_durable": TRUNCATED_IS_ACKNOWLEDGED,
}
SEEDED = {
    "a vote is not stored": "vote_in_a_known_term",
    "an older term is committed by counting": "figure_8_overwritten",
    "a vote without a look at the log": "older_log_loses",
    "a reply leaves before its write": "acknowledged_when_durable",
    "a batch that was truncated counts as durable": "truncated_before_durable",
    "the leader counts itself before its sync": "leader_disk_slow",
    "two votes in a term": "split_vote",
    "the sent commit index is not capped": "commit_sent_capped",
    "a heartbeat's answer waits for the log": "heartbeat_while_the_disk_stands",
    "a stranger is judged like a voter": "unknown_candidate",
    "a change before a commit of the own term": "ongaro_2015",
    "a configuration is not rolled back": "change_rolled_back",
    "a stale tail stays over a snapshot": "snapshot_over_a_stale_tail",
    "TimeoutNow is obeyed whoever sends it": "timeoutnow_of_a_stranger",
    "TimeoutNow before the target has the whole log": "transfer",
}


def _comes_out_as_written(transcript: str) -> bool:
    text = (FOLDER / f"{transcript}.txt").read_text()
    try:
        return replayed(text) == text
    except BadCommand, InvariantViolation:
        return False


@pytest.mark.parametrize(("fault", "transcript"), SEEDED.items(), ids=SEEDED.values())
def test_a_fault_that_the_simulator_seeds_changes_a_transcript(fault: str, transcript: str) -> None:
    (seeded,) = (f for f in [*FAULTS, *CHANGE_FAULTS] if f.name == fault)
    with seeded.seeded():
        assert not _comes_out_as_written(transcript)


@pytest.mark.parametrize(("transcript", "fault"), DIRECTED.items(), ids=DIRECTED)
def test_a_fault_that_dice_seldom_reach_changes_a_transcript(transcript: str, fault: Fault) -> None:
    with fault.seeded():
        assert not _comes_out_as_written(transcript)
