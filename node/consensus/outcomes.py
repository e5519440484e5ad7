"""Makes ``Consensus`` raise the ``OutcomeUnknown`` that a program imports from ``node``."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import wraps
from http import HTTPStatus
from typing import Any, ParamSpec, TypeVar

from node.api.errors import OutcomeUnknown
from raft_over_libp2p import errors as raft_errors

_P = ParamSpec("_P")
_T = TypeVar("_T")


def raises_node_errors(
    method: Callable[_P, Coroutine[Any, Any, _T]],
) -> Callable[_P, Coroutine[Any, Any, _T]]:
    """Replace Raft's ``OutcomeUnknown`` by its subclass in ``node``, so that handlers of both catch it."""

    @wraps(method)
    async def wrapper(*args: _P.args, **kwargs: _P.kwargs) -> _T:
        try:
            return await method(*args, **kwargs)
        except raft_errors.OutcomeUnknown as error:
            raise _of_node(error) from error

    return wrapper


@contextmanager
def node_errors() -> Iterator[None]:
    """Do as :func:`raises_node_errors` for a block."""
    try:
        yield
    except OutcomeUnknown:
        raise
    except raft_errors.OutcomeUnknown as error:
        raise _of_node(error) from error


def _of_node(error: raft_errors.OutcomeUnknown) -> OutcomeUnknown:
    return OutcomeUnknown(str(error), status=HTTPStatus.GATEWAY_TIMEOUT.value)
