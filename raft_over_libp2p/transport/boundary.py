"""Turns the errors of py-libp2p into ours.

py-libp2p's errors have no common base. A broken connection raises those of QUIC, TLS, Noise, protobuf
and trio, a ``RuntimeError``, an ``AssertionError``, or a group of them. So no list of types is complete,
and every call that dials, shakes hands, reads, writes or closes runs in a :class:`Boundary`.
"""

from collections.abc import Callable
from typing import Final

_MAX_REASONS: Final = 4


class Boundary:
    """A reusable context manager that raises ``ours(error)`` for every error of its block.

    A cancellation passes. Errors that come in a group with it are dropped, because they would pass
    through the scope that ends the cancellation.
    """

    __slots__ = ("_ours",)

    def __init__(self, ours: Callable[[Exception], Exception]) -> None:
        self._ours = ours

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        # A raised exception refers to this frame, so a local variable that holds it makes a reference cycle.
        # Without ``del``, the caller's buffers would stay in memory until the garbage collector runs.
        if isinstance(error, Exception):
            if (ours := self._ours(error)) is not error:
                try:
                    raise ours from error
                finally:
                    del ours
        elif isinstance(error, BaseExceptionGroup):
            errors, cancellation = error.split(Exception)
            if errors is not None and cancellation is not None:
                try:
                    raise cancellation from None
                finally:
                    del cancellation


def causes_of(error: BaseException) -> list[BaseException]:
    """Return ``error`` and its causes, the first cause last. A group stands for its first error."""
    causes: list[BaseException] = []
    cause: BaseException | None = error
    while cause is not None and cause not in causes:
        if isinstance(cause, BaseExceptionGroup):
            cause = cause.exceptions[0]
        else:
            causes.append(cause)
            cause = cause.__cause__
    return causes


def describe(error: BaseException) -> str:
    """Return the messages of ``error`` and its causes in one line."""
    reasons = dict.fromkeys(str(cause) or type(cause).__name__ for cause in causes_of(error))
    return ": ".join(list(reasons)[:_MAX_REASONS])
