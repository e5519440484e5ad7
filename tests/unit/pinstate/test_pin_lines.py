"""The lines of a listing, compared with the JSON of each pin."""

import json
from itertools import product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pinstate import LogOp, Pin, PinState, PinType, pin_to_json, raw_sha256_cid
from pinstate import pin_pb2 as pb
from pinstate.pin_lines import json_lines
from pinstate.pin_protobuf import canonical, decode_pin
from tests.support.cluster_vectors import PINS

_digests = st.binary(min_size=32, max_size=32)
_cids = st.builds(bytes.__add__, st.sampled_from([b"\x12\x20", b"\x01\x70\x12\x20"]), _digests)
_times = st.none() | st.integers(-(10**9), 253_402_300_799).map(lambda seconds: seconds * 10**9)
_int32s = st.integers(-(2**31), 2**31 - 1)
_usual_pins = st.builds(
    Pin,
    cid=_cids,
    type=st.sampled_from([*PinType, 32]),
    allocations=st.lists(_digests, max_size=3).map(tuple),
    max_depth=st.integers(-1, 2),
    timestamp=_times,
    expire_at=_times,
    replication_factor_min=_int32s,
    replication_factor_max=_int32s,
    name=st.text(),
    shard_size=st.integers(0, 2**64 - 1),
    metadata=st.dictionaries(st.text(), st.text(), max_size=3),
)
_rare_fields = st.sampled_from(
    [*[{}] * 12, {"reference": raw_sha256_cid(b"")}, {"pin_update": raw_sha256_cid(b"")},
     {"origins": (b"\x04\x0a\0\0\x01",)}, {"allocations": (b"", b"a")}, {"metadata": {"": ""}},
     {"metadata": {"": "v", "k": ""}}, {"name": "", "shard_size": 0, "replication_factor_min": 0}]
)  # fmt: skip
_pins = st.builds(lambda pin, fields: pin.replace(**fields), _usual_pins, _rare_fields)


def _line(pin: Pin) -> bytes:
    return json.dumps(pin_to_json(pin), separators=(",", ":"), ensure_ascii=False).encode() + b"\n"


def _check(state: PinState, types: set[PinType]) -> None:
    expected = b"".join(_line(pin) for pin in state.list() if pin.type in types)
    assert b"".join(json_lines(page, types) for page in state.pages()) == expected


@pytest.mark.slow
@settings(max_examples=100)
@given(st.lists(_pins, max_size=8), st.just(set(PinType)) | st.sets(st.sampled_from(PinType)))
def test_lines_have_the_bytes_of_each_pin_in_json(pins: list[Pin], types: set[PinType]) -> None:
    _check(PinState(pins), types)


@pytest.mark.slow
def test_a_field_that_only_some_pins_have_stays_with_its_pin() -> None:
    fields = [
        {"name": "n"}, {"shard_size": 1}, {"max_depth": 2}, {"timestamp": 10**18},
        {"replication_factor_min": 1}, {"replication_factor_max": 1}, {"expire_at": 10**18},
        {"timestamp": -(10**10)}, {"expire_at": -(10**10)}, {"type": PinType.BAD},
        {"allocations": (b"a", b"b")}, {"allocations": (b"",)}, {"metadata": {"": "v", "k": ""}},
        {"metadata": {"": ""}}, {"reference": raw_sha256_cid(b"")},
        {"pin_update": raw_sha256_cid(b"")}, {"origins": (b"\x04\x0a\0\0\x01",) * 2},
    ]  # fmt: skip
    blank = [Pin(cid=raw_sha256_cid(bytes([n])), type=PinType.DATA) for n in range(3)]
    for field, chosen in product(fields, product([False, True], repeat=3)):
        pins = [
            pin.replace(**field) if has else pin for pin, has in zip(blank, chosen, strict=True)
        ]
        _check(PinState(pins), set(PinType))
        _check(PinState(pins), {PinType.BAD})


def test_lines_of_the_pins_of_go_have_those_bytes_too() -> None:
    for pin in PINS.values():
        _check(PinState().apply([LogOp.pin(pin)]), set(PinType))


def test_metadata_of_old_versions_is_listed() -> None:
    cid = raw_sha256_cid(b"")
    options = pb.PinOptions(metadata={"b": "1", "a": "2"})
    value = canonical(pb.Pin(cid=cid, type=pb.Pin.DATA, options=options).SerializeToString(), cid)

    line = json_lines([(cid, value)], set(PinType))

    assert line == _line(decode_pin(value, cid))
    assert b'{"a":"2","b":"1"}' in line
