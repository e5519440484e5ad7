"""The pinset: applying operations, rollback entries, snapshots and digests."""

import hashlib
import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pinstate import LogOp, LogOpType, MalformedSnapshot, Pin, PinState, UnstorablePin
from pinstate.cid import raw_sha256_cid
from tests.support.cluster_vectors import FIXTURES, PINS, VECTORS, cases, pins

A, B = (Pin.of(raw_sha256_cid(text), name=text.decode()) for text in (b"a", b"b"))
STATES = VECTORS["states"]
SNAPSHOT = bytes.fromhex(STATES[3]["snapshot_bytes"])
# Use few CIDs, so that several operations affect the same pin.
op_lists = st.lists(
    st.builds(LogOp, st.integers(0, 4), st.sampled_from(list(PINS.values()))), max_size=8
)


def snapshot_of(state: PinState) -> bytes:
    return b"".join(state.snapshot_chunks())


def folder_snapshot(name: str) -> bytes:
    (path,) = (FIXTURES / name / "snapshots").glob("*/state.bin")
    return path.read_bytes()


def test_state_has_a_pin_after_its_pin_operation() -> None:
    state = PinState().apply([LogOp.pin(A)])
    assert (True, A, 1) == (
        A.cid in state,
        state.get(A.cid),
        len(state),
    )


def test_unpin_needs_only_the_cid() -> None:
    state = PinState([A, B]).apply([LogOp.unpin(Pin(cid=A.cid))])
    assert PinState([B]) == state


def test_unpin_of_unknown_cid_changes_nothing() -> None:
    assert PinState([A]) == PinState([A]).apply([LogOp.unpin(B)])


def test_pin_operation_replaces_pin_with_same_cid() -> None:
    state = PinState([A]).apply([LogOp.pin(A.replace(name="new"))])
    assert ["new"] == [pin.name for pin in state.list()]


def test_apply_does_not_change_the_previous_state() -> None:
    old = PinState([A])
    old.apply([LogOp.unpin(A), LogOp.pin(B)])
    assert [A.cid] == [pin.cid for pin in old.list()]


@pytest.mark.parametrize("number", [0, LogOpType.ADD_PEER, LogOpType.RM_PEER, 9, -1])
def test_state_ignores_operations_of_other_types(number: int) -> None:
    assert PinState([A]) == PinState([A]).apply([LogOp(number, B)])


def test_state_ignores_pin_of_undefined_cid() -> None:
    assert PinState() == PinState().apply([LogOp.pin(Pin(name="nothing"))])


def test_state_is_unchanged_after_a_pin_that_it_cannot_hold() -> None:
    state = PinState([A])
    with pytest.raises(UnstorablePin):
        state.apply([LogOp.pin(B), LogOp.pin(B.replace(name="\udcff"))])
    assert PinState([A]) == state


def test_state_applies_unpin_of_pin_that_it_cannot_hold() -> None:
    assert PinState() == PinState([A]).apply([LogOp.unpin(A.replace(name="\udcff"))])


def test_get_returns_none_for_unknown_cid() -> None:
    assert PinState([A]).get(B.cid) is None


@pytest.mark.slow
@given(st.lists(pins, max_size=4))
def test_list_of_pins_is_in_order_of_cids(found: list[Pin]) -> None:
    listed = [pin.cid for pin in PinState(found).list()]
    assert sorted({pin.cid for pin in found}) == listed


def test_iteration_yields_the_pins_of_the_list() -> None:
    state = PinState([B, A])

    assert (2, list(state.list())) == (len(list(state)), list(state))
    assert state == PinState(state)


@pytest.mark.slow
@given(op_lists, st.integers(0, 8))
def test_state_does_not_depend_on_batch_size(found: list[LogOp], cut: int) -> None:
    whole = PinState().apply(found)
    assert whole == PinState().apply(found[:cut]).apply(found[cut:])


@pytest.mark.slow
@given(op_lists)
def test_state_built_from_log_equals_state_from_snapshot(found: list[LogOp]) -> None:
    state = PinState().apply(found)
    restored = PinState([A]).restore(state.snapshot_chunks(chunk_bytes=50))
    assert (state, state.digest()) == (restored, restored.digest())


@pytest.mark.slow
@given(op_lists, op_lists)
def test_digests_are_equal_for_equal_states_only(one: list[LogOp], two: list[LogOp]) -> None:
    a, b = PinState().apply(one), PinState().apply(two)
    assert (a == b) == (a.digest() == b.digest())


