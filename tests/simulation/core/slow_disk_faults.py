"""Removes one rule for slow disks at a time. The seeds of ``slow_disks.py`` must notice each."""

from tests.simulation.core.faults import fault_of
from tests.simulation.core.slow_disks import ELECTS, RESUMES, STAYS

IMPATIENT_LEADER = fault_of(
    "a leader steps aside for each write that takes an election timeout",
    "leader:Leader.on_timer",
    "self._gives_way_for_disk()",
    "state.is_write_overdue",
    STAYS,
)
STUBBORN_LEADER = fault_of(
    "a leader never steps aside for its disk",
    "leader:Leader.on_timer",
    "self._gives_way_for_disk()",
    "False",
    RESUMES,
)
SLOW_DISK_FAULTS = (
    IMPATIENT_LEADER,
    STUBBORN_LEADER,
    fault_of(
        "a leader with a slow write refuses proposals",
        "machine:Machine._leader_with_disk",
        "self._leader.is_disk_stalled",
        "state.is_write_overdue",
        STAYS,
    ),
    fault_of(
        "a candidate does not wait for its own vote",
        "machine:Machine._on_election_timeout",
        "self._candidate.waits_for_disk",
        "False",
        ELECTS,
    ),
    fault_of(
        "a vote that takes an election timeout is not counted",
        "machine:Machine._campaign",
        "call.candidate.phase is Phase.VOTE",
        "False",
        ELECTS,
    ),
)
