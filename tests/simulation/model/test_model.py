import pytest

from tests.simulation.model.bounds import BOUNDS, FAULTS, Bound, check
from tests.support.long_cases import first_in_ci

pytestmark = [pytest.mark.tlc, pytest.mark.timeout(600)]

_CHEAP = sorted((bound for bound in BOUNDS if bound.is_cheap), key=lambda bound: bound.states)
_WORKERS = 1
"""Other tests use the other cores, and a second worker of TLC needs more processor time in total."""


@pytest.mark.parametrize(
    "bound", first_in_ci(1, _CHEAP), ids=lambda bound: bound.name.replace(" ", "-")
)
def test_the_model_breaks_no_invariant(bound: Bound) -> None:
    verdict = check(bound, workers=_WORKERS)

    assert (True, "", "") == (verdict.is_complete, verdict.violated, verdict.error)
    assert bound.states in {0, verdict.states}


@pytest.mark.parametrize(
    "bound",
    first_in_ci(1, (bound for bound in FAULTS if bound.is_cheap)),
    ids=lambda bound: bound.fault.replace(" ", "-"),
)
def test_a_seeded_fault_of_the_model_is_found(bound: Bound) -> None:
    assert bound.caught_by == check(bound, workers=_WORKERS).violated
