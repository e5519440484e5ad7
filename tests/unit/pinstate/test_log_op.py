"""Operations in log entries, compared with those of Go."""

import contextlib
import json

import base58
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pinstate import LogOp, LogOpType, MalformedOperation, OpCodec, Pin, UnstorablePin, pin_to_json
from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.cluster_vectors import FIXTURES, LOG_OPS, PINS, VECTORS, cases, go_entry, ops

CID = raw_sha256_cid(b"content")
PEER_TEXT = "12D3KooWMbbPVGsZYh3ChQjue712NHHGNybRRXwnuSpezYjGbCDS"
PEER = bytes.fromhex(VECTORS["peers"]["a"]["id_bytes"])
TOLERANCE = VECTORS["decode_tolerance"]
REUSABLE = [vector for vector in LOG_OPS if "traced" not in vector["name"]]


@cases(LOG_OPS)
def test_log_entry_of_go_is_decoded(vector: dict) -> None:
    op = LogOp.decode(bytes.fromhex(vector["msgpack"]))
    expected = (vector.get("logop_type", 0), vector.get("json") or pin_to_json(Pin()))
    assert expected == (op.type, pin_to_json(op.subject))


@cases(REUSABLE)
def test_log_entry_without_empty_fields_matches_go(vector: dict) -> None:
    prefix, _, name = vector["name"].partition("_")
    pin = PINS.get(name, Pin())
    op = {"pin": LogOp.pin(pin), "unpin": LogOp.unpin(pin)}.get(
        prefix, LogOp(vector.get("logop_type", 0), pin)
    )
    assert vector["msgpack"] == go_entry(op).hex()


@cases([vector for vector in LOG_OPS if "traced" in vector["name"]])
def test_tracing_fields_of_log_entry_are_ignored(vector: dict) -> None:
    op = LogOp.decode(bytes.fromhex(vector["msgpack"]))
    assert LogOp.pin(PINS["pincid_v0"]) == op


@cases([vector for vector in TOLERANCE if vector["ok"]])
def test_log_entries_that_go_accepts_are_accepted(vector: dict) -> None:
    op = LogOp.decode(bytes.fromhex(vector["msgpack"]))
    pin = vector["pin"]
    if (
        vector["name"] == "alloc_str"
    ):  # Go cannot parse its own text of this multihash. We show a CID.
        pin = pin | {"allocations": [cid_text(b"\x01\x72" + base58.b58decode(*pin["allocations"]))]}
    expected = (vector["type"], pin, vector["reencoded"])
    assert expected == (op.type, pin_to_json(op.subject), go_entry(op).hex())


@cases([vector for vector in TOLERANCE if not vector["ok"]])
def test_log_entries_that_go_rejects_are_rejected(vector: dict) -> None:
    with pytest.raises(MalformedOperation, match="not an operation on the pinset"):
        LogOp.decode(bytes.fromhex(vector["msgpack"]))


@cases(LOG_OPS)
def test_truncated_log_entry_is_rejected(vector: dict) -> None:
    data = bytes.fromhex(vector["msgpack"])
    for end in range(len(data)):
        with pytest.raises(MalformedOperation):
            LogOp.decode(data[:end])


@cases(LOG_OPS)
def test_log_entry_with_a_changed_byte_raises_only_malformed_operation(vector: dict) -> None:
    data = bytes.fromhex(vector["msgpack"])
    for place in range(len(data)):
        for byte in (0x00, 0x80, 0x91, 0xA0, 0xC0, 0xC1, 0xC4, 0xC7, 0xCB, 0xD6, 0xDD, 0xDF, 0xFF):
            with contextlib.suppress(MalformedOperation):
                LogOp.decode(data[:place] + bytes((byte,)) + data[place + 1 :])


@pytest.mark.slow
@given(st.binary(max_size=200))
def test_random_log_entry_raises_only_malformed_operation(data: bytes) -> None:
    with contextlib.suppress(MalformedOperation):
        LogOp.decode(data)


@pytest.mark.slow
@given(ops)
def test_operation_survives_encoding_round_trip(op: LogOp) -> None:
    assert [op, op] == [LogOp.decode(go_entry(op)), LogOp.decode(op.encode())]


def test_pin_inherits_no_field_of_the_previous_log_entry() -> None:
    """IPFS Cluster leaves out empty fields, and decodes each entry into the previous operation."""
    codec, bare = OpCodec(), LogOp.pin(PINS["cid_only"])
    codec.decode(go_entry(LogOp.pin(PINS["all_fields"])))

    assert bare == codec.decode(go_entry(bare))


