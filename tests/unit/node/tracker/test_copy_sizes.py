"""The sizes that a tracker learns from a model of Kubo."""

import sqlite3
from contextlib import aclosing, asynccontextmanager, closing, nullcontext
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import trio
import trio.testing

from node.account.garbage import SizeTotals
from node.content.members.stored_sizes import StoredSizes
from node.tracker import copy_sizes
from node.tracker.ownership.size_record import SizeRecord
from pinstate.cid import raw_sha256_cid
from pinstate.pin import PinMode
from raft_over_libp2p.errors import DiskFull
from tests.support.kubo.blocks import split
from tests.support.kubo.model import KuboPin
from tests.support.node.healing_rig import (
    BLOCKS,
    LEAVES,
    PIN,
    ROOT,
    Kubo,
    daemon_of,
    holder,
)
from tests.support.node.tracker_rig import pin

SIZE = sum(map(len, BLOCKS.values()))
MEASURED = SizeTotals(pinned_bytes=SIZE, sized_pins=1, unsized_pins=0, largest_bytes=SIZE)


def files(count: int) -> dict[bytes, dict[bytes, bytes]]:
    return dict(split(b"%016d" % number) for number in range(count))


@pytest.mark.slow
async def test_block_that_a_file_repeats_counts_once(autojump_clock, tmp_path) -> None:
    root, blocks = split(bytes(80))
    assert 2 == len(blocks)
    async with holder(tmp_path, daemon_of(Kubo(0, blocks)), pins=[PIN.replace(cid=root)]) as peer:
        await trio.sleep(60)
        assert [(root, sum(map(len, blocks.values())))] == peer.tracker.sizes.largest(5)


@pytest.mark.slow
async def test_size_that_the_daemon_tells_with_a_pin_needs_no_read(
    autojump_clock, tmp_path
) -> None:
    kubo, source = Kubo(0, {}), Kubo(1)
    kubo.peers = [source]
    alone = PIN.replace(origins=[b"\x04\x7f\x00\x00\x01"])  # No batch takes a pin with origins.
    async with holder(tmp_path, daemon_of(kubo), pins=[alone]) as peer:
        await trio.sleep(60)
        assert (MEASURED, False) == (peer.tracker.sizes.totals, "block/get" in kubo.commands)


@pytest.mark.slow
@pytest.mark.parametrize("is_operators", [False, True])
async def test_old_copies_are_read_once_after_an_upgrade(
    autojump_clock, tmp_path, is_operators: bool
) -> None:
    kubo = Kubo(0)
    if is_operators:
        kubo.pins[ROOT] = KuboPin("recursive", "mine")
    async with holder(tmp_path, daemon_of(kubo)):
        await trio.sleep(1)
    with closing(sqlite3.connect(tmp_path / "pins")) as record:
        triggers = "SELECT name FROM sqlite_master WHERE type = 'trigger' AND sql LIKE '%size%'"
        for (name,) in record.execute(triggers).fetchall():
            record.execute(f"DROP TRIGGER {name}")
        record.executescript("DROP TABLE sizes; DROP TABLE size_totals")

    for reads in (True, False):
        kubo.commands.clear()
        async with holder(tmp_path, daemon_of(kubo)) as peer:
            await trio.sleep(60)
            assert (MEASURED, reads) == (peer.tracker.sizes.totals, "block/get" in kubo.commands)


@pytest.mark.slow
@pytest.mark.parametrize("is_operators", [False, True])
async def test_copies_that_a_late_comparison_finds_get_their_sizes(
    autojump_clock, tmp_path, is_operators: bool
) -> None:
    kubo = Kubo(0)
    async with holder(tmp_path, daemon_of(kubo)):
        await trio.sleep(1)
    if is_operators:
        kubo.pins[ROOT] = KuboPin("recursive", "mine")
    for path in tmp_path.glob("pins*"):
        path.unlink()

    daemon = daemon_of(kubo)
    pin_pages = daemon.pin_pages

    async def late_pages(*arguments, **options):
        await trio.sleep(2 * copy_sizes.QUIET_S)
        async with aclosing(pin_pages(*arguments, **options)) as pages:
            async for page in pages:
                yield page

    daemon.pin_pages = late_pages
    async with holder(tmp_path, daemon) as peer:
        await trio.sleep(120)
        assert MEASURED == peer.tracker.sizes.totals


