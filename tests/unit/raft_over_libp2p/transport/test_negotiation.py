"""Negotiation of a protocol. The response can arrive in pieces of any size."""

import pytest

from raft_over_libp2p.transport.negotiation import Negotiation, NegotiationFailed, preamble

RAFT = "/raft/1.0.0/rpc"
AGREED = b"\x13/multistream/1.0.0\n\x10/raft/1.0.0/rpc\n"
REFUSED = b"\x13/multistream/1.0.0\n\x03na\n"


def test_negotiation_starts_with_the_same_bytes_as_in_go() -> None:
    assert preamble(RAFT) == AGREED


@pytest.mark.parametrize("beyond", [b"", b"the answer"])
def test_data_after_an_accepted_protocol_is_returned(beyond: bytes) -> None:
    assert Negotiation(RAFT).take(AGREED + beyond) == beyond


def test_acceptance_may_arrive_byte_by_byte() -> None:
    proposal = Negotiation(RAFT)
    taken = [proposal.take(bytes([byte])) for byte in AGREED]

    assert taken == [None] * (len(AGREED) - 1) + [b""]


@pytest.mark.parametrize("step", [1, len(REFUSED)])
@pytest.mark.parametrize("beyond", [b"", b"\x03na\n"])
def test_rejected_protocol_is_reported(step: int, beyond: bytes) -> None:
    proposal = Negotiation(RAFT)
    answer = REFUSED + beyond
    with pytest.raises(NegotiationFailed, match="it processed nothing") as raised:
        _take_in_pieces(proposal, answer, step)

    assert raised.value.is_known_refusal


@pytest.mark.parametrize("answer", [b"\x12", AGREED[:20] + b"\x0c/other/1.0\n", b"HTTP/1.1 400"])
def test_invalid_negotiation_response_is_not_a_rejection(answer: bytes) -> None:
    with pytest.raises(NegotiationFailed) as raised:
        Negotiation(RAFT).take(answer)

    assert not raised.value.is_known_refusal


@pytest.mark.parametrize("name", ["", "/" + 126 * "x"])
def test_too_long_protocol_id_is_rejected(name: str) -> None:
    with pytest.raises(ValueError, match="1 to 126 bytes"):
        preamble(name)


def _take_in_pieces(proposal: Negotiation, answer: bytes, step: int) -> None:
    for start in range(0, len(answer), step):
        proposal.take(answer[start : start + step])
