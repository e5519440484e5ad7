"""Fails each test in which the tracker makes an unforeseen transition. A peer only logs that."""

import pytest

from node.tracker.pinning.operation import logger


@pytest.fixture(autouse=True)
def _no_unforeseen_transition(caplog):
    yield
    assert [] == [r.getMessage() for r in caplog.get_records("call") if r.name == logger.name]
