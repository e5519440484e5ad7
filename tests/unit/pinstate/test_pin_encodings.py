"""Encodings of a pin (msgpack, protobuf, JSON), compared with those of Go."""

import contextlib
import json

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from keys import Identity
from pinstate import MalformedPin, Pin, PinMode, PinType, UnstorablePin, pin_from_json, pin_to_json
from pinstate import pin_pb2 as pb
from pinstate.cid import InvalidCid, raw_sha256_cid
from pinstate.pin_json import parse_time
from pinstate.pin_msgpack import decode_pin, encode_every_field, encode_pin
from pinstate.pin_protobuf import canonical
from pinstate.pin_protobuf import decode_pin as decode_stored
from pinstate.pin_protobuf import encode_pin as encode_stored
from tests.support.cluster_vectors import FIXTURES, PINS, VECTORS, cases, pins

CID = raw_sha256_cid(b"content")
pin_vectors = cases(VECTORS["pins"])


def as_stored(pin: Pin) -> Pin:
    return decode_stored(encode_stored(pin), pin.cid)


@pin_vectors
def test_pin_in_msgpack_matches_go(vector: dict) -> None:
    assert vector["msgpack"] == encode_pin(PINS[vector["name"]]).hex()


@pin_vectors
def test_pin_in_json_matches_go(vector: dict) -> None:
    found = pin_to_json(PINS[vector["name"]])
    assert (vector["json"], list(vector["json"])) == (found, list(found))


@pin_vectors
def test_pin_in_json_of_go_is_decoded(vector: dict) -> None:
    assert vector["json"] == pin_to_json(pin_from_json(vector["json"]))


@pin_vectors
def test_pin_in_protobuf_matches_go(vector: dict) -> None:
    assert vector["protobuf"] == encode_stored(PINS[vector["name"]]).hex()


@pin_vectors
def test_pin_in_protobuf_is_decoded_as_in_go(vector: dict) -> None:
    cid = PINS[vector["name"]].cid
    found = decode_stored(bytes.fromhex(vector["protobuf"]), cid)
    assert vector["extra"]["pin_after_proto_roundtrip"] == pin_to_json(found)


@pin_vectors
def test_pin_in_protobuf_of_go_is_canonical(vector: dict) -> None:
    value = bytes.fromhex(vector["protobuf"])
    assert value == canonical(value, PINS[vector["name"]].cid)


@pin_vectors
def test_encode_every_field_has_all_fields_and_the_same_pin(vector: dict) -> None:
    pin = PINS[vector["name"]]
    fields = msgpack.unpackb(encode_every_field(pin), raw=True)
    assert (16, pin) == (len(fields), decode_pin(encode_every_field(pin)))


@pin_vectors
def test_trailing_bytes_after_pin_are_ignored(vector: dict) -> None:
    data = bytes.fromhex(vector["msgpack"])
    assert PINS[vector["name"]] == decode_pin(data + b"\x01\x02\x03")


@pin_vectors
def test_truncated_pin_in_msgpack_is_rejected(vector: dict) -> None:
    data = bytes.fromhex(vector["msgpack"])
    for end in range(len(data)):
        with pytest.raises(MalformedPin):
            decode_pin(data[:end])


@pin_vectors
def test_truncated_pin_in_protobuf_raises_only_malformed_pin(vector: dict) -> None:
    value = bytes.fromhex(vector["protobuf"])
    for end in range(len(value)):
        with contextlib.suppress(MalformedPin):
            assert isinstance(decode_stored(value[:end], CID), Pin)


@pytest.mark.slow
@given(pins)
def test_pin_survives_msgpack_round_trip(pin: Pin) -> None:
    assert [pin, pin] == [decode_pin(encode_pin(pin)), decode_pin(encode_every_field(pin))]


@pytest.mark.slow
@given(pins)
def test_stored_pin_does_not_change_when_stored_again(pin: Pin) -> None:
    value = encode_stored(pin)
    stored = decode_stored(value, pin.cid)
    assert [value, value] == [encode_stored(stored), canonical(value, pin.cid)]


