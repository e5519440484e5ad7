"""A peer's database at a start, when it is damaged, and when its disk is full."""

import logging
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

import pytest
import trio

from node.pinset import limits, loading
from node.pinset.database import DatabaseDamaged
from node.pinset.scratch import scratch_pinset
from node.pinset.writer import Writer
from pinstate.errors import MalformedSnapshot
from pinstate.log_op import LogOp
from pinstate.state import PinState
from raft_over_libp2p.errors import (
    CorruptSnapshot,
    DiskFull,
    InconsistentState,
    RaftError,
    StorageError,
)
from raft_over_libp2p.oplog import OpFSM
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore
from tests.support.node.watched_pins import numbered_pins
from tests.support.node.world import PEERS, a_world
from tests.unit.node.pinset.database_rig import PINS, alone, execute, fill, hits_of, pin_all


@pytest.mark.slow
async def test_a_restart_reads_no_snapshot_and_applies_no_entry_again(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    async with a_world() as world:
        hits = await fill(world, tmp_path)
        monkeypatch.setattr("node.consensus.component.MAX_SHUTDOWN_SNAPSHOT_PINS", 0)
        async with alone(world, tmp_path) as peer:
            await peer.log_unpin(PINS[-1])
        monkeypatch.delattr(OpFSM, "apply")
        monkeypatch.delattr("node.pinset.machine.load")
        async with alone(world, tmp_path) as peer:
            assert peer.state() == PinState(PINS[:-1])
            await peer.ready()
            assert await hits_of(peer) == hits[1:]
            state = peer.state()
        with pytest.raises(StorageError, match="its peer has stopped"):
            state.get(PINS[0].cid)


DAMAGE = {
    "a changed pin": "UPDATE pins SET value = CAST(replace(value, 'pin 7', 'pin 8') AS BLOB)",
    "a missing pin": "DELETE FROM pins WHERE cid = (SELECT min(cid) FROM pins)",
    "a pin from the future": "UPDATE pins SET born = 1000 WHERE cid = (SELECT max(cid) FROM pins)",
    "a missing table": "DROP TABLE replaced",
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "statement", [*DAMAGE.values(), "UPDATE head SET crc = 0"], ids=[*DAMAGE, "head"]
)
async def test_a_start_rebuilds_a_damaged_database(
    tmp_path, autojump_clock, caplog, statement
) -> None:
    caplog.set_level(logging.INFO)
    async with a_world() as world:
        await fill(world, tmp_path)
        generation = world.peers[PEERS[0]].index.generation
        execute(tmp_path, statement)
        async with alone(world, tmp_path) as peer:
            assert peer.state() == PinState(PINS)
            assert peer.index.generation != generation
    assert "It is only a cache, and is deleted" in caplog.text
    assert f"built the database of the pinset: {len(PINS)} pins" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("statement", DAMAGE.values(), ids=DAMAGE)
async def test_damage_that_a_start_misses_reaches_no_snapshot(
    tmp_path, autojump_clock, monkeypatch, statement
) -> None:
    monkeypatch.setattr(limits, "MAX_VERIFIED_BYTES", 0)

    async def take_snapshot() -> None:
        async with alone(world, tmp_path) as peer:
            await peer.ready()
            with pytest.raises(RaftError, match="cannot be used"):
                await peer.raft.snapshot()
            await trio.sleep(10)

    async with a_world() as world:
        await fill(world, tmp_path)
        execute(tmp_path, statement)
        with pytest.raises(DatabaseDamaged):
            await take_snapshot()
        assert list(tmp_path.iterdir()) == []
        async with alone(world, tmp_path) as peer:
            assert peer.state() == PinState(PINS)


@pytest.mark.slow
async def test_a_start_with_a_malformed_snapshot_names_a_remedy(tmp_path, autojump_clock) -> None:
    async with a_world() as world:
        await fill(world, tmp_path)
        store = FileSnapshotStore(world.disks[PEERS[0]], "/peer/raft")
        meta = store.list()[0].meta
        write_snapshot(store, replace(meta, index=meta.index + 5), [b"\x82"], 1)
        with pytest.raises(CorruptSnapshot, match=r"truncated.* new snapshot.* an empty folder"):
            async with alone(world, tmp_path):
                pass


async def test_the_space_for_a_leaders_snapshot_includes_its_database(
    tmp_path, autojump_clock
) -> None:
    async with a_world() as world, alone(world, tmp_path) as peer:
        world.disks[PEERS[0]].capacity_bytes = 400 * 2**20
        with pytest.raises(DiskFull, match="and its database"):
            peer.raft._driver.folder.snapshots.check_space(100 * 2**20, is_decoded=True)


@pytest.mark.slow
async def test_an_inconsistent_pinset_stays_so_after_a_restart(tmp_path, autojump_clock) -> None:
    async with a_world() as world:
        async with alone(world, tmp_path) as peer:
            await peer.log_pin(PINS[0])
            await peer.raft.apply(b"\xc1")
        async with alone(world, tmp_path) as peer:
            await peer.ready()
            with pytest.raises(InconsistentState):
                peer.state()
            await peer.rollback(PinState(PINS[1:]))
            assert peer.state() == PinState(PINS[1:])


@pytest.mark.slow
async def test_a_database_without_space_stops_the_writes_until_it_has_some(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    def fail(*_, **__) -> None:
        raise DiskFull("no space")

    monkeypatch.setattr(limits, "MAX_UNWRITTEN_BYTES", 2000)
    async with a_world() as world, alone(world, tmp_path) as peer:
        await peer.ready()
        with monkeypatch.context() as full:
            full.setattr(Writer, "write", fail)
            with pytest.raises(RaftError, match="disk"):
                await pin_all(peer)
            await trio.sleep(10)
            assert peer.raft.is_disk_full
            assert 0 < len(peer.state()) < 10
        await trio.sleep(10)
        await pin_all(peer)
        assert PinState(hit.pin for hit in await hits_of(peer)) == PinState(PINS)


@pytest.mark.slow
async def test_a_follower_whose_database_had_no_space_catches_up_without_a_further_write(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    write = Writer.write

    def fail_at_follower(writer, *arguments, **options) -> None:
        if writer.database.path != follower.database.path:
            write(writer, *arguments, **options)
        elif trio.current_time() > fails_at:  # By then the leader has nothing more to send.
            raise DiskFull("no space")

    monkeypatch.setattr(limits, "MAX_UNWRITTEN_BYTES", 2000)
    async with a_world() as world, AsyncExitStack() as stack:
        for peer in PEERS:
            await stack.enter_async_context(world.peer(peer, database=tmp_path / str(peer)))
        await world.peers[PEERS[0]].ready()
        await trio.sleep(1)
        follower, fails_at = world.followers[0], trio.current_time() + 2
        with monkeypatch.context() as full:
            full.setattr(Writer, "write", fail_at_follower)
            for pin in PINS[:10]:
                await world.leader.log_pin(pin)
            await trio.sleep(5)
            assert follower.raft.is_disk_full
        await trio.sleep(5)
        assert follower.state() == PinState(PINS[:10])


def test_a_load_that_is_stopped_leaves_no_file(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(limits, "STEPS_BETWEEN_CHECKS", 10)
    pins = list(PinState(PINS)._items())
    calls = []

    def check() -> None:
        calls.append(1)
        if len(calls) > 5:  # SQLite sorts by now.
            raise TimeoutError

    with pytest.raises(TimeoutError):
        loading.load(tmp_path, pins, check)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
def test_a_scratch_pinset_follows_a_snapshot_and_a_log(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(limits, "WRITE_BATCH_BYTES", 1000)
    with scratch_pinset(tmp_path) as empty:
        with pytest.raises(MalformedSnapshot):
            empty.restore([b"\x82"])
        state = empty.restore(PinState(PINS[:30]).snapshot_chunks())
        for pin in PINS[30:]:
            state = state.apply([LogOp.pin(pin), LogOp.unpin(PINS[0])])
        assert state.digest() == PinState(PINS[1:]).digest()
        assert len(state._stored._recent) < 10
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
async def test_finished_calls_keep_no_replaced_rows(tmp_path, autojump_clock) -> None:
    """The result of an entry is a pinset. Raft must not hold it after its caller has got it."""
    async with a_world() as world, AsyncExitStack() as stack:
        for peer in PEERS:
            await stack.enter_async_context(world.peer(peer, database=tmp_path / str(peer)))
        await world.peers[PEERS[0]].ready()
        await trio.sleep(1)
        await world.followers[0].log_pin(PINS[0])  # A forwarded write has a request ID.
        async with trio.open_nursery() as nursery:  # A timer fires while a proposal waits.
            nursery.start_soon(_try_pin, world.leader, 0.0005)
            await trio.sleep(0.0001)
            await _try_pin(world.leader, 5)
        for _ in range(12):
            await world.leader.log_pin(PINS[0])
            await trio.sleep(1.5)

        for peer in world.peers.values():
            database = peer.state().version.database
            assert database.read("SELECT count(*) FROM replaced")[0][0] <= 4


async def _try_pin(peer, timeout_s: float) -> None:
    with suppress(RaftError):
        await peer.raft.apply(LogOp.pin(PINS[0]).encode(), timeout_s=timeout_s)


@pytest.mark.parametrize("is_stored", [True, False])
def test_pages_after_a_cid_continue_the_list(tmp_path, is_stored) -> None:
    pins = numbered_pins(700)
    changes = [
        *map(LogOp.unpin, sorted(pins[:600], key=lambda pin: pin.cid)[:300]),
        *map(LogOp.pin, pins[550:]),
    ]
    with scratch_pinset(tmp_path) as empty:
        state = PinState(pins[:600])
        state = (empty.restore(state.snapshot_chunks()) if is_stored else state).apply(changes)
        walked = []
        while page := state.page_after(walked[-1][0] if walked else b""):
            walked += page

        assert [row for page in state.pages() for row in page] == walked
        assert walked[8:9] == list(state.page_after(walked[7][0])[:1])
