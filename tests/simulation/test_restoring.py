"""Servers that adopt a leader's snapshot long before they have decoded it."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from tests.simulation.faults import Fault, fault_of
from tests.simulation.seeds import Outcome, run_seed
from tests.simulation.world import World

pytestmark = pytest.mark.slow

SEEDS = (40, 41, 43, 54, 184)
"""Quick seeds with several such snapshots. In the last one, the disk is full during a decoding."""
FAULTS = (
    fault_of("it campaigns", "election:may_campaign", "and not state.is_restoring", ""),
    fault_of("it applies", "machine:Machine.take_ready", " and not state.is_restoring", ""),
    fault_of(
        "a full disk ends it",
        "snapshot_policy:SnapshotPolicy.__init__",
        "initial.is_restoring",
        "False",
    ),
)


def run_restoring(seed: int) -> Outcome:
    """Run the world of ``seed`` with many snapshots, which take several election timeouts to decode."""
    drawn = World(seed).profile
    raft = replace(drawn.raft, snapshot_threshold=4, snapshot_interval_s=0.1, trailing_logs=0)
    profile = replace(drawn, raft=raft, restore_s=6.0, crash_every_s=2.0, disk_full_every_s=4.0)
    return run_seed(seed, profile=profile)


def test_no_seed_breaks_a_rule() -> None:
    outcomes = [run_restoring(seed) for seed in SEEDS]

    assert [(each.seed, each.violation) for each in outcomes if each.violation] == []
    marks = sum((each.marks for each in outcomes), Counter())
    assert marks["snapshot adopted before it is decoded"] >= len(SEEDS)


@pytest.mark.parametrize("fault", FAULTS, ids=str)
def test_a_server_that_does_not_wait_for_its_state_is_caught(fault: Fault) -> None:
    with fault.seeded():
        violations = (run_restoring(seed).violation for seed in SEEDS)
        assert "a restoring server waits" in str(next(filter(None, violations), None))
