"""Error responses: IPFS Cluster's ``code`` and ``message``, and the ``outcome`` of the operation.

``outcome`` is one of:

- ``not-done``: the operation was definitely not done;
- ``unknown``: the operation may be done. Adding or removing a pin again is harmless;
- ``no-leader``: there is no leader, so the operation was not done.
"""

# ruff: noqa: PLC0414 - handlers import the names of api_error from here

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeAlias

from starlette.exceptions import HTTPException
from starlette.responses import JSONResponse, Response

from node.content.cluster_pins import FollowerMode, NotPinned, PinConflict
from node.content.placement.allocation import CannotAllocate, NotEnoughPeers
from node.content.transfer.delivery import TooFewCopies
from node.errors import IPFSError, IPFSUnavailable
from node.http.api_error import APIError as APIError
from node.http.api_error import Outcome as Outcome
from node.http.api_error import bad_request as bad_request
from node.ipfs.multipart import BadUpload
from pinstate.errors import UnstorablePin
from raft_over_libp2p.errors import (
    ChangeConflict,
    ChangeInProgress,
    InconsistentState,
    LocalProtocolError,
    NoLeader,
    NotAMember,
    NotLeader,
    NotReady,
    OutcomeUnknown,
    PeerNotAdded,
    ProposalRefused,
    RaftError,
)

RETRY_SOON: Final = {"Retry-After": "1"}
"""An election takes about a second with the default timeouts."""


EXPECTED_ERRORS: Final = (
    APIError,
    BadUpload,
    UnstorablePin,
    TooFewCopies,
    CannotAllocate,
    NotPinned,
    PinConflict,
    FollowerMode,
    IPFSError,
    RaftError,
)
"""The errors that handlers report to clients. Any other exception is a bug."""

_ANSWERS: Final[tuple[tuple[type[Exception], int, Outcome, dict[str, str] | None], ...]] = (
    # A subclass comes before its base class.
    (NotEnoughPeers, 500, "not-done", None),  # as IPFS Cluster
    (FollowerMode, 500, "not-done", None),  # as IPFS Cluster
    (CannotAllocate, 400, "not-done", None),
    (BadUpload, 400, "not-done", None),
    (UnstorablePin, 400, "not-done", None),
    (TooFewCopies, 502, "not-done", None),
    (NotPinned, 404, "not-done", None),
    (PinConflict, 409, "not-done", None),
    (IPFSUnavailable, 503, "not-done", None),
    (IPFSError, 502, "not-done", None),
    (OutcomeUnknown, 504, "unknown", None),
    (NoLeader, 503, "no-leader", RETRY_SOON),
    (NotLeader, 503, "not-done", RETRY_SOON),
    (NotAMember, 404, "not-done", None),
    (PeerNotAdded, 502, "not-done", None),
    (ChangeInProgress, 409, "not-done", RETRY_SOON),
    (ChangeConflict, 409, "not-done", None),
    (ProposalRefused, 503, "not-done", RETRY_SOON),
    (NotReady, 503, "not-done", RETRY_SOON),
    (InconsistentState, 500, "not-done", None),
    (LocalProtocolError, 400, "not-done", None),
)


@dataclass(frozen=True, slots=True)
class Failure:
    """What a client is told about a failed operation."""

    status: int
    message: str
    outcome: Outcome
    headers: dict[str, str] | None = None

    @classmethod
    def of(cls, error: Exception) -> Failure:
        """Describe ``error``."""
        if isinstance(error, HTTPException):
            headers = dict(error.headers or {})
            return cls(error.status_code, error.detail.lower(), "not-done", headers)
        if isinstance(error, APIError):
            return cls(error.status, str(error), error.outcome, error.headers)
        for kind, status, outcome, headers_of_kind in _ANSWERS:
            if isinstance(error, kind):
                return cls(status, str(error), outcome, headers_of_kind)
        return cls(500, f"{type(error).__name__}: {error}", "unknown")

    @property
    def may_be_repeated(self) -> bool:
        """Whether nothing was done, and the same request may succeed soon."""
        return self.headers == RETRY_SOON

    def response(self) -> Response:
        """Return the response of ``api.restapi``."""
        return JSONResponse(self.to_json(), status_code=self.status, headers=self.headers)

    def to_json(self) -> dict[str, object]:
        """Return the body of the response."""
        return {"code": self.status, "message": self.message, "outcome": self.outcome}


ErrorResponse: TypeAlias = Callable[[Failure], Response]
"""Creates the response to a failed request. Each HTTP API has its own form."""
