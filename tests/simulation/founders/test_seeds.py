"""Fixed seeds of the simulation of a list of founders, and its seeded faults."""

from collections import Counter

import pytest

from tests.simulation.core.faults import Fault
from tests.simulation.founders.faults import FAULTS, search
from tests.simulation.founders.seeds import run_seed, try_seed

pytestmark = pytest.mark.timeout(300)


@pytest.mark.parametrize("seed", range(4))
def test_seed_passes(seed: int) -> None:
    assert run_seed(seed).violation is None, try_seed(seed)


@pytest.mark.long
def test_seeds_pass_and_reach_every_kind_of_fault() -> None:
    events: Counter[str] = Counter()
    for seed in range(20):
        journal = run_seed(seed)
        assert journal.violation is None, try_seed(seed)
        events += journal.events

    expected = {
        "acknowledges a write",
        "is lost during the founding",
        "is partitioned",
        "is recovered",
        "is refused as a clone",
        "loses its folder",
        "loses its key",
        "loses power while it writes",
    }
    assert set() == expected - set(events)


def test_seed_gives_the_same_run_again() -> None:
    assert run_seed(1, moves=5).lines == run_seed(1, moves=5).lines


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS, ids=str)
def test_seeded_fault_is_caught(fault: Fault) -> None:
    assert search(fault)[0] in fault.caught_by
