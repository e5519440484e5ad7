"""Sends the type of an error over gorpc, which carries only a text.

An error text from a Python peer begins with a fixed code, such as ``[refused]``. After an error text
from a Go peer, the outcome is unknown, unless gorpc itself refused the call: IPFS Cluster retries
``LogPin`` and ``LogUnpin``, and returns only the error of the last attempt.

The error of an IPFS daemon is sent without a code. The calls that can cause it do not change the log,
so their callers need no outcome, and ``ipfs-cluster-ctl`` shows the text to users.
"""

from typing import Final, TypeAlias

from node.errors import IPFSError
from raft_over_libp2p.errors import (
    ChangeConflict,
    ChangeInProgress,
    LocalProtocolError,
    NoLeader,
    NotAMember,
    NotLeader,
    NotReady,
    OutcomeUnknown,
    PeerNotAdded,
    ProposalRefused,
    RaftError,
    RemoteProtocolError,
    TransferInProgress,
)
from raft_over_libp2p.wire.outcomes import Outcome, outcome_of

LeaderError: TypeAlias = NoLeader | ProposalRefused | OutcomeUnknown
"""An error that a leader sent. After ``NoLeader`` the caller may try the next leader."""

_TYPES: Final[dict[str, type[LeaderError]]] = {
    # A subclass comes before its base class.
    "[not-leader]": NoLeader,
    "[not-a-member]": NotAMember,
    "[peer-not-added]": PeerNotAdded,
    "[change-in-progress]": ChangeInProgress,
    "[conflict]": ChangeConflict,
    "[transfer-in-progress]": TransferInProgress,
    "[refused]": ProposalRefused,
    "[unknown]": OutcomeUnknown,
}


ANSWERED_ERRORS: Final = (RaftError, IPFSError, ValueError)
"""What an RPC method may raise. The caller gets the text. ``ValueError`` means a malformed argument."""


def encode_error(error: Exception) -> str:
    """Return the text to send for one of ``ANSWERED_ERRORS``."""
    if isinstance(error, IPFSError):
        # An empty text would mean success.
        return str(error) or "the IPFS daemon failed"
    if isinstance(error, NotLeader):
        code = "[not-leader]"
    elif isinstance(error, LocalProtocolError | RemoteProtocolError | NotReady | ValueError):
        code = "[refused]"
    else:
        code = next((code for code, kind in _TYPES.items() if isinstance(error, kind)), "[unknown]")
    return f"{code} {error}"


def decode_error(text: str) -> LeaderError:
    """Return the error for ``text``, which a Python or Go leader sent."""
    code, _, message = text.partition(" ")
    if code in _TYPES:
        return _TYPES[code](message)
    if outcome_of(text, may_have_retried=True) is Outcome.NOT_DONE:
        return ProposalRefused(f"the leader refused it: {text}")
    return OutcomeUnknown(f"the leader answered: {text}")
