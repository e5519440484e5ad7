"""Text forms of peer IDs, compared with those of ``keys``."""

import base64
from collections.abc import Callable
from contextlib import suppress

import base58
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from keys import PeerID
from raft_over_libp2p.peer_id import canonical_peer_id

ED25519 = "12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN"
RSA = "QmVxomthxuyy6ZYWHofyZd79RNuYHSHzWB2bFmkQcD3SDC"


def base36(data: bytes) -> str:
    number, digits = int.from_bytes(data), ""
    while number:
        number, digit = divmod(number, 36)
        digits = "0123456789abcdefghijklmnopqrstuvwxyz"[digit] + digits
    return digits


def forms_of(multihash: bytes) -> list[str]:
    cid = b"\x01\x72" + multihash
    padded = "b" + base64.b32encode(cid).decode().lower()
    any_case = [padded, padded.rstrip("="), "k" + base36(cid), "f" + cid.hex()]
    return [
        base58.b58encode(multihash).decode(),
        "z" + base58.b58encode(cid).decode(),
        *any_case,
        *map(str.upper, any_case),
    ]


@pytest.mark.parametrize("text", [ED25519, RSA])
def test_every_text_form_of_a_peer_id_has_the_same_canonical_form(text: str) -> None:
    forms = [form + end for form in forms_of(base58.b58decode(text)) for end in ("", " ", "\r\n")]

    assert {text} == {canonical_peer_id(form) for form in forms}
    assert {text} == {str(PeerID.parse(form)) for form in forms}


@pytest.mark.parametrize(
    "text",
    [
        *("", "1", "Qm", "not a peer ID", "k", "k_1", "f0", "x" + ED25519, ED25519[:-1], "1" * 300),
        "f0172" + "1100",  # an unknown hash
        "f01721203aabbcc",  # SHA2-256 with three bytes
        "f0172002b" + "aa" * 43,  # a key that libp2p would hash
        " " + ED25519,
        "Z" + forms_of(base58.b58decode(RSA))[1][1:],  # base58 with another alphabet
        "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi",  # a CID of something else
    ],
)
def test_text_that_is_not_a_peer_id_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="is not a peer ID"):
        canonical_peer_id(text)
    with pytest.raises(ValueError, match="is not a peer ID"):
        PeerID.parse(text)


@st.composite
def nearly_peer_ids(draw: st.DrawFn) -> str:
    """A text form of a multihash of any size, in which one character may be changed or added."""
    code, size = (
        draw(st.sampled_from([0x00, 0x12, 0x13])),
        draw(st.sampled_from([0, 3, 32, 42, 43])),
    )
    digest = draw(st.binary(min_size=size, max_size=size))
    text = draw(st.sampled_from(forms_of(bytes((code, size)) + digest)))
    at = draw(st.sampled_from([0, 1, len(text)]) | st.integers(0, len(text)))
    added = draw(st.sampled_from(["", *"01aAzZ=_+- \n\x1c\xa0\u212a\u017f\u0661"]))
    return text[:at] + added + text[at + draw(st.integers(0, 1)) :]


def result_of(parse: Callable[[str], object], text: str) -> str | None:
    with suppress(ValueError):
        return str(parse(text))
    return None


@pytest.mark.slow
@settings(max_examples=300)
@given(nearly_peer_ids() | st.text())
@example("k0" + base36(b"\x01\x72" + base58.b58decode(RSA)))
@example("\u212a" + base36(b"\x01\x72" + base58.b58decode(RSA)))
@example(RSA + " " * 256)
def test_both_parsers_of_peer_ids_agree(text: str) -> None:
    assert result_of(PeerID.parse, text) == result_of(canonical_peer_id, text)