@pytest.mark.slow
async def test_size_follows_the_mode_and_ends_with_the_copy(autojump_clock, tmp_path) -> None:
    direct = PIN.replace(mode=PinMode.DIRECT, max_depth=0)
    async with holder(tmp_path, daemon_of(Kubo(0)), pins=[direct]) as peer:
        await trio.sleep(60)
        assert len(BLOCKS[ROOT]) == peer.tracker.sizes.totals.pinned_bytes
        peer.consensus.pin(PIN)
        await trio.sleep(60)
        assert MEASURED == peer.tracker.sizes.totals
        peer.consensus.unpin(PIN)
        await trio.sleep(60)
        assert SizeTotals(0, 0, 0, 0) == peer.tracker.sizes.totals


@pytest.mark.slow
@pytest.mark.parametrize("work", ["uploading", "receiving"])
async def test_background_reads_slow_down_during_an_upload(
    autojump_clock, tmp_path, work: str
) -> None:
    async def seconds_to_measure(folder, *, is_busy: bool) -> int:
        contents = files(8 * copy_sizes._GROUP_PINS)
        kubo = Kubo(0, {cid: data for blocks in contents.values() for cid, data in blocks.items()})
        kubo.pins |= dict.fromkeys(contents, KuboPin("recursive", "mine"))
        daemon, pins, seconds = daemon_of(kubo), [PIN.replace(cid=root) for root in contents], 0

        async def slow_read(roots):
            await trio.sleep(0.06)
            return dict.fromkeys(roots, 1)

        daemon.sizes_of_small = slow_read
        folder.mkdir()
        async with (
            holder(folder, daemon, pins=pins) as peer,
            getattr(daemon.gate, work)() if is_busy else nullcontext(),
        ):
            while peer.tracker.sizes.totals.sized_pins < len(pins) and seconds < 600:
                await trio.sleep(1)
                seconds += 1
        return seconds

    idle_s = await seconds_to_measure(tmp_path / "idle", is_busy=False)
    assert 5 * idle_s < await seconds_to_measure(tmp_path / "busy", is_busy=True) < 600


@pytest.mark.parametrize("is_dead", [False, True])
async def test_background_reads_wait_only_for_a_pin_that_gets_blocks(
    autojump_clock, tmp_path, is_dead: bool
) -> None:
    daemon, other = daemon_of(Kubo(0)), pin("a large file")
    async with holder(tmp_path, daemon) as peer, trio.open_nursery() as nursery:

        @asynccontextmanager
        async def slow_pin(*_, **__):
            async def answers():
                for blocks in range(60):
                    yield {"Progress": 0 if is_dead else blocks}
                    await trio.sleep(0.5)

            async with aclosing(answers()) as each:
                yield each

        await trio.sleep(1)
        with patch.object(daemon._http, "post", slow_pin):
            nursery.start_soon(daemon._add_pin, other.cid, {"recursive": "true"}, lambda _: None)
            await trio.testing.wait_all_tasks_blocked()
        await trio.sleep(2 * copy_sizes.QUIET_S)
        assert is_dead == peer.tracker.sizes.totals.sized_pins
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_direct_leftover_has_the_size_of_its_root(autojump_clock, tmp_path) -> None:
    kubo, direct = Kubo(0), PIN.replace(mode=PinMode.DIRECT, max_depth=0)
    async with holder(tmp_path, daemon_of(kubo), pins=[direct]):
        await trio.sleep(1)
    with closing(sqlite3.connect(tmp_path / "pins")) as record:
        record.executescript("UPDATE pins SET history = history - 1")
    async with holder(tmp_path, daemon_of(kubo), pins=()) as peer:
        await trio.sleep(60)
        assert len(BLOCKS[ROOT]) == peer.tracker.sizes.totals.pinned_bytes


@pytest.mark.slow
@pytest.mark.parametrize("mode", [PinMode.RECURSIVE, PinMode.DIRECT])
async def test_restored_pin_is_among_the_largest_only_with_the_size_of_its_mode(
    autojump_clock, tmp_path, mode: PinMode
) -> None:
    kubo, is_recursive = Kubo(0), mode is PinMode.RECURSIVE
    async with holder(tmp_path, daemon_of(kubo), pins=[PIN]):
        await trio.sleep(60)
    restored = PIN.replace(mode=mode, max_depth=-is_recursive)
    async with holder(tmp_path, daemon_of(kubo), pins=[restored]) as peer:
        await trio.sleep(60)
        with patch.object(peer.consensus, "status", return_value=SimpleNamespace(links={})):
            largest = await StoredSizes(peer.consensus, None, peer.tracker.sizes).largest()

    assert is_recursive == ((ROOT, SIZE) in largest)


