"""Each seeded fault still fits the code. ``make test-long`` shows that the simulations catch it."""

import pytest

from tests.simulation.content import faults as content
from tests.simulation.core.faults import Fault
from tests.simulation.core.mutants import MUTANTS, OTHERS
from tests.simulation.core.storage_faults import STORAGE_FAULTS
from tests.simulation.founders import faults as founders
from tests.simulation.model import bounds
from tests.simulation.model.tlc import MODEL

FAULTS = [
    *(mutant.fault for mutant in MUTANTS),
    *OTHERS,
    *STORAGE_FAULTS,
    *content.FAULTS,
    *founders.FAULTS,
]


@pytest.mark.parametrize("fault", FAULTS, ids=str)
def test_fault_replaces_the_code_of_its_function_and_puts_it_back(fault: Fault) -> None:
    function = fault.function()
    right = function.__code__

    with fault.seeded():  # It raises LookupError if the text that it replaces is gone.
        assert function.__code__ is not right

    assert function.__code__ is right


def test_model_has_each_of_its_faults() -> None:
    model = (MODEL / "Raft.tla").read_text()

    assert [] == [bound.fault for bound in bounds.FAULTS if f'Has("{bound.fault}")' not in model]
