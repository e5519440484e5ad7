"""A peer does not report a damaged or suspect copy as stored, even after a restart."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.tracker.interface import TrackerStatus
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.verification import DAMAGED, Finding
from tests.support.kubo.model import KuboPin
from tests.support.kubo.stocked import cid
from tests.support.node.tracker_rig import OTHER, on_other_peer, pin, running
from tests.support.waiting import eventually
from tests.unit.node.tracker.steps import (
    A,
    B,
    finding,
    settle,
)


@asynccontextmanager
async def opened(folder: Path, *, can_verify: bool = True) -> AsyncIterator[DamageMarks]:
    """Yield the marks that a peer would find if it started now."""
    with PinRecord.open(folder / "record", inline=True) as record:
        marks = DamageMarks(lambda: 1)
        await marks.open(record, can_verify=can_verify)
        yield marks


async def test_marks_outlast_a_restart(tmp_path) -> None:
    given_up, healed = cid("given up"), cid("healed")
    async with opened(tmp_path) as marks:
        for root in A, given_up, healed:
            await marks.mark(root, DAMAGED)
        await marks.give_up(given_up)
        await marks.clear(healed)
        await marks.mark_unverified([A, B])

    async with opened(tmp_path) as marks:
        found = marks.among([A, B, given_up, healed])
        assert {A: DAMAGED, B: "", given_up: ""} == {c: mark.error for c, mark in found.items()}


async def test_start_with_a_store_that_cannot_verify_keeps_known_damage(tmp_path) -> None:
    async with opened(tmp_path) as marks:
        await marks.mark(A, DAMAGED)
        await marks.mark_unverified([B])

    async with opened(tmp_path, can_verify=False) as marks:
        assert {A} == marks.among([A, B]).keys()


async def test_mark_whose_write_has_failed_holds_and_is_written_later(tmp_path) -> None:
    with PinRecord.open(tmp_path / "record", inline=True) as record:
        marks = DamageMarks(lambda: 1)
        await marks.open(record, can_verify=True)
        refusal = "TRIGGER refusal BEFORE INSERT ON damaged BEGIN SELECT raise(FAIL, 'no'); END"
        await record.write(f"CREATE TEMP {refusal}", ())
        await marks.mark(A, DAMAGED)
        assert DAMAGED == marks.error_of(A)
        await record.write("DROP TRIGGER refusal", ())
        await marks.save_all()

    async with opened(tmp_path) as marks:
        assert DAMAGED == marks.error_of(A)


@pytest.mark.parametrize("is_harmless", [False, True])
async def test_removal_of_unknown_blocks_makes_all_checks_due_even_after_a_kill(
    tmp_path, is_harmless
) -> None:
    losses = []
    async with opened(tmp_path) as marks:
        async with marks.recheck.removal(lambda: losses.append(1)) as removal:
            async with opened(tmp_path) as after_kill:
                assert after_kill.recheck.is_due
            removal.is_harmless = is_harmless
        assert is_harmless != marks.recheck.is_needed == bool(losses)

    async with opened(tmp_path) as marks:
        assert is_harmless != marks.recheck.is_due


async def test_check_of_all_copies_goes_on_after_a_restart(tmp_path) -> None:
    async with opened(tmp_path) as marks:
        await marks.recheck.begin()

    async with opened(tmp_path) as marks:
        assert (True, False) == (marks.recheck.is_needed, marks.recheck.is_due)
        await marks.recheck.end()

    async with opened(tmp_path) as marks:
        assert not marks.recheck.is_needed


async def test_copy_that_was_unpinned_damaged_stays_suspect(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.ipfs.torn.add(A)
        assert Finding.DAMAGED is await finding(peer)
        for change in peer.consensus.unpin, peer.consensus.pin:
            change(pin("a"))
            await settle()

        assert TrackerStatus.PIN_ERROR is await peer.status("a")


async def test_suspect_copy_does_not_count_while_it_cannot_be_read(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        del peer.ipfs.pins[A]
        peer.ipfs.script("block/get", error="too many open files")
        peer.consensus.pin(pin("a"))
        await settle()

        assert A in peer.ipfs.pins
        assert TrackerStatus.PIN_ERROR is await peer.status("a")


async def test_damage_that_is_found_while_an_older_mark_is_cleared_holds(
    tmp_path, autojump_clock
) -> None:
    async def find_damage() -> None:
        await eventually(lambda: not marks.get(A), every_s=0)
        await marks.mark(A, DAMAGED)

    async def write_slowly(writes, *, is_durable) -> None:
        await trio.sleep(1 + is_durable)
        await write(writes)

    with PinRecord.open(tmp_path / "record", inline=True) as record:
        marks = DamageMarks(lambda: 1)
        await marks.open(record, can_verify=True)
        await marks.mark_unverified([A])
        write, record.write_all = record.write_all, write_slowly
        async with trio.open_nursery() as nursery:
            nursery.start_soon(find_damage)
            await marks.clear(A)

            assert DAMAGED == marks.error_of(A)


async def test_mark_is_synced_to_the_disk(tmp_path) -> None:
    with PinRecord.open(tmp_path / "record", inline=True) as record:
        marks = DamageMarks(lambda: 1)
        await marks.open(record, can_verify=True)
        await record.write(
            "CREATE TEMP TRIGGER sync AFTER INSERT ON damaged BEGIN "
            "UPDATE damaged SET since = (SELECT synchronous FROM pragma_synchronous); END",
            (),
        )
        await marks.mark(A, DAMAGED)

        assert 2 == marks.get(A).since, "SQLite's number for synchronous = FULL"


async def test_no_copy_counts_before_the_marks_are_read(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr(DamageMarks, "open", lambda *_, **__: trio.Event().wait())
    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.pins[A] = KuboPin("recursive")
        await trio.sleep(1)

        assert TrackerStatus.CLUSTER_ERROR is await peer.status("a")


async def test_moved_copy_stays_damaged_while_it_waits_for_its_unpin(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.ipfs.torn, peer.holders.lacking = {A}, {OTHER.multihash}
        assert Finding.DAMAGED is await finding(peer)
        peer.consensus.pin(on_other_peer(pin("a")))
        await settle()

        assert peer.tracker.damage.error_of(A)


async def test_old_damage_of_blocks_without_a_pin_leaves_them_suspect(
    tmp_path, autojump_clock
) -> None:
    async with opened(tmp_path) as marks:
        await marks.mark(A, DAMAGED)
    (tmp_path / "record").rename(tmp_path / "pinned")

    async with running(tmp_path) as peer:
        await settle()

        assert peer.tracker.damage.get(A)


async def test_old_marks_of_copies_in_the_pinset_do_not_expire(tmp_path, autojump_clock) -> None:
    """``A`` is a pin of the operator. ``B`` is a moved copy from an earlier history."""
    with PinRecord.open(tmp_path / "pinned", inline=True) as record:
        marks = DamageMarks(lambda: 1)
        await marks.open(record, can_verify=True)
        await marks.mark_unverified([A, B])
        await record.add_found([B])

    async with running(tmp_path, pin("a"), on_other_peer(pin("b"))) as peer:
        peer.ipfs.pins |= dict.fromkeys([A, B], KuboPin("recursive"))
        peer.ipfs.script("pin/ls", delay_s=60)
        await settle()

        assert {A, B} == peer.tracker.damage.among([A, B]).keys()