@pytest.mark.slow
async def test_pin_that_became_recursive_just_before_a_stop_is_measured_again(
    autojump_clock, tmp_path
) -> None:
    kubo, direct = Kubo(0), PIN.replace(mode=PinMode.DIRECT, max_depth=0)
    async with holder(tmp_path, daemon_of(kubo), pins=[direct]) as peer:
        await trio.sleep(60)
        peer.consensus.pin(PIN)
        await trio.sleep(1)
    async with holder(tmp_path, daemon_of(kubo), pins=[PIN]) as peer:
        await trio.sleep(60)
        assert MEASURED == peer.tracker.sizes.totals


async def test_request_does_not_wait_for_the_background(autojump_clock, tmp_path) -> None:
    dead = pin("nobody has this")
    async with holder(tmp_path, daemon_of(Kubo(0)), pins=[PIN, dead]) as peer:
        sizes = peer.tracker.sizes
        assert ({}, False) == await sizes.of([ROOT, dead.cid], wait_s=0)
        assert ({ROOT: SIZE}, False) == await sizes.of([ROOT, dead.cid], measures=True, wait_s=1)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["missing", "empty"])
async def test_damaged_copy_has_no_size_and_is_not_read_again_until_it_is_verified(
    autojump_clock, tmp_path, kind: str
) -> None:
    kubo = Kubo(0)
    kubo.pins[ROOT] = KuboPin("recursive", "mine")
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        kubo.damage(LEAVES[2], kind)
        await trio.sleep(60)
        kubo.commands.clear()
        await trio.sleep(600)
        assert (SizeTotals(0, 0, 1, 0), False) == (
            peer.tracker.sizes.totals,
            "block/get" in kubo.commands,
        )
        await peer.verify()
        await trio.sleep(60)
        assert MEASURED == peer.tracker.sizes.totals


@pytest.mark.slow
async def test_direct_copy_gets_its_size_when_it_is_healed(autojump_clock, tmp_path) -> None:
    kubo, direct = Kubo(0), PIN.replace(mode=PinMode.DIRECT, max_depth=0)
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1)), pins=[direct]) as peer:
        kubo.damage(ROOT, "empty")
        await trio.sleep(60)
        assert 0 == peer.tracker.sizes.totals.pinned_bytes
        await peer.verify()
        await trio.sleep(60)
        assert len(BLOCKS[ROOT]) == peer.tracker.sizes.totals.pinned_bytes


@pytest.mark.slow
async def test_copies_that_overflow_the_memory_or_meet_an_outage_get_their_sizes(
    autojump_clock, tmp_path, monkeypatch
) -> None:
    monkeypatch.setattr(copy_sizes, "_MAX_WAITING_PINS", 3)
    contents = files(10)
    kubo = Kubo(0, {cid: data for blocks in contents.values() for cid, data in blocks.items()})
    async with holder(tmp_path, daemon_of(kubo), pins=()) as peer:
        await trio.sleep(60)
        peer.consensus.pin(*(PIN.replace(cid=root) for root in contents))
        await trio.sleep(1)
        kubo.is_up = False
        await trio.sleep(60)
        assert 10 == peer.tracker.sizes.totals.unsized_pins
        kubo.is_up = True
        await trio.sleep(120)
        expected = {root: sum(map(len, blocks.values())) for root, blocks in contents.items()}
        assert expected == dict(peer.tracker.sizes.largest(20))


async def test_request_measures_a_copy_whose_pin_was_just_written_again(
    autojump_clock, tmp_path
) -> None:
    kubo = Kubo(0)
    kubo.pins[ROOT] = KuboPin("recursive", "mine")
    async with holder(tmp_path, daemon_of(kubo)) as peer:
        peer.consensus.pin(PIN.replace(name="moved"))
        assert ({ROOT: SIZE}, False) == await peer.tracker.sizes.of([ROOT], measures=True, wait_s=1)


async def test_further_waits_do_not_read_an_incomplete_copy_again(autojump_clock, tmp_path) -> None:
    kubo = Kubo(0)
    kubo.pins[ROOT] = KuboPin("recursive", "mine")
    async with holder(tmp_path, daemon_of(kubo)) as peer:
        kubo.damage(LEAVES[-1], "missing")
        kubo.step_s = 0.3
        assert ({}, True) == await peer.tracker.sizes.of([ROOT], measures=True, wait_s=1)
        assert ({}, False) == await peer.tracker.sizes.of([ROOT], wait_s=600)
        assert ({}, False) == await peer.tracker.sizes.of([ROOT], wait_s=0.1)