@pytest.mark.slow
@given(ops)
def test_codec_encodes_and_decodes_operations(op: LogOp) -> None:
    codec = OpCodec()
    assert (op.encode(), op) == (codec.encode(op), codec.decode(codec.encode(op)))


def test_codec_rejects_pin_that_the_state_cannot_hold() -> None:
    with pytest.raises(UnstorablePin):
        OpCodec().encode(LogOp.pin(Pin.of(CID, name="\udcff")))


def test_codec_keeps_a_pin_that_a_go_leader_committed_with_latin_1() -> None:
    entry = LogOp.pin(Pin.of(CID, name="caf\udce9", metadata={"\udcff": "東京", "a": "b"})).encode()

    kept = OpCodec().decode(entry).subject

    assert (kept.name, dict(kept.metadata)) == ("caf\ufffd", {"\ufffd": "東京", "a": "b"})
    with pytest.raises(UnstorablePin):  # A Python leader does not do that to Go members.
        OpCodec().check(entry)


def test_codec_accepts_unpin_of_pin_that_the_state_cannot_hold() -> None:
    op = LogOp.unpin(Pin.of(CID, name="\udcff"))
    assert op == OpCodec().decode(OpCodec().encode(op))


def test_log_entry_has_nil_for_empty_fields() -> None:
    expected = (
        "84a173c0a174c0a163de0010a2726ec0a27278c0a16ec0a16fc0a173c0a27561c0a165c0a16dc0a27075c0"
        "a167c0a163da00221220891b7fa3052191f91b71a5fa469477bb618d9a97915b71ff243ad8b883dbb4ab"
        "a17400a161c0a16400a172c0a169c0a17001"
    )
    assert expected == LogOp.pin(PINS["cid_only"]).encode().hex()


def test_nil_precedes_each_map_and_list_in_log_entry() -> None:
    """Go adds the items of a map to those of the previous operation, unless nil comes first."""
    data = LogOp.pin(PINS["all_fields"]).encode()
    for key, header in ((b"\xa1m", b"\x81"), (b"\xa1a", b"\x92"), (b"\xa2ua", b"\x91")):
        assert key + b"\xc0" + key + header in data


def test_last_of_repeated_fields_counts() -> None:
    assert LogOp.decode(b"\x82\xa1p\x01\xa1p\x02").type is LogOpType.UNPIN


def test_unknown_operation_type_is_preserved() -> None:
    assert (LogOpType.PIN, 9) == (
        LogOp.decode(b"\x81\xa1p\x01").type,
        LogOp.decode(b"\x81\xa1p\x09").type,
    )


@pytest.mark.parametrize(
    ("entry", "reason"),
    [
        ("c1", "not an operation"),
        ("05", "expected a map or an array, got int"),
        ("95c0c0c0c0c0", "5 items for a struct of 4 fields"),
        ("81a16101", "unknown field b'a'"),
        ("81a16391d6c500000000", "expected an integer, got Extension"),
        ("81a17381a15801", "unknown field b'X'"),
        ("81a17405", "expected a string, got int"),
        ("81a163a0", "expected a map or an array, got a string of 0 bytes"),
        ("81a16381a16d90", "metadata"),
        ("81a16381a16105", "expected an array"),
        ("81a16381a174ff", "unsigned"),
        ("81a16381a2726ecfffffffffffffffff", "does not fit"),
        ("81a16381a2726ecb3ff8000000000000", "got float"),
        ("81a16381a2726ec3", "a boolean"),
        ("81a16381a16791a0", "multiaddr"),
        ("81a16381a16791a1ff", "multiaddr"),
        ("81a16381a16191a0", "multihash"),
        ("81a16381a165a3616263", "timestamp"),
        ("81a170" + "91" * 2000, "not an operation"),
        ("dfffffffff", "not an operation"),
    ],
)
def test_malformed_log_entry_is_rejected_with_the_reason(entry: str, reason: str) -> None:
    with pytest.raises(MalformedOperation, match=reason):
        LogOp.decode(bytes.fromhex(entry))


@pytest.mark.parametrize(
    ("form", "nanoseconds"),
    [
        ("a4695735a5", 1767323045 * 10**9),
        ("c404695735a5", 1767323045 * 10**9),
        ("d6ff695735a5", 1767323045 * 10**9),
        ("a81d6f3454695735a5", 1767323045_123456789),
        ("d7ff1d6f3454695735a5", 1767323045_123456789),
        ("ac00000001ffffffffffffffff", -999_999_999),
        ("c70cff00000001ffffffffffffffff", -999_999_999),
        ("c0", None),
    ],
)
def test_timestamp_is_decoded_from_every_form(form: str, nanoseconds: int | None) -> None:
    assert nanoseconds == LogOp.decode(bytes.fromhex("81a16381a169" + form)).subject.timestamp


