"""Divides the cases of a test between CI and ``make test-long``."""

from __future__ import annotations

from collections.abc import Iterable

import pytest


def first_in_ci(count: int, values: Iterable[object]) -> list[object]:
    """Return ``values`` as parameters of a test. All but the first ``count`` have the marker ``long``."""
    return [
        value if position < count else pytest.param(value, marks=pytest.mark.long)
        for position, value in enumerate(values)
    ]
