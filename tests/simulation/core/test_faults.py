"""Each seeded fault is detected by an expected checker within a limited number of seeds."""

from collections.abc import Callable

import pytest

from tests.simulation.core.directed import Directed
from tests.simulation.core.faults import Fault
from tests.simulation.core.mutants import MUTANTS, OTHERS, Mutant, caught_by_dice
from tests.simulation.core.outside_faults import (
    address_of_a_stranger_in_the_log,
    given_back_to_go,
    taken_over_from_go,
)
from tests.simulation.core.rule_scenarios import RULE_SCENARIOS


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("mutant", MUTANTS, ids=str)
def test_a_fault_of_the_list_is_caught_by_a_checker_it_names(mutant: Mutant) -> None:
    caught = mutant.run()

    assert caught.checker in mutant.caught_by, f"{caught.checker or 'nobody'}: {caught.after}"


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("fault", OTHERS, ids=str)
def test_any_other_seeded_fault_is_caught_by_a_checker_it_names(fault: Fault) -> None:
    caught = caught_by_dice(fault, fault.first_seed, fault.within_seeds)

    assert caught.checker in fault.caught_by, f"{caught.checker or 'nobody'}: {caught.after}"


def test_the_list_has_every_number_but_those_of_removed_faults() -> None:
    assert set(range(1, 124)) - {32, 54} == {mutant.number for mutant in MUTANTS}


@pytest.mark.parametrize("play", RULE_SCENARIOS, ids=lambda play: play.__name__)
def test_without_a_fault_a_scenario_ends_well(play: Callable[[], Directed]) -> None:
    """A violation would raise an exception."""
    assert play().world.steps > 0


@pytest.mark.parametrize(
    "play",
    [taken_over_from_go, given_back_to_go, address_of_a_stranger_in_the_log],
    ids=lambda play: play.__name__,
)
def test_without_a_fault_a_world_outside_the_simulator_ends_well(
    play: Callable[[], None],
) -> None:
    play()


def test_a_fault_that_no_longer_fits_the_core_is_refused() -> None:
    fault = Fault(
        name="stale",
        where="quorum:majority",
        old="voters // 3",
        new="1",
        caught_by=frozenset(),
    )

    with pytest.raises(LookupError, match="write the fault anew"), fault.seeded():
        pass
