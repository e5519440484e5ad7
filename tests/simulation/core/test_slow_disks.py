"""Clusters of one to five voters on slow and hanging disks, with and without a seeded fault."""

import pytest

from tests.simulation.core.faults import Fault
from tests.simulation.core.slow_disk_faults import SLOW_DISK_FAULTS
from tests.simulation.core.slow_disks import SlowDisks, seeds_with_slow_disks
from tests.simulation.core.violation import Violation
from tests.support.long_cases import first_in_ci


@pytest.mark.parametrize("seed", first_in_ci(8, list(range(200))))
def test_slow_and_hanging_disks_stop_no_write_that_can_succeed(seed: int) -> None:
    stage = SlowDisks(seed)

    stage.run()

    assert len(stage.world.commitment.entries) > 50


@pytest.mark.parametrize("fault", first_in_ci(3, SLOW_DISK_FAULTS), ids=str)
def test_missing_rule_for_slow_disks_is_noticed(fault: Fault) -> None:
    with fault.seeded(), pytest.raises(Violation) as caught:
        seeds_with_slow_disks()

    assert caught.value.checker in fault.caught_by