@pytest.mark.slow
@given(pins)
def test_stored_pin_loses_only_the_documented_fields(pin: Pin) -> None:
    second = 10**9
    expected = pin.replace(
        type=1 << max(pin.type.bit_length() - 1, 0),
        allocations=pin.allocations or (),
        timestamp=None if pin.timestamp is None else pin.timestamp // second * second or None,
        mode=PinMode.RECURSIVE if pin.max_depth else PinMode.DIRECT,
        user_allocations=None,
        expire_at=None if pin.expire_at is None else pin.expire_at // second * second or None,
        metadata=pin.metadata or None,
        origins=pin.origins or (),
    )
    assert expected == as_stored(pin)


@pytest.mark.slow
@given(pins)
def test_pin_of_known_type_survives_json_round_trip(pin: Pin) -> None:
    known = pin.replace(type=PinType.DATA)
    assert known == pin_from_json(json.loads(json.dumps(pin_to_json(known))))


@pytest.mark.parametrize(
    "data", [b"\x81\xa1m\x90", b"\x81\xa1g\x91\xa0", b"\x81\xa1z\x01", b"\x05"]
)
def test_pin_with_field_of_wrong_type_is_rejected(data: bytes) -> None:
    with pytest.raises(MalformedPin):
        decode_pin(data)


@pytest.mark.slow
@given(st.binary(max_size=200))
def test_random_bytes_raise_only_malformed_pin(data: bytes) -> None:
    with contextlib.suppress(MalformedPin):
        decode_pin(data)
    with contextlib.suppress(MalformedPin):
        canonical(data, CID)


def test_metadata_map_of_old_versions_becomes_sorted_metadata() -> None:
    message = pb.Pin(options=pb.PinOptions(metadata={"b": "2", "a": "1"}))
    found = pb.Pin.FromString(canonical(message.SerializeToString(), CID))
    assert (0, ["a", "b"]) == (
        len(found.options.metadata),
        [item.key for item in found.options.sorted_metadata],
    )


def test_sorted_metadata_overrides_the_old_map() -> None:
    message = pb.Pin(options=pb.PinOptions(metadata={"a": "old", "b": "2"}))
    message.options.sorted_metadata.add(key="a", value="new")
    found = decode_stored(message.SerializeToString(), CID)
    assert {"a": "new", "b": "2"} == dict(found.metadata or {})


def test_datastore_key_overrides_the_cid_of_a_stored_pin() -> None:
    value = encode_stored(Pin.of(raw_sha256_cid(b"other"), name="n"))
    assert encode_stored(Pin.of(CID, name="n")) == canonical(value, CID)


def test_unknown_protobuf_fields_of_pin_are_dropped() -> None:
    value = encode_stored(Pin.of(CID))
    assert value == canonical(value + b"\x98\x06\x01", CID)


def test_stored_pin_without_options_gets_empty_options() -> None:
    assert canonical(b"", CID).endswith(b"\x32\x00")


def test_stored_pin_type_above_64_bits_becomes_zero() -> None:
    message = pb.Pin(type=64)  # type: ignore[arg-type]
    assert decode_stored(message.SerializeToString(), CID).type == 0


def test_negative_stored_pin_type_is_rejected() -> None:
    message = pb.Pin(type=-1)  # type: ignore[arg-type]
    with pytest.raises(MalformedPin, match="type -1 is negative"):
        decode_stored(message.SerializeToString(), CID)


def test_malformed_reference_of_stored_pin_becomes_none() -> None:
    value = pb.Pin(reference=b"\x01\x02").SerializeToString()
    assert decode_stored(value, CID).reference is None


def test_numbers_of_stored_pin_are_truncated_to_32_bits() -> None:
    pin = Pin.of(CID).replace(replication_factor_min=(1 << 31) + 5)
    assert -(1 << 31) + 5 == as_stored(pin).replication_factor_min