def test_digest_covers_cids_and_values_with_their_lengths() -> None:
    value = PinState([A])._pins[A.cid]
    parts = [len(A.cid).to_bytes(8, "big"), A.cid, len(value).to_bytes(8, "big"), value]
    assert hashlib.sha256(b"".join(parts)).hexdigest() == PinState([A]).digest()


def test_expiry_in_1970_is_no_expiry() -> None:
    """Peers write 1970, so that a Go leader does not log the expiry of an earlier pin."""
    assert PinState([A]) == PinState().apply([LogOp.pin(A.replace(expire_at=0))])


def test_outlines_tell_expiry_and_allocations_of_all_pins() -> None:
    held = A.replace(expire_at=5_000_000_000, allocations=(b"peer",))

    outlines = PinState([held, B]).outlines()

    expected = [(A.cid, 5_000_000_000, [b"peer"]), (B.cid, None, [])]
    assert sorted(expected) == sorted((cid, expiry, list(held)) for cid, expiry, held in outlines)


def test_digest_of_empty_state_is_the_hash_of_no_input() -> None:
    assert PinState().digest().startswith("e3b0c44298fc1c14")


def test_digest_does_not_depend_on_order_of_operations() -> None:
    one, two = PinState().apply([LogOp.pin(A), LogOp.pin(B)]), PinState([B, A])
    assert one.digest() == two.digest()


@cases(STATES)
def test_snapshot_of_go_is_restored(vector: dict) -> None:
    state = PinState().restore([bytes.fromhex(vector["snapshot_bytes"])])
    assert PinState(PINS[name] for name in vector["pins"]) == state


@cases(STATES)
def test_snapshot_has_the_same_records_as_go(vector: dict) -> None:
    state = PinState(PINS[name] for name in vector["pins"])
    go = bytes.fromhex(vector["snapshot_bytes"])
    records = sorted(b"\x82\xa1k" + part for part in go.split(b"\x82\xa1k")[1:])
    assert records == sorted(state.snapshot_chunks(chunk_bytes=1))


@pytest.mark.parametrize("size", [0, 1, 3])
def test_snapshot_files_of_go_are_restored(size: int) -> None:
    name = {0: "snapshot-empty", 1: "snapshot-one", 3: "snapshot-three"}[size]
    data = folder_snapshot(name)
    state = PinState().restore([data])
    assert (size, len(data)) == (len(state), len(snapshot_of(state)))


def test_snapshot_of_go_daemon_is_restored() -> None:
    state = PinState().restore([folder_snapshot("raft-folder-removed-peer")])
    assert {"hello"} == {pin.name for pin in state.list()}


@pytest.mark.parametrize("size", [1, 2, 7, 64, 1000])
def test_snapshot_is_restored_from_chunks_of_any_size(size: int) -> None:
    pieces = [SNAPSHOT[i : i + size] for i in range(0, len(SNAPSHOT), size)]
    assert PinState().restore([SNAPSHOT]) == PinState().restore(pieces)


def test_restore_replaces_pins_and_merge_adds_pins() -> None:
    data = snapshot_of(PinState([B]))
    assert (PinState([B]), PinState([A, B])) == (
        PinState([A]).restore([data]),
        PinState([A]).merge(data),
    )


def test_merge_replaces_pin_with_same_cid() -> None:
    data = snapshot_of(PinState([A.replace(name="new")]))
    assert ["new"] == [pin.name for pin in PinState([A]).merge(data).list()]


def test_an_empty_rollback_entry_changes_nothing() -> None:
    assert PinState([A]) == PinState([A]).merge(b"")


def test_operation_with_unknown_field_is_an_empty_rollback_entry() -> None:
    (vector,) = (v for v in VECTORS["decode_tolerance"] if v["name"] == "unknown_in_pin")
    assert PinState([A]) == PinState([A]).merge(bytes.fromhex(vector["msgpack"]))


def test_snapshot_truncated_within_a_record_is_rejected() -> None:
    ends = {0}
    for part in SNAPSHOT.split(b"\x82\xa1k")[1:]:
        ends.add(max(ends) + len(part) + 3)
    for end in set(range(len(SNAPSHOT))) - ends:
        with pytest.raises(MalformedSnapshot):
            PinState().restore([SNAPSHOT[:end]])


