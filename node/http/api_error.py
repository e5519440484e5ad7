"""The error with which a handler refuses a request.

This module imports no part of the daemon, because commands check pins by the handlers' rules.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal, TypeAlias

Outcome: TypeAlias = Literal["not-done", "unknown", "no-leader"]


class APIError(Exception):
    """The request is answered with this error."""

    def __init__(
        self,
        status: int,
        message: str,
        *,
        headers: dict[str, str] | None = None,
        outcome: Outcome = "not-done",
    ) -> None:
        self.status = status
        self.outcome = outcome
        self.headers = headers
        super().__init__(message)


@contextmanager
def bad_request(problem: str) -> Iterator[None]:
    """Answer 400 with ``problem`` and the reason if the block finds a malformed value."""
    try:
        yield
    except ValueError as error:
        raise APIError(400, f"{problem}: {error}") from error