def test_name_that_is_not_utf8_fits_the_log_but_not_the_state() -> None:
    pin = decode_pin(b"\x81\xa1n\xa2\xff\xfe")
    assert encode_pin(pin) == b"\x82\xa1n\xa2\xff\xfe\xa1c\xc0"
    with pytest.raises(UnstorablePin, match="cannot be stored"):
        encode_stored(pin)


def test_pin_is_immutable_and_hashable() -> None:
    pin = Pin.of(CID, metadata={"k": "v"})
    assert 1 == len({pin, Pin.of(CID, metadata={"k": "v"})})
    with pytest.raises(AttributeError):
        pin.name = "other"  # type: ignore[misc]


def test_changing_the_callers_metadata_does_not_change_the_pin() -> None:
    metadata = {"k": "v"}
    pin = Pin.of(CID, metadata=metadata)
    metadata["k"] = "other"
    assert {"k": "v"} == dict(pin.metadata or {})


def test_pin_of_rejects_malformed_cid() -> None:
    with pytest.raises(InvalidCid):
        Pin.of(b"abc")


def test_pin_is_on_all_peers_by_default() -> None:
    assert (True, False) == (
        Pin.of(CID).is_everywhere,
        Pin.of(CID, replication_factor_min=1).is_everywhere,
    )


def test_pin_has_its_cid_as_text() -> None:
    assert Pin.of(CID).cid_text.startswith("bafkrei")


@pytest.mark.parametrize("name", ["pin", "pin2", "allocations", "allocation", "unpin"])
def test_pin_in_rest_responses_of_go_survives_round_trip(name: str) -> None:
    body = json.loads((FIXTURES / "service" / "rest-examples.json").read_bytes())[name]["body"]
    for line in body.splitlines():
        written = json.dumps(pin_to_json(pin_from_json(json.loads(line))), separators=(",", ":"))
        assert line == written


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ([], "JSON object"),
        ({"cid": 5}, "malformed cid 5: expected text"),
        ({"cid": "x"}, "malformed cid 'x'.*too short"),
        ({"mode": "half"}, "mode.*recursive, direct"),
        ({"type": "x"}, "type.*pin, meta-pin"),
        ({"timestamp": "yesterday"}, "timestamp.*RFC 3339"),
        ({"expire_at": "2031-01-01T24:00:00Z"}, "expire_at.*RFC 3339"),
        ({"timestamp": "2026-13-01T00:00:00Z"}, "timestamp.*month"),
        ({"expire_at": 5}, "expire_at.*text"),
        ({"replication_factor_min": "1"}, "replication_factor_min.*whole number"),
        ({"replication_factor_max": True}, "replication_factor_max.*whole number"),
        ({"max_depth": 1 << 63}, "max_depth.*whole number"),
        ({"shard_size": -1}, "shard_size.*from 0"),
        ({"allocations": "12D3Koo"}, "allocations.*list"),
        ({"allocations": ["x"]}, "allocations"),
        (
            {"allocations": ["bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e"]},
            "libp2p key",
        ),
        ({"user_allocations": ["12D3Koo0"]}, "user_allocations"),
        ({"metadata": {"k": 1}}, "metadata.*text"),
        ({"metadata": []}, "metadata.*object"),
        ({"origins": ["x"]}, "origins.*multiaddr"),
        ({"origins": [5]}, "origins.*text"),
    ],
)
def test_error_for_malformed_json_pin_names_the_field(fields: object, reason: str) -> None:
    with pytest.raises(MalformedPin, match=reason):
        pin_from_json(fields)


def test_unknown_json_fields_of_pin_are_ignored() -> None:
    assert Pin() == pin_from_json({"tomorrow": 1})


def test_json_time_in_another_zone_is_converted_to_utc() -> None:
    pin = pin_from_json({"timestamp": "2026-01-02T05:04:05.5+02:00"})
    assert pin_to_json(pin)["timestamp"] == "2026-01-02T03:04:05.5Z"


