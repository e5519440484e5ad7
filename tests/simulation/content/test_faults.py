"""The seeded faults of the content simulation."""

import pytest

from tests.simulation.content.faults import FAULTS, try_fault
from tests.simulation.core.faults import Fault


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("fault", FAULTS, ids=str)
def test_content_simulation_catches_the_fault(fault: Fault) -> None:
    is_caught, report = try_fault(fault)

    assert is_caught, report
