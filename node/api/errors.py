"""The errors of peers and clients. The class tells the outcome of the call.

::

    ClusterError
    |- NotDone            nothing was changed
    |  |- InvalidRequest  an argument is wrong, or the password is
    |  |- NotFound        there is no such pin or member
    |  |- Unavailable     no daemon, leader or IPFS daemon answers; the same call may work later
    |  `- Unsupported     the peer cannot do this, for example because it is a Go peer
    |- OutcomeUnknown     the change may have been made
    `- WaitFailed         the change was made, but the holders have not followed it
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.errors import NO_CAUSE, Cause, ExitCode, NodeError
from raft_over_libp2p import errors as raft_errors

if TYPE_CHECKING:
    from pinstate.pin import Pin

BROKEN_LIST: Final = b"error: "
"""The start of the last line of a list of pins that a daemon could not finish. The reason follows."""
_INVALID_STATUSES: Final = frozenset({400, 401, 403, 405, 413, 414, 431, 501})
_NOT_FOUND: Final = 404
_MISDIRECTED: Final = 421
"""The cursor of a search is from another daemon. So a client tries the next one."""
_UNAVAILABLE: Final = 503
_TEXTS: Final = {
    Cause.NOT_IN_PINSET: "not part of the pinset",
    Cause.BAD_FACTORS: "replication_factor",
    Cause.TOO_MANY_READS: "too many reads of content at once",
    Cause.GO_LEADER: "does not support linearisable reads of its followers",
    Cause.KEPT_FOR_UPLOAD: "an upload may still need this pin",
}
"""Parts of messages. Go peers and released daemons give no other sign of these causes."""


class ClusterError(NodeError):
    """Base class of the errors that calls of a peer or a client raise."""

    causes: Cause = NO_CAUSE
    """What the daemon's message says, for the client's own retries. The values may change in any release."""

    def __init__(self, message: str, exit_code: ExitCode | None = None, *, status: int = 0) -> None:
        self.status = status
        """The HTTP status that stands for this error, or 0 if there was no answer."""
        super().__init__(message, exit_code)


class NotDone(ClusterError):
    """The call changed nothing."""


class InvalidRequest(NotDone, ValueError):
    """An argument is wrong, or the daemon refused the credentials."""

    exit_code = ExitCode.USAGE


class NotFound(NotDone):
    """The CID is not in the pinset, or the peer is not a member."""


class Unavailable(NotDone):
    """No daemon, leader or IPFS daemon answers. The same call may work later."""


class Unsupported(NotDone):
    """The peer cannot do this, for example because it is a Go peer."""


class OutcomeUnknown(ClusterError, raft_errors.OutcomeUnknown):
    """The change may have been made. It is harmless to add or remove the same pin again."""

    exit_code = ExitCode.OUTCOME_UNKNOWN


class WaitFailed(ClusterError):
    """The change is committed and stays, but the holders have not followed it in time."""

    def __init__(self, message: str, pin: Pin) -> None:
        self.pin = pin
        """The pin that was added or removed."""
        super().__init__(message)


def error_of(status: int, outcome: str, message: str) -> ClusterError:
    """Return the error for the fields of an error response (``node.http.errors``)."""
    causes = causes_in_response(message)
    error = _error_for(status, outcome, message, causes)
    error.causes = causes
    return error


def causes_in_response(message: str) -> Cause:
    """Decode the message of an error response, or the error in a member's status."""
    return Cause(sum(cause.value for cause, text in _TEXTS.items() if text in message))


def _error_for(status: int, outcome: str, message: str, causes: Cause) -> ClusterError:
    if outcome not in {"not-done", "no-leader"}:  # Also an outcome that this release does not know.
        return OutcomeUnknown(message, status=status)
    if outcome == "no-leader":
        return Unavailable(message, ExitCode.NO_LEADER, status=status)
    if status == _UNAVAILABLE and Cause.GO_LEADER in causes:
        return NotDone(message, status=status)  # Neither time nor another Python daemon helps.
    if status in _INVALID_STATUSES:
        return InvalidRequest(message, status=status)
    kinds = {_NOT_FOUND: NotFound, _MISDIRECTED: Unavailable, _UNAVAILABLE: Unavailable}
    return kinds.get(status, NotDone)(message, status=status)