def test_json_allocation_may_be_the_cid_of_a_peer() -> None:
    cid_text = "bafzaajaiaejcblyguprssfyu4tzvnqm4tmk42gkr5rxgmyvko67aovd7fcjygna5"
    pin = pin_from_json({"allocations": [cid_text]})
    assert ["12D3KooWMbbPVGsZYh3ChQjue712NHHGNybRRXwnuSpezYjGbCDS"] == pin_to_json(pin)[
        "allocations"
    ]


def test_time_beyond_year_9999_is_shown_as_its_last_second() -> None:
    assert pin_to_json(Pin(timestamp=10**30))["timestamp"] == "9999-12-31T23:59:59Z"


def test_malformed_origin_has_no_json_form() -> None:
    with pytest.raises(ValueError, match="not a multiaddr"):
        pin_to_json(Pin().replace(origins=(b"\xff",)))


def test_name_that_is_not_utf8_has_replacement_characters_in_json() -> None:
    assert "\ufffd" == pin_to_json(decode_pin(b"\x81\xa1n\xa1\xff"))["name"]


@pytest.mark.parametrize(
    "number", [127, 128, 1000, 40000, 1 << 31, -32, -33, -129, -40000, -(1 << 40)]
)
def test_signed_integers_have_the_msgpack_forms_of_go(number: int) -> None:
    data = encode_pin(Pin().replace(replication_factor_min=number))
    first = {1: None, 2: 0xD0, 3: 0xD1, 5: 0xD2, 9: 0xD3}[len(data) - len(b"\x82\xa2rn\xa1c\xc0")]
    assert first is None or first == data[4]
    assert number == decode_pin(data).replication_factor_min


@pytest.mark.parametrize("number", [127, 128, 256, 65536, 1 << 32, (1 << 64) - 1])
def test_unsigned_integers_survive_msgpack_round_trip(number: int) -> None:
    assert number == decode_pin(encode_pin(Pin().replace(shard_size=number))).shard_size


@pytest.mark.slow
@pytest.mark.parametrize("count", [15, 16, 70000])
def test_long_allocations_survive_msgpack_round_trip(count: int) -> None:
    pin = Pin().replace(allocations=(b"\x00\x01a",) * count)
    assert pin == decode_pin(encode_pin(pin))


def test_long_name_survives_msgpack_round_trip() -> None:
    pin = Pin().replace(name="n" * 70000)
    assert b"\xdb\x00\x01\x11\x70" in encode_pin(pin)
    assert pin == decode_pin(encode_pin(pin))


def test_allocation_may_be_any_kind_of_bytes() -> None:
    multihash = b"\x12\x20" + bytes(32)

    pin = Pin.of(multihash, allocations=[bytearray(multihash), memoryview(multihash)])

    assert (multihash, multihash) == pin.allocations


@pytest.mark.parametrize("form", [lambda peer: peer, str, lambda peer: peer.multihash])
def test_pin_tells_whether_a_peer_must_hold_it(form) -> None:
    holder, other = (Identity(bytes([number]) * 32).peer_id for number in (1, 2))
    everywhere = Pin.of(b"\x12\x20" + bytes(32))
    on_one = everywhere.replace(replication_factor_min=1, allocations=(holder.multihash,))
    pins = everywhere, on_one, everywhere.replace(type=PinType.META), Pin(cid=everywhere.cid)

    assert [True, True, False, False] == [pin.is_allocated_to(form(holder)) for pin in pins]
    assert [True, False, False, False] == [pin.is_allocated_to(form(other)) for pin in pins]


@pytest.mark.parametrize(("peer", "error"), [(None, TypeError), ("node-1", ValueError)])
def test_pin_for_all_peers_refuses_what_is_no_peer(peer, error) -> None:
    with pytest.raises(error, match="peer ID"):
        Pin.of(b"\x12\x20" + bytes(32)).is_allocated_to(peer)


@pytest.mark.parametrize(
    ("zone", "seconds"), [("z", 0), ("+01:30", -5400), ("-01:30", 5400), ("+01:60", -7200)]
)
def test_offset_of_a_time_is_read_as_go_does(zone: str, seconds: int) -> None:
    assert seconds * 10**9 == parse_time(f"1970-01-01T00:00:00{zone}")
