"""After a peer replaces a damaged record of pins, it reports only verified copies as stored."""

import pytest
import trio

from node.tracker.interface import TrackerStatus
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.ownership.record_file import condemn
from pinstate.pin import PinMode
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import HISTORY, OTHER, on_other_peer, pin, running
from tests.unit.node.tracker.steps import (
    A,
    B,
    earlier_run,
    settle,
)


@pytest.mark.parametrize("depth", [-1, 0], ids=["recursive", "direct"])
async def test_bad_copy_that_is_allocated_again_after_the_marks_were_lost_does_not_count(
    tmp_path, autojump_clock, depth
) -> None:
    here = pin("a", max_depth=depth)
    kubo = await earlier_run(tmp_path, here)
    kubo.torn.add(A)
    (tmp_path / "pinned").write_bytes(b"")

    async with running(tmp_path, on_other_peer(here), ipfs=kubo) as peer:
        peer.holders.lacking = {OTHER.multihash}
        await settle()
        peer.consensus.pin(here)

        assert TrackerStatus.PINNED is not await peer.status("a")
        await settle()
        assert TrackerStatus.PIN_ERROR is await peer.status("a")


async def test_bad_blocks_that_are_pinned_after_the_marks_were_lost_do_not_count(
    tmp_path, autojump_clock
) -> None:
    (tmp_path / "pinned").write_bytes(b"")

    async with running(tmp_path, pin("a"), pin("b")) as peer:
        peer.ipfs.torn.add(A)
        await settle()

        assert {A: TrackerStatus.PIN_ERROR, B: TrackerStatus.PINNED} == await peer.statuses()


async def test_lost_marks_are_restored_at_the_first_start_with_a_kubo(
    tmp_path, autojump_clock
) -> None:
    (tmp_path / "pinned").write_bytes(b"")
    async with running(tmp_path, pin("a"), node_multiaddr=""):
        await settle()

    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.torn.add(A)
        await settle()

        assert TrackerStatus.PIN_ERROR is await peer.status("a")


async def test_no_copy_counts_while_lost_marks_wait_for_the_first_sync(
    tmp_path, autojump_clock
) -> None:
    (tmp_path / "pinned").write_bytes(b"")

    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.pins[A], peer.consensus.is_ready = KuboPin("recursive"), trio.Event()
        await settle()

        assert TrackerStatus.CLUSTER_ERROR is await peer.status("a")


async def test_condemned_record_is_replaced_once_by_a_private_file(tmp_path) -> None:
    with PinRecord.open(path := tmp_path / "record", inline=True):
        condemn(path)

    for has_lost_marks in True, False:
        with PinRecord.open(path, inline=True) as record:
            assert (has_lost_marks, 0o600) == (record.has_lost_marks, path.stat().st_mode & 0o777)
            await record.end_lost_marks()


async def test_write_ahead_log_of_a_damaged_record_does_not_hide_the_lost_marks(tmp_path) -> None:
    path, log = tmp_path / "record", tmp_path / "record-wal"
    with PinRecord.open(path, inline=True):
        old_log = log.read_bytes()
    condemn(path)
    with PinRecord.open(path, inline=True):
        pass
    path.rename(tmp_path / "record.new")  # A kill between the two renames leaves these files.
    log.write_bytes(old_log)

    with PinRecord.open(path, inline=True) as record:
        assert record.has_lost_marks


@pytest.mark.parametrize("is_intact", [True, False])
async def test_new_record_gets_the_old_entries_only_if_they_are_intact(tmp_path, is_intact) -> None:
    with PinRecord.open(path := tmp_path / "record", inline=True) as record:
        await record.enter(HISTORY)
        await record.add([A], PinMode.RECURSIVE, is_named=False, is_upload=False)
        entries = list(record.pages())
    condemn(path)
    if not is_intact:
        path.write_bytes(path.read_bytes().replace(A, B, 1))

    with PinRecord.open(path, inline=True) as record:
        assert (entries if is_intact else []) == list(record.pages())