def test_truncated_record_of_rollback_entry_is_ignored() -> None:
    one = snapshot_of(PinState([A]))
    for end in range(len(one)):
        assert PinState([B]) == PinState([B]).merge(one[:end])


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\xc1", "no valid record"),
        (b"\x05", "expected a map or an array, got int"),
        (b"\x81\xa1k\x05", "expected a string, got int"),
        (b"\x81\xa1v\x81\xa1a\x01", "expected a string, got a map"),
        (b"\x91" * 2000, "no valid record"),
        (b"\xdf\xff\xff\xff\xff", "no valid record"),
    ],
)
def test_malformed_snapshot_is_rejected_and_changes_nothing(data: bytes, reason: str) -> None:
    state = PinState([A])
    good = snapshot_of(PinState([B]))
    with pytest.raises(MalformedSnapshot, match=reason):
        state.restore([good + data])
    with pytest.raises(MalformedSnapshot, match=reason):
        state.merge(good + data)
    assert PinState([A]) == state


def test_error_for_malformed_pin_in_snapshot_shows_its_offset() -> None:
    good = snapshot_of(PinState([A]))
    bad = good[:-4] + b"\xff\xff\xff\xff"
    with pytest.raises(MalformedSnapshot, match=f"ends at byte {len(bad)}: not a pin in protobuf"):
        PinState().restore([bad])


@pytest.mark.parametrize(
    "junk",
    [b"\x80", b"\xc0", b"\x82\xa1k\xa0\xa1v\xc0", b"\x82\xa1k\xa3abc\xa1v\xc0", b"\x92\xa1x\xa0"],
)
def test_snapshot_record_without_cid_is_skipped(junk: bytes) -> None:
    data = junk + snapshot_of(PinState([A])) + junk
    assert PinState([A]) == PinState().restore([data])


def test_unknown_fields_of_snapshot_record_are_ignored() -> None:
    one = snapshot_of(PinState([A]))
    data = b"\x84\xa1x\xd4\x80\x00\xa1y\x91\x05" + one[1:]
    assert PinState([A]) == PinState().restore([data])


def test_snapshot_record_above_size_limit_is_rejected() -> None:
    data = b"\x82\xa1k\xdb" + (3 << 20).to_bytes(4, "big") + bytes(3 << 20)
    with pytest.raises(MalformedSnapshot):
        PinState().restore([data])


@pytest.mark.slow
def test_large_snapshot_chunk_is_restored() -> None:
    state = PinState(Pin.of(raw_sha256_cid(str(n).encode()), name="n" * 500) for n in range(6200))
    data = snapshot_of(state)
    assert len(data) > 3 << 20
    assert state == PinState().restore([data])


def test_snapshot_chunks_have_the_requested_size() -> None:
    state = PinState(Pin.of(raw_sha256_cid(str(n).encode())) for n in range(100))
    sizes = [len(chunk) for chunk in state.snapshot_chunks(chunk_bytes=1000)]
    assert all(1000 <= size < 1200 for size in sizes[:-1])


def test_snapshot_in_progress_ignores_later_operations() -> None:
    state = PinState([A, B])
    chunks = state.snapshot_chunks(chunk_bytes=1)
    first = next(chunks)
    state.apply([LogOp.unpin(A), LogOp.unpin(B)])
    assert state == PinState().restore([first, *chunks])


def test_repr_of_state_shows_the_number_of_pins() -> None:
    assert repr(PinState([A, B])) == "PinState(2 pins)"


def test_state_is_not_hashable() -> None:
    with pytest.raises(TypeError):
        hash(PinState())


# tracemalloc does not see the memory of the map, which is allocated in Rust.
MEMORY_OF_RESTORED_STATE = """
import sys
from pathlib import Path
from pinstate.state import PinState

def resident_bytes():
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096

before = resident_bytes()
state = PinState().restore(iter(lambda: sys.stdin.buffer.read(1 << 16), b""))
print((resident_bytes() - before) // len(state))
"""


@pytest.mark.slow
def test_state_needs_at_most_400_bytes_per_pin() -> None:
    pins = (Pin.of(raw_sha256_cid(str(n).encode()), name=f"file {n}") for n in range(50_000))
    command = [sys.executable, "-c", MEMORY_OF_RESTORED_STATE]

    done = subprocess.run(command, input=snapshot_of(PinState(pins)), stdout=subprocess.PIPE)

    assert int(done.stdout) <= 400