@pytest.mark.slow
async def test_copy_is_read_once_although_its_size_cannot_be_recorded(
    autojump_clock, tmp_path
) -> None:
    kubo = Kubo(0)
    kubo.pins[ROOT] = KuboPin("recursive", "mine")
    async with holder(tmp_path, daemon_of(kubo)) as peer:

        async def refuse(_record: object, sizes: dict) -> None:
            if sizes:
                raise DiskFull("no space")

        with patch.object(SizeRecord, "store", refuse):
            await trio.sleep(300)
        await trio.sleep(60)
        assert (MEASURED, len(BLOCKS)) == (
            peer.tracker.sizes.totals,
            kubo.commands.count("block/get"),
        )


@pytest.mark.slow
async def test_verification_corrects_a_wrong_size(autojump_clock, tmp_path) -> None:
    async with holder(tmp_path, daemon_of(Kubo(0))) as peer:
        peer.tracker.sizes.note_size(ROOT, SIZE - 8)  # A pin has met an emptied block.
        await trio.sleep(60)
        assert SIZE - 8 == peer.tracker.sizes.totals.pinned_bytes
        await peer.verify()
        await trio.sleep(60)
        assert MEASURED == peer.tracker.sizes.totals


@pytest.mark.slow
async def test_copy_that_the_daemon_has_lost_does_not_count(autojump_clock, tmp_path) -> None:
    kubo = Kubo(0)
    async with holder(tmp_path, daemon_of(kubo)) as peer:
        await trio.sleep(60)
        kubo.pins.clear()
        kubo.damage(ROOT, "missing")
        kubo.restart()
        await trio.sleep(60)
        assert SizeTotals(0, 0, 1, 0) == peer.tracker.sizes.totals


@pytest.mark.slow
async def test_size_of_a_copy_that_is_lost_before_it_is_recorded_does_not_count(
    autojump_clock, tmp_path
) -> None:
    kubo = Kubo(0)
    async with holder(tmp_path, daemon_of(kubo)) as peer:
        peer.tracker.sizes.note_size(ROOT, SIZE)
        kubo.pins.clear()
        kubo.damage(ROOT, "missing")
        kubo.restart()
        for _ in range(60):  # Other pins put off the recording.
            peer.tracker.sizes._note_change(LEAVES[0])
            await trio.sleep(1)
        assert SizeTotals(0, 0, 1, 0) == peer.tracker.sizes.totals


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
async def test_lost_copy_that_waited_for_its_new_holder_does_not_count(
    autojump_clock, tmp_path, restarts: bool
) -> None:
    kubo, absent_member = Kubo(0), raw_sha256_cid(b"a member that is down")[2:]
    moved = PIN.replace(
        allocations=[absent_member], replication_factor_min=1, replication_factor_max=1
    )
    async with holder(tmp_path, daemon_of(kubo)) as peer:
        await trio.sleep(60)
        peer.consensus.pin(moved)
        await trio.sleep(60)
        assert MEASURED == peer.tracker.sizes.totals
        kubo.pins.clear()
        kubo.damage(ROOT, "missing")
        if not restarts:
            kubo.restart()
            await trio.sleep(60)
            assert 0 == peer.tracker.sizes.totals.pinned_bytes
    async with holder(tmp_path, daemon_of(kubo), pins=[moved]) as peer:
        await trio.sleep(60)
        assert 0 == peer.tracker.sizes.totals.pinned_bytes


@pytest.mark.slow
async def test_long_read_delays_no_told_size_and_ends_with_its_pin(autojump_clock, tmp_path):
    root, blocks = split(b"a new file")
    kubo, source = Kubo(0), Kubo(1, blocks)
    kubo.pins[ROOT], kubo.peers = KuboPin("recursive", "mine"), [source]
    daemon, read_at = daemon_of(kubo), []

    async def endless_walk(*_):
        while True:
            await trio.sleep(0.06)
            read_at.append(trio.current_time())
            yield ROOT, b"a block"

    daemon.walk = endless_walk
    async with holder(tmp_path, daemon) as peer:
        await trio.sleep(20)
        peer.consensus.pin(PIN.replace(cid=root, origins=[b"\x04\x7f\x00\x00\x01"]))
        await trio.sleep(20)
        assert [root] == [cid for cid, _ in peer.tracker.sizes.largest(5)]

        peer.consensus.unpin(PIN)
        await trio.sleep(60)
        assert read_at[-1] < trio.current_time() - 40
