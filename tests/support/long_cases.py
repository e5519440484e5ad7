"""Divides the cases of a test between CI and ``make test-long``."""

from collections.abc import Iterable

import pytest


def first_in_ci(count: int, values: Iterable[object]) -> list[object]:
    """Return ``values`` as cases of a test. All but the first ``count`` have the marker ``long``.

    A tuple holds the values of several parameters.
    """
    return [
        pytest.param(
            *(value if isinstance(value, tuple) else (value,)),
            marks=() if position < count else pytest.mark.long,
        )
        for position, value in enumerate(values)
    ]
