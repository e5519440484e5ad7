"""The ways in which a call to a member fails."""

from typing import Final

import trio

from node.errors import NO_CAUSE, Cause, CausedError, IPFSError
from node.rpc.causes import causes_in
from node.rpc.wire import ErrorType
from raft_over_libp2p.errors import RaftError

NOT_FOUND: Final = ("rpc: can't find service ", "rpc: can't find method ")
"""The prefixes of gorpc's errors for a missing method. ``ErrorType.SERVER`` also covers bad requests."""


class RpcError(CausedError):
    """A call to another peer failed."""


class CallNotSent(RpcError):
    """The request was definitely not sent; the message says why."""


class CallOutcomeUnknown(RpcError):
    """The request may have arrived, but no readable answer came."""


class CallTimedOut(CallOutcomeUnknown):
    """The request was sent, and the stream stayed open without an answer."""


class RemoteError(RpcError):
    """The peer answered with an error; ``error_type`` says which side caused it."""

    def __new__(cls, text: str, error_type: ErrorType) -> RemoteError:  # noqa: PYI034
        """Choose the subclass by the answer, as ``OSError`` does by its number."""
        is_missing = error_type is ErrorType.SERVER and text.startswith(NOT_FOUND)
        return RpcError.__new__(MethodMissing if is_missing else cls)

    def __init__(self, text: str, error_type: ErrorType) -> None:
        self.error_type = error_type
        super().__init__(text, causes_in(text))


class MethodMissing(RemoteError):
    """The peer lacks the method: it is a Go peer, runs an earlier release, or lacks the component."""


CALL_FAILED: Final = (RpcError, IPFSError, RaftError, trio.TooSlowError)
"""The errors of a call to a member. They include local errors, because a peer calls itself directly."""


def causes_of(error: BaseException | None) -> Cause:
    """Return the causes of ``error``, whether this peer or another member has raised it."""
    return error.causes if isinstance(error, CausedError) else NO_CAUSE


def reason_of(error: Exception) -> str:
    """Return why a member did not answer, for an operator."""
    if isinstance(error, MethodMissing):
        return "it runs an earlier version, which holds no content"
    if isinstance(error, RemoteError) and error.error_type is ErrorType.AUTHORISATION:
        return "it does not accept this peer as a member"
    if isinstance(error, trio.TooSlowError):
        return "it did not answer in time"
    return str(error)
