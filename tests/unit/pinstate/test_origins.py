"""Origins and other multiaddrs that Go accepts, and texts that are too long to decode."""

import random

import base58
import pytest

from pinstate.cid import varint
from pinstate.errors import MalformedPin
from pinstate.multiaddr_check import check_multiaddr, parse_multiaddr
from pinstate.origins import origin_text, parse_origin
from pinstate.pin_json import pin_from_json


@pytest.mark.parametrize(
    ("text", "encoded"),
    [
        ("/dns4/ipfs_1/tcp/4001", b"\x36\x06ipfs_1\x06\x0f\xa1"),
        ("/dns/a..b c", b"\x35\x06a..b c"),
        ("/tcp/1/unix/a b/%20", b"\x06\x00\x01\x90\x03\x08/a b/%20"),
        ("/http/http-path/a%2Fb+%FF", b"\xe0\x03\xe1\x03\x05a/b \xff"),
        ("/certhash/uAAA", b"\xd2\x03\x02\x00\x00"),
        ("/plaintextv2", b"\xe1\xd8\xc1\x03"),
    ],
)
def test_an_origin_has_the_text_and_the_bytes_that_go_gives_it(text, encoded):
    assert parse_origin(text) == encoded
    assert origin_text(encoded) == text


def parts_to_try(rng):
    """Yield values of many sizes for each protocol. Most of them do not fit it."""
    for code in (4, 6, 33, 41, 43, 132, 273, 421, 444, 445, 446, 447, 466, 481, 777):
        for size in (0, 1, 2, 4, 8, 12, 16, 32, 35, 36, 37, 200, 386, 387, 388, 2000):
            for value in (bytes(size), b"\xff" * size, rng.randbytes(size)):
                hashes = [varint(kind) + varint(size) + value for kind in (0, 0x12, 0x13, 0x7777)]
                yield varint(code) + value
                yield from (varint(code) + varint(len(each)) + each for each in (value, *hashes))
    yield from map(varint, range(500))


@pytest.mark.slow
def test_every_origin_that_a_go_peer_can_commit_is_listed_and_imported():
    accepted = 0
    for origin in parts_to_try(random.Random(1)):
        try:
            check_multiaddr(origin)
        except ValueError:
            continue
        accepted += 1
        assert parse_origin(origin_text(origin)) == origin
    assert accepted > 500


def test_a_name_that_is_not_utf_8_can_be_shown():
    assert origin_text(b"\x35\x02\xf5b") == "/dns/\ufffdb"


@pytest.mark.parametrize(
    "text", ["", "/", "dns/a", "/dns", "/tcp", "/tcp/x", "/nope/1", "/unix", "/dns/\ud800"]
)
def test_a_malformed_origin_is_refused(text):
    with pytest.raises(ValueError, match="is not a multiaddr"):
        parse_origin(text)


def test_the_refusal_of_a_lone_surrogate_is_unicode_text():
    with pytest.raises(ValueError, match="is not a multiaddr") as refusal:
        parse_multiaddr("\ud800")

    assert "\ud800" not in str(refusal.value)


def test_the_address_of_a_container_may_have_an_underscore_but_no_line_break():
    address = parse_multiaddr("/dns4/ipfs_host/tcp/5001")

    assert str(parse_multiaddr(address.to_bytes())) == "/dns4/ipfs_host/tcp/5001"
    with pytest.raises(ValueError, match="is not a multiaddr"):
        parse_multiaddr("/dns4/ipfs_\nhost/tcp/5001")


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"allocations": ["1" + "z" * 60_000]}, "a peer ID cannot have 60001 characters"),
        ({"user_allocations": ["Qm" + "z" * 300]}, "a peer ID cannot have 302 characters"),
        ({"origins": ["/p2p/1" + "z" * 60_000]}, "it has 60006 characters"),
        ({"origins": ["/ipfs/1" + "z" * 8000]}, "a peer ID cannot have 8001 characters"),
        ({"origins": ["/tcp/1"] * 1025}, "more than 1024 items"),
    ],
)
def test_a_long_value_is_refused_before_it_is_decoded(monkeypatch, fields, cause):
    monkeypatch.delattr(base58, "b58decode")

    with pytest.raises(MalformedPin, match=cause) as refusal:
        pin_from_json(fields)

    assert len(str(refusal.value)) < 500
