"""Conversion and validation of CIDs, compared with go-cid."""

import base64
import contextlib
import hashlib
import random
from collections.abc import Callable

import base58
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pinstate.cid import (
    InvalidCid,
    check_cid_bytes,
    check_multihash,
    cid_of_datastore_key,
    cid_text,
    cid_texts,
    identity_multiaddr_cid,
    multiaddr_of_identity_cid,
    parse_cid,
    raw_sha256_cid,
)
from tests.support.cluster_vectors import PINS, STORED_PINS, cases, cids, datastore_key

V0 = "QmXZrtE5jQwXNqCJMfHUTQkvhQ4ZAnqMnmzFMJfLewur2n"
V1 = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi"


def base36(data: bytes) -> str:
    number, digits = int.from_bytes(data, "big"), ""
    while number:
        number, digit = divmod(number, 36)
        digits = "0123456789abcdefghijklmnopqrstuvwxyz"[digit] + digits
    return "0" * (len(data) - len(data.lstrip(b"\0"))) + digits


@cases(STORED_PINS)
def test_cid_text_and_bytes_match_go(vector: dict) -> None:
    cid = PINS[vector["name"]].cid
    assert (vector["json"]["cid"], cid) == (cid_text(cid), parse_cid(vector["json"]["cid"]))


@cases(STORED_PINS)
def test_datastore_key_matches_go(vector: dict) -> None:
    cid = PINS[vector["name"]].cid
    assert (vector["ds_key"], cid) == (datastore_key(cid), cid_of_datastore_key(vector["ds_key"]))


@pytest.mark.slow
@given(cids)
def test_cid_is_parsed_from_every_supported_multibase(cid: bytes) -> None:
    b32 = base64.b32encode(cid).decode()
    b32hex = base64.b32hexencode(cid).decode()
    texts = [
        "f" + cid.hex(),
        "F" + cid.hex().upper(),
        "b" + b32.lower().rstrip("="),
        "B" + b32.rstrip("="),
        "c" + b32.lower(),
        "C" + b32,
        "v" + b32hex.lower().rstrip("="),
        "V" + b32hex.rstrip("="),
        "t" + b32hex.lower(),
        "T" + b32hex,
        "k" + base36(cid),
        "K" + base36(cid).upper(),
        "z" + base58.b58encode(cid).decode(),
        "m" + base64.b64encode(cid).decode().rstrip("="),
        "M" + base64.b64encode(cid).decode(),
        "u" + base64.urlsafe_b64encode(cid).decode().rstrip("="),
        "U" + base64.urlsafe_b64encode(cid).decode(),
        cid_text(cid),
    ]
    assert [cid] * len(texts) == [parse_cid(text) for text in texts]


@pytest.mark.slow
@given(cids)
def test_cid_survives_datastore_key_round_trip(cid: bytes) -> None:
    key = datastore_key(cid)
    assert [cid, cid] == [cid_of_datastore_key(key), cid_of_datastore_key(key[3:].encode())]


def test_cid_of_raw_block_matches_ipfs() -> None:
    # `ipfs add --cid-version 1 --raw-leaves` of "hello world"
    expected = "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e"
    assert expected == cid_text(raw_sha256_cid(b"hello world"))


def test_undefined_cid_has_the_text_of_go() -> None:
    assert cid_text(b"") == "b"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "too short"),
        ("Q", "too short"),
        ("hello", "no multibase starts with 'h'"),
        (V0[:-1], "it has 45 characters, and a CIDv0 has 46"),
        (V0[:-1] + "0", "base58 has no '0'"),
        (V0 + "a", "it has 47 characters"),
        (V1[:-1] + "1", "base32 has no '1'"),
        (V1[:-1], "digest has|cannot have"),
        (V1 + "aa", "digest has 33"),
        ("/ipfs/" + V0, "no multibase starts with '/'"),
        (" " + V0, "no multibase"),
        ("z" + "a" * 3000, "3001 characters"),
        ("b" + "a" * 9000, "9001 characters"),
        ("f0", "odd number"),
        ("f0x", "base16 has no 'x'"),
        ("ba", "cannot have"),
        ("baaa", "cannot have"),
        ("k_1", "base36 has no '_'"),
        ("v-", "base32hex has no '-'"),
        ("m-", "base64 has no '-'"),
        ("u+", "base64url has no"),
        ("f00", "version is 0"),
        ("f02", "version is 2"),
        ("f01", "ends early"),
        ("f0155", "ends early"),
        ("f01551220", "0 bytes, its header says 32"),
        ("f1220ff", "CIDv0 has 34 bytes, this has 3"),
        ("f8100", "longer than needed"),
        ("fffffffffffffffffff01", "ends early"),
        ("é" * 10, "no multibase"),
    ],
)
def test_malformed_cid_text_is_rejected_with_the_reason(text: str, reason: str) -> None:
    with pytest.raises(InvalidCid, match=reason) as caught:
        parse_cid(text)
    assert repr(text)[:100].rstrip("'") in str(caught.value)


