"""Gives the calls of a member in this process the errors that an HTTP client would get."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import trio

from node.api.errors import ClusterError, OutcomeUnknown, Unavailable, error_of
from node.http.errors import EXPECTED_ERRORS, Failure

_OUTCOME_S: Final = 2.0
"""After its timeout, a call has this long to report its own outcome."""


@contextmanager
def limited(timeout_s: float, *, is_change: bool = False) -> Iterator[None]:
    """End the block in time, and raise the errors that an HTTP client would get."""
    try:
        with trio.fail_after(timeout_s + _OUTCOME_S), as_cluster_error():
            yield
    except trio.TooSlowError:
        if is_change:
            raise OutcomeUnknown(f"no result within {timeout_s:g} s; it may be done") from None
        raise Unavailable(f"no answer within {timeout_s:g} s") from None


@contextmanager
def as_cluster_error() -> Iterator[None]:
    """Raise each error that a route would answer with as a ``ClusterError``."""
    try:
        yield
    except ClusterError:
        raise
    except EXPECTED_ERRORS as error:
        failure = Failure.of(error)
        raise error_of(failure.status, failure.outcome, failure.message) from error
