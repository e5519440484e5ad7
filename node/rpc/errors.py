"""The ways in which a call to a member fails."""

from __future__ import annotations

from typing import Final

import trio

from node import limits
from node.errors import IPFSError
from node.rpc.client import CallNotSent, CallOutcomeUnknown, RemoteError
from node.rpc.wire import ErrorType
from raft_over_libp2p.errors import RaftError

CALL_FAILED: Final = (
    CallNotSent,
    CallOutcomeUnknown,
    RemoteError,
    IPFSError,
    RaftError,
    trio.TooSlowError,
)
"""Why a member, or this peer, cannot tell the status of a pin."""
_REFUSALS: Final = {
    ErrorType.SERVER: "it runs an earlier version, which holds no content",
    ErrorType.AUTHORISATION: "it does not accept this peer as a member",
}


def reason_of(error: Exception) -> str:
    """Return why a member did not answer, for an operator."""
    if isinstance(error, RemoteError) and error.error_type in _REFUSALS:
        return _REFUSALS[error.error_type]
    if isinstance(error, trio.TooSlowError):
        return f"it did not answer within {limits.SURVEY_S:g} s"
    return str(error)
