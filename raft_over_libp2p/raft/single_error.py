"""Unwrap exception groups that contain a single error."""

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused


@contextmanager
def single_error() -> Iterator[None]:
    """Raise the error itself instead of an exception group that contains only that error.

    So a caller can write ``except NotLeader`` around a context manager that runs a nursery.

    Ctrl-C can hit the task of a server, whose waiting calls then fail. Their errors are left out of the
    group, so that ``except KeyboardInterrupt`` works.

    A block can fail just when its caller is cancelled. The cancellation is left out, too, because trio
    raises it again at the caller's next checkpoint.
    """
    try:
        yield
    except BaseExceptionGroup as group:
        errors = group.split(trio.Cancelled)[1] or group
        exits, rest = errors.split((KeyboardInterrupt, SystemExit))
        has_only_exits = rest is None or rest.split(_is_of_a_stop)[1] is None
        error: BaseException = exits if exits and has_only_exits else errors
        while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
            error = error.exceptions[0]
        if isinstance(error, BaseExceptionGroup):
            raise
        raise error from error.__cause__


def _is_of_a_stop(error: BaseException) -> bool:
    """Tell whether ``error``, or its cause, is one with which a stopping server fails a call."""
    kinds = (OutcomeUnknown, ProposalRefused)
    return isinstance(error, kinds) or isinstance(error.__cause__, kinds)
