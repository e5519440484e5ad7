"""Servers that adopt a leader's snapshot long before they have decoded it."""

from collections import Counter
from dataclasses import replace

import pytest

from tests.simulation.core.faults import Fault, fault_of
from tests.simulation.core.seeds import Outcome, run_seed
from tests.simulation.core.world import World

SEEDS = (40, 41, 43, 58, 137, 28, 245)
"""Quick seeds with several such snapshots. In the last one, the disk is full during a decoding."""
FAULTS = (
    fault_of("it campaigns", "election:may_campaign", "and not state.is_restoring", ""),
    fault_of("it applies", "machine:Machine.take_ready", " and not state.is_restoring", ""),
)
FULL_DISK_FAULT = fault_of(
    "a full disk ends the restoring",
    "snapshot_policy:SnapshotPolicy.__init__",
    "initial.is_restoring",
    "False",
)
RELYING = (
    fault_of(
        "the acknowledgement of the snapshot hides the loading",
        "snapshot_policy:SnapshotPolicy._success",
        "state.is_loading",
        "False",
        first_seed=37,
    ),
    fault_of(
        "a heartbeat hides the loading",
        "follower:_success",
        "state.is_loading",
        "False",
        first_seed=37,
    ),
    fault_of(
        "a loading learner is promoted",
        "leader:Leader._needed_while_loading",
        "peer not in before or ",
        "",
        first_seed=43,
    ),
    fault_of(
        "a loading voter makes a majority",
        "leader:Leader._needed_while_loading",
        " or not has_majority",
        "",
        first_seed=89,
    ),
    fault_of(
        "a leader that steps aside asks a loading voter",
        "leader:Leader.successor",
        " and not peer.is_loading",
        "",
        first_seed=262,
    ),
)
"""Faults of a leader that relies on a loading peer, each with a seed that shows it."""


def run_restoring(seed: int, **changes: float) -> Outcome:
    """Run the world of ``seed`` with many snapshots, which take several election timeouts to decode."""
    drawn = World(seed).profile
    raft = replace(drawn.raft, snapshot_threshold=4, snapshot_interval_s=0.1, trailing_logs=0)
    profile = replace(drawn, raft=raft, restore_s=6.0, crash_every_s=2.0, disk_full_every_s=4.0)
    return run_seed(seed, profile=replace(profile, **changes))


def run_changing(seed: int) -> Outcome:
    """As :func:`run_restoring`, with many changes of the members and of the leader."""
    return run_restoring(seed, change_every_s=0.3, hand_over_every_s=1.0)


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


@pytest.mark.parametrize("fault", RELYING, ids=str)
def test_a_leader_that_relies_on_a_loading_peer_is_caught(fault: Fault) -> None:
    assert run_changing(fault.first_seed).violation is None
    with fault.seeded():
        assert "no leader relies on a loading peer" in str(run_changing(fault.first_seed).violation)


def test_a_server_that_forgets_its_restoring_at_a_full_disk_is_caught() -> None:
    with FULL_DISK_FAULT.seeded():
        assert "no leader relies on a loading peer" in str(run_restoring(SEEDS[-1]).violation)
