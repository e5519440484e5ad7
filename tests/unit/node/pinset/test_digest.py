"""The digest of a database depends only on its pins, and not on the way on which they came."""

from contextlib import closing
from pathlib import Path

import pytest

from node.consensus.digests import MAX_DIGESTS
from node.pinset import limits, loading, writer
from node.pinset.database import Position
from node.pinset.digest import Checkpoint, latest_checkpoints
from node.pinset.stored_state import StoredPinState
from node.pinset.writer import Writer
from pinstate.log_op import LogOp, OpCodec
from pinstate.pin import NANOSECONDS_PER_S, ZERO_TIME_UNIX_S, Pin, PinMode
from pinstate.snapshot import read_records
from pinstate.state import PinState
from tests.support.node.digests import digest_of_state, read_head, rewrite_head
from tests.support.node.world import a_world
from tests.support.paths import VECTORS
from tests.unit.node.pinset.database_rig import PINS, alone, fill, hits_of
from tests.unit.node.pinset.random_pins import CIDS, HOLDERS

PIN = PINS[0]
IN_ZERO_TIME = ZERO_TIME_UNIX_S * NANOSECONDS_PER_S + 5


def digest_from_log(folder: Path, pins, stored=()) -> bytes:
    codec = OpCodec()
    ops = [codec.decode(codec.encode(LogOp.pin(pin))) for pin in pins]
    with closing(loading.load(folder, stored)) as database, closing(Writer(database)) as queue:
        StoredPinState(database.newest()).apply(ops).handed_to(queue, Position(index=1))
        queue.write(1)
        return database.head.digest


def digest_from_snapshot(folder: Path, chunks) -> bytes:
    with closing(loading.load(folder, read_records(chunks))) as database:
        return database.head.digest


@pytest.mark.parametrize(
    "fields",
    [
        {"timestamp": 10**18 + 123, "expire_at": 2 * 10**18 + 456},
        {"timestamp": IN_ZERO_TIME, "expire_at": IN_ZERO_TIME},
        {"timestamp": 5, "expire_at": -(10**12)},
        {"user_allocations": tuple(HOLDERS), "allocations": None, "origins": ()},
        {"mode": PinMode.DIRECT, "max_depth": 2, "type": 0},
        {"type": 2**63 + 1, "replication_factor_max": 2**31},
        {"reference": CIDS[1], "pin_update": CIDS[2], "shard_size": 2**40},
    ],
    ids=" ".join,
)
@pytest.mark.parametrize("metadata", [None, {"b": "", "": "a"}], ids=["plain", "with metadata"])
def test_pin_from_a_snapshot_has_the_digest_of_its_log_entry(tmp_path, fields, metadata) -> None:
    pin = PIN.replace(metadata=metadata, **fields)

    from_snapshot = digest_from_snapshot(tmp_path, PinState([pin]).snapshot_chunks())

    assert from_snapshot == digest_from_log(tmp_path, [pin]) != digest_from_log(tmp_path, [PINS[1]])


def test_snapshot_of_go_has_the_digest_of_its_pins(tmp_path) -> None:
    folder = VECTORS / "fixtures/ipfs-cluster/snapshot-three"
    chunks = [path.read_bytes() for path in folder.glob("snapshots/*/state.bin")]
    pins = list(PinState().restore(chunks).list())

    assert len(pins) == 3
    assert digest_from_snapshot(tmp_path, chunks) == digest_from_log(tmp_path, pins[::-1])


def test_only_the_last_record_of_a_cid_counts_for_the_digest(tmp_path) -> None:
    chunks = [
        *PinState([PIN.replace(name="old")]).snapshot_chunks(),
        *PinState(PINS).snapshot_chunks(),
    ]

    assert digest_from_snapshot(tmp_path, chunks) == digest_of_state(PinState(PINS))


def test_transaction_hashes_only_the_rows_that_it_changes(tmp_path, monkeypatch) -> None:
    hashed, pin_hash = [], writer.pin_hash
    monkeypatch.setattr(writer, "pin_hash", lambda *row: hashed.append(row) or pin_hash(*row))
    changed = Pin.of(PIN.cid, name="new")

    digest = digest_from_log(tmp_path, [changed], PinState(PINS)._items())

    assert (digest, len(hashed)) == (digest_of_state(PinState([*PINS, changed])), 2)


def test_kept_checkpoints_are_limited_and_fit_into_a_reply() -> None:
    kept = ()
    for start in range(0, 80_000, 4000):
        kept = latest_checkpoints(
            kept, [Checkpoint(n, 1, b"") for n in range(start, start + 4000, 8)]
        )

    assert len(kept) == limits.SHARED_CHECKPOINTS + limits.LAST_CHECKPOINTS <= MAX_DIGESTS
    assert (kept[-1].log_index, kept[0].log_index // 1000) == (79_992, 46)


@pytest.mark.slow
@pytest.mark.parametrize("verified_bytes", [0, 2**30], ids=["large", "small"])
async def test_database_without_a_digest_gets_one_and_keeps_created(
    tmp_path, autojump_clock, monkeypatch, verified_bytes
) -> None:
    monkeypatch.setattr(limits, "MAX_VERIFIED_BYTES", verified_bytes)
    async with a_world() as world:
        hits = await fill(world, tmp_path)
        [path] = tmp_path.glob("*.sqlite")
        digest = read_head(path)["digest"]
        rewrite_head(path, digest=None)
        async with alone(world, tmp_path) as peer:
            assert peer.database.checkpoints[-1].digest == digest_of_state(PinState(PINS))
            assert await hits_of(peer) == hits

    assert read_head(path)["digest"] == digest


@pytest.mark.slow
async def test_start_rebuilds_a_small_database_with_a_wrong_digest(
    tmp_path, autojump_clock, caplog
) -> None:
    async with a_world() as world:
        await fill(world, tmp_path)
        rewrite_head(next(tmp_path.glob("*.sqlite")), digest="A" * 22 + "==")
        async with alone(world, tmp_path) as peer:
            assert peer.database.checkpoints[-1].digest == digest_of_state(PinState(PINS))

    assert "its pins do not match its digest" in caplog.text
