"""No copy of a managed member counts before its sync, and a copy that a power failure tears heals."""

import pytest

from tests.simulation.content import power_scripts

pytestmark = pytest.mark.slow


def test_fetched_copy_counts_after_its_sync() -> None:
    power_scripts.fetched_copy_counts_after_its_sync()


@pytest.mark.parametrize("undone", [0, 99], ids=["whole record", "undone transactions"])
def test_copy_that_was_torn_after_its_pin_heals(undone: int) -> None:
    power_scripts.copy_that_was_torn_after_its_pin_heals(undone=undone)


def test_copy_that_was_pinned_again_and_torn_heals() -> None:
    power_scripts.copy_that_was_pinned_again_and_torn_heals()


def test_operators_pin_that_was_torn_heals() -> None:
    power_scripts.operators_pin_that_was_torn_heals()


def test_torn_garbage_does_not_enter_a_pin() -> None:
    power_scripts.torn_garbage_does_not_enter_a_pin()


def test_copy_of_a_failed_sync_heals() -> None:
    power_scripts.copy_of_a_failed_sync_heals()


@pytest.mark.parametrize("kind", ["missing", "altered", "bad sector"])
def test_healed_copy_counts_after_its_sync(kind: str) -> None:
    power_scripts.healed_copy_counts_after_its_sync(kind=kind)


def test_acknowledged_upload_survives_a_power_failure() -> None:
    power_scripts.acknowledged_upload_survives_a_power_failure()


def test_local_upload_waits_for_its_sync() -> None:
    power_scripts.local_upload_waits_for_its_sync()


def test_move_waits_for_the_sync_of_the_new_holder() -> None:
    power_scripts.move_waits_for_the_sync_of_the_new_holder()
