"""Makes ``Consensus`` raise the ``OutcomeUnknown`` that a program imports from ``node``."""

from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import wraps
from http import HTTPStatus
from typing import Any

from node.api.errors import OutcomeUnknown
from raft_over_libp2p import errors as raft_errors


def raises_node_errors[**P, T](
    method: Callable[P, Coroutine[Any, Any, T]],
) -> Callable[P, Coroutine[Any, Any, T]]:
    """Run ``method`` in a block of :func:`node_errors`."""

    @wraps(method)
    async def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
        with node_errors():
            return await method(*args, **kwargs)

    return wrapper


@contextmanager
def node_errors() -> Iterator[None]:
    """Replace Raft's ``OutcomeUnknown`` by its subclass in ``node``, so that handlers of both catch it."""
    try:
        yield
    except OutcomeUnknown:
        raise
    except raft_errors.OutcomeUnknown as error:
        raise OutcomeUnknown(str(error), status=HTTPStatus.GATEWAY_TIMEOUT.value) from error
