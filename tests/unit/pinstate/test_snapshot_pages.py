"""A page of records gives the same pins as its records do one by one."""

from random import Random

import pytest

from pinstate import MalformedSnapshot, Pin, base32, snapshot
from pinstate import pin_pb2 as pb
from pinstate.cid import raw_sha256_cid
from pinstate.pin_protobuf import encode_pin
from pinstate.snapshot import read_records, write_records
from pinstate.snapshot_pages import usual_pins
from tests.support.cluster_vectors import VECTORS

CID, CID_V0 = raw_sha256_cid(b"a"), b"\x12\x20" + bytes(range(32))
USUAL = {"replication_factor_min": 1, "name": "n", "metadata": {"a": "1", "b": ""}}
NEIGHBOUR = CID_V0, encode_pin(Pin.of(CID_V0, allocations=(b"peer",), **USUAL))
VALUE = encode_pin(Pin.of(CID, timestamp=10**18, **USUAL))


def value_with(*keys: str, cid: bytes = CID, reference: bytes = b"", **options) -> bytes:
    items = [pb.Metadata(key=key, value="v") for key in keys]
    message = pb.PinOptions(replication_factor_min=1, sorted_metadata=items, **options)
    return pb.Pin(cid=cid, reference=reference, options=message).SerializeToString()


def record(value: bytes, cid: bytes = CID) -> bytes:
    return b"".join(write_records([(cid, value)]))


UNUSUAL = {
    "another CID": record(value_with(cid=raw_sha256_cid(b"b"))),
    "a second CID": record(VALUE + pb.Pin(cid=CID_V0).SerializeToString()),
    "no options": record(pb.Pin(cid=CID).SerializeToString()),
    "invalid reference": record(value_with(reference=b"x")),
    "invalid update": record(value_with(pin_update=b"x")),
    "old metadata": record(value_with(metadata={"a": "1"})),
    "unsorted keys": record(value_with("b", "a")),
    "repeated key": record(value_with("a", "a")),
    "empty key last": record(value_with("a", "")),
    "large type": record(pb.Pin(cid=CID, type=64).SerializeToString() + value_with(cid=b"")),
    "unknown field": record(VALUE + b"\x98\x06\x01"),
    "truncated value": record(VALUE[:-1]),
    "key without a CID": record(value_with(cid=CID[:-1]), CID[:-1]),
    "array of pairs": record(VALUE)
    .replace(b"\x82\xa1k", b"\x92\x92\xa1k")
    .replace(b"\xa1v", b"\x92\xa1v"),
    "unknown first name": record(VALUE).replace(b"\xa1k", b"\xa1j"),
    "unknown second name": record(VALUE).replace(b"\xa1v", b"\xa1w"),
    "number as key": b"\x82\xa1k\x01\xa1v\xa0",
}


def outcome(data: bytes) -> object:
    try:
        return list(read_records([data]))
    except MalformedSnapshot as error:
        return str(error)


def check_same_outcome(data: bytes) -> None:
    page = record(NEIGHBOUR[1], CID_V0) + data
    with pytest.MonkeyPatch.context() as one_by_one:
        one_by_one.setattr(snapshot, "usual_pins", lambda _: [])
        expected = outcome(page)
    assert expected == outcome(page)


def test_page_with_both_versions_of_cids_is_usual() -> None:
    pins = [NEIGHBOUR, (CID, VALUE)]
    assert pins == usual_pins([[(b"k", base32.encode(cid)), (b"v", value)] for cid, value in pins])


@pytest.mark.parametrize("case", UNUSUAL)
def test_unusual_record_is_read_as_it_is_alone(case: str) -> None:
    check_same_outcome(UNUSUAL[case])


def test_snapshots_of_go_are_read_as_record_by_record() -> None:
    for vector in VECTORS["states"]:
        check_same_outcome(bytes.fromhex(vector["snapshot_bytes"]))


@pytest.mark.slow
def test_record_with_changed_bytes_is_read_as_it_is_alone() -> None:
    rng = Random(0)
    for _ in range(3000):
        data = bytearray(record(VALUE))
        for _ in range(rng.randint(1, 2)):
            data[rng.randrange(-30, 70)] = rng.choice([rng.randrange(256), rng.choice(VALUE)])
        check_same_outcome(bytes(data))
