"""Classify the error texts of Go peers, for programs that call Go peers themselves."""

from enum import Enum
from typing import Final

_REFUSED_BY_GORPC: Final = (
    "rpc: can't find service ",
    "rpc: can't find method ",
    "error reading service ID: ",
    "client does not have permissions to call ",
)
_REFUSAL_PREFIXES: Final = (
    "configuration changed since ",
    "need at least one voter in configuration",
    "timed out waiting for leader: ",
)
_REFUSALS: Final = (
    "bootstrap only works on new clusters",
    "leader unknown or not existing yet",
    "leadership transfer in progress",
    "node is not the leader",
    "node is the leader",
    "nothing new to snapshot",
    "operation not supported with current protocol version",
    "this actor is not the leader",
    "timed out enqueuing operation",
    "timed out waiting for leader",
)


class Outcome(Enum):
    """The outcome of an operation that was answered with an error."""

    NOT_DONE = "definitely not done"
    UNKNOWN = "unknown"


def outcome_of(error: str, *, may_have_retried: bool) -> Outcome:
    """Return ``NOT_DONE`` if Go sends ``error`` only before an operation reaches the log.

    A method that retries, such as ``LogPin``, reports only its last attempt.
    """
    is_refusal = error in _REFUSALS or error.startswith(_REFUSAL_PREFIXES)
    if error.startswith(_REFUSED_BY_GORPC) or (is_refusal and not may_have_retried):
        return Outcome.NOT_DONE
    return Outcome.UNKNOWN
