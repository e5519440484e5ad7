"""Fixtures of the tests in a browser."""

from collections.abc import Iterator

import pytest

from tests.system.browser.chromium import Browser, running_chromium


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """The tests of a module share one Chromium, because its start takes longer than most of them."""
    with running_chromium() as running:
        yield running