@pytest.mark.slow
@given(st.text(max_size=80) | st.text("Qmbfkzu12345abcdef", max_size=80))
def test_random_text_raises_only_invalid_cid(text: str) -> None:
    with contextlib.suppress(InvalidCid):
        check_cid_bytes(parse_cid(text))


@pytest.mark.slow
@given(cids, st.data())
def test_truncated_or_extended_cid_is_rejected(cid: bytes, data: st.DataObject) -> None:
    end = data.draw(st.integers(0, len(cid) - 1))
    for wrong in (cid[:end], cid + b"\0"):
        with pytest.raises(InvalidCid):
            check_cid_bytes(wrong)


def test_error_for_malformed_cid_shows_hex() -> None:
    with pytest.raises(InvalidCid, match="010203 is not a CID"):
        check_cid_bytes(b"\x01\x02\x03")


def test_error_for_empty_cid_says_empty_input() -> None:
    with pytest.raises(InvalidCid, match="empty input is not a CID"):
        check_cid_bytes(b"")


@pytest.mark.parametrize("key", ["/r", "", "/r/CIQ", "/r/ciqisg", "AAAA!", b"\xff", "/r/AAAA"])
def test_datastore_key_without_cid_is_rejected(key: str | bytes) -> None:
    with pytest.raises(InvalidCid):
        cid_of_datastore_key(key)


@pytest.mark.slow
@given(st.binary(max_size=300))
def test_multiaddr_survives_identity_cid_round_trip(address: bytes) -> None:
    cid = identity_multiaddr_cid(address)
    check_cid_bytes(cid)
    assert (b"\x01\x55\x00", address) == (cid[:3], multiaddr_of_identity_cid(cid))


def test_cid_without_multiaddr_is_rejected() -> None:
    with pytest.raises(InvalidCid, match="does not contain a multiaddr"):
        multiaddr_of_identity_cid(raw_sha256_cid(b""))


@pytest.mark.parametrize("multihash", [b"", b"\x12", b"\x12\x20", b"\x12\x01ab", b"\x80\x80"])
def test_malformed_multihash_is_rejected(multihash: bytes) -> None:
    with pytest.raises(ValueError, match="is not a multihash"):
        check_multihash(multihash)


def test_valid_multihash_is_accepted() -> None:
    check_multihash(b"\x12\x20" + hashlib.sha256(b"").digest())


def _reference_text(cid: bytes) -> str:
    if len(cid) == 34 and cid.startswith(b"\x12\x20"):
        return base58.b58encode(cid).decode()
    return "b" + base64.b32encode(cid).decode().lower().rstrip("=")


@pytest.mark.parametrize("count", [0, 1, 2, 255, 256, 257, 700])
def test_the_texts_of_many_cids_are_those_of_each(count: int) -> None:
    rng = random.Random(count)
    lowest = int.from_bytes(b"\x12\x20" + bytes(32))

    def near_a_carry() -> bytes:
        unit = 58 ** rng.randrange(1, 42)
        multiple = (lowest + 2**255 + rng.getrandbits(250)) // unit * unit
        return int(multiple - rng.randrange(2)).to_bytes(34)

    kinds: list[Callable[[], bytes]] = [
        lambda: b"\x12\x20" + rng.choice([rng.randbytes(32), bytes(32), b"\xff" * 32]),
        near_a_carry,
        lambda: b"\x01\x55\x12\x20" + rng.randbytes(32),
        lambda: rng.randbytes(rng.randrange(32, 42)),
        lambda: rng.randbytes(rng.randrange(80)),
    ]
    for mixture in (*([kind] for kind in kinds), kinds):
        cids = [rng.choice(mixture)() for _ in range(count)]
        assert cid_texts(cids) == [_reference_text(cid) for cid in cids]
