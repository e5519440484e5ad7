"""Errors keep their types over gorpc, which carries only a text."""

import pytest

from node.errors import IPFSError
from node.rpc.error_codes import decode_error, encode_error
from raft_over_libp2p.errors import (
    ChangeConflict,
    ChangeInProgress,
    DurabilityLost,
    MalformedMessage,
    NoLeader,
    NotAMember,
    NotLeader,
    OutcomeUnknown,
    PeerNotAdded,
    ProposalRefused,
    TransferInProgress,
)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (NotLeader(None), NoLeader),
        (NoLeader("nobody"), NoLeader),
        (ProposalRefused("too large"), ProposalRefused),
        (MalformedMessage("no pin"), ProposalRefused),
        (ValueError("no pin"), ProposalRefused),
        (NotAMember("a stranger"), NotAMember),
        (PeerNotAdded("no answer"), PeerNotAdded),
        (ChangeConflict("the only voter"), ChangeConflict),
        (ChangeInProgress("try again"), ChangeInProgress),
        (TransferInProgress("try again"), TransferInProgress),
        (OutcomeUnknown("lost"), OutcomeUnknown),
        (DurabilityLost("disk"), OutcomeUnknown),
    ],
)
def test_error_of_python_leader_keeps_its_type(error, expected) -> None:
    assert expected is type(decode_error(encode_error(error)))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("rpc: can't find method LogPin", ProposalRefused),
        ("client does not have permissions to call Consensus.LogPin", ProposalRefused),
        ("leadership lost while committing log", OutcomeUnknown),
        ("something nobody has seen yet", OutcomeUnknown),
    ],
)
def test_error_of_go_leader_is_unknown_unless_no_method_was_called(text, expected) -> None:
    assert expected is type(decode_error(text))


@pytest.mark.parametrize(
    ("text", "sent"), [("disk full", "disk full"), ("", "the IPFS daemon failed")]
)
def test_error_of_ipfs_daemon_is_sent_without_a_code_and_never_empty(text, sent) -> None:
    assert sent == encode_error(IPFSError(text))