def test_explicit_zero_time_of_go_is_decoded_as_none() -> None:
    zero = (-62_135_596_800).to_bytes(8, "big", signed=True).hex()
    assert LogOp.decode(bytes.fromhex("81a16381a169ac00000000" + zero)).subject.timestamp is None


def test_time_just_after_zero_time_of_go_is_preserved() -> None:
    zero = (-62_135_596_800).to_bytes(8, "big", signed=True).hex()
    op = LogOp.decode(bytes.fromhex("81a16381a169ac00000001" + zero))
    assert -62_135_596_800 * 10**9 + 1 == op.subject.timestamp


def test_string_is_decoded_from_array_of_small_integers() -> None:
    assert LogOp.decode(bytes.fromhex("81a16381916e9261cc62")).subject.name == "ab"


def test_list_is_decoded_from_map() -> None:
    assert LogOp.decode(
        b"\x81\xa1c\x81\xa1a\x81\xa3\x00\x01a\xa3\x00\x01b"
    ).subject.allocations == (
        b"\x00\x01a",
        b"\x00\x01b",
    )


def test_add_peer_has_its_multiaddr_in_an_identity_cid() -> None:
    op = LogOp.add_peer(f"/ip4/10.0.0.1/tcp/4001/p2p/{PEER_TEXT}")
    assert (LogOpType.ADD_PEER, b"\x01\x55\x00\x31", PEER) == (op.type, op.subject.cid[:4], op.peer)


def test_add_peer_accepts_multiaddr_bytes() -> None:
    op = LogOp.add_peer(f"/ip4/10.0.0.1/tcp/4001/p2p/{PEER_TEXT}")
    assert op == LogOp.add_peer(op.multiaddr)


def test_rm_peer_has_a_multiaddr_with_only_the_peer_id() -> None:
    op = LogOp.rm_peer(PEER)
    assert (LogOpType.RM_PEER, b"\xa5\x03\x26" + PEER, PEER) == (op.type, op.multiaddr, op.peer)


@pytest.mark.parametrize(
    "address", ["", "x", "/ip4/10.0.0.1/tcp/4001", "/ip4/10.0.0.1/tcp/x", b"\xff"]
)
def test_add_peer_rejects_address_without_peer_id(address: str | bytes) -> None:
    with pytest.raises(ValueError, match="multiaddr"):
        LogOp.add_peer(address)


@pytest.mark.parametrize("length", [0, 128])
def test_rm_peer_rejects_peer_id_of_wrong_length(length: int) -> None:
    with pytest.raises(ValueError, match=f"1 to 127 bytes, this has {length}"):
        LogOp.rm_peer(bytes(length))


def test_pin_operation_has_no_peer() -> None:
    with pytest.raises(ValueError, match="operation 1 has no multiaddr"):
        LogOp.pin(Pin.of(CID)).peer  # noqa: B018


def test_add_peer_with_ordinary_cid_has_no_multiaddr() -> None:
    with pytest.raises(ValueError, match="does not contain a multiaddr"):
        LogOp(LogOpType.ADD_PEER, Pin.of(CID)).multiaddr  # noqa: B018


@pytest.mark.parametrize("name", ["raft-folder-removed-peer", "raft-folder-log-only"])
def test_log_entries_of_go_daemon_survive_round_trip(name: str) -> None:
    logs = json.loads((FIXTURES / f"{name}.json").read_bytes())["raft.db"]["logs"]
    commands = [bytes.fromhex(log["data"]) for log in logs if log["type"] == "LogCommand"]
    assert len(commands) == 3
    assert commands == [go_entry(LogOp.decode(data)) for data in commands]


@pytest.mark.parametrize(
    "pin",
    [
        Pin(cid=b"no CID"),
        Pin(cid=CID, reference=b"no CID"),
        Pin(cid=CID, pin_update=b"no CID"),
        Pin(cid=CID, allocations=(b"no peer",)),
        Pin(cid=CID, user_allocations=(b"no peer",)),
        Pin(cid=CID, origins=(b"no multiaddr",)),
    ],
)
@pytest.mark.parametrize("operation", [LogOp.pin, LogOp.unpin])
def test_codec_rejects_operation_that_peers_cannot_decode(pin: Pin, operation) -> None:
    with pytest.raises(MalformedOperation):
        LogOp.decode(operation(pin).encode())

    with pytest.raises(ValueError, match=r"is not a (CID|multihash)|is not a multiaddr"):
        OpCodec().encode(operation(pin))
