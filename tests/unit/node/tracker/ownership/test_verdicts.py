"""The states of a copy. On a managed Kubo, it counts only when its blocks are durable."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest
import trio

from node.errors import IPFSError
from node.pinlist.owner_mark import NAME_PREFIX
from node.tracker.interface import TrackerStatus
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.ownership.verdicts import UNRECORDED, Verdict
from node.tracker.verification import DAMAGED, NO_SOURCE, Finding
from pinstate.pin import Pin
from raft_over_libp2p.errors import StorageError
from tests.support.kubo.blocks import split
from tests.support.kubo.blockstore import BAD_SECTOR
from tests.support.kubo.model import KuboPin
from tests.support.node.healing_rig import (
    BLOCKS,
    LEAVES,
    PIN,
    ROOT,
    Holder,
    Kubo,
    ManagedKubo,
    daemon_of,
    managed_holder,
)
from tests.support.node.tracker_rig import OWN, on_other_peer
from tests.support.waiting import eventually

SYNC_S = 5
PINNED, PIN_ERROR = TrackerStatus.PINNED, TrackerStatus.PIN_ERROR
OTHER_FILES = dict(split(f"other file {n}".encode() * 2) for n in range(3))


def slow_kubo(durable: dict[bytes, bytes] | None = None) -> ManagedKubo:
    kubo = ManagedKubo(0, durable or {})
    kubo.sync_s = SYNC_S
    return kubo


async def is_reported_pinned(own: Holder, cid: bytes = ROOT) -> bool:
    """Tell whether any kind of request gets the status ``pinned``."""
    tracker = own.tracker
    infos = [await tracker.status(cid), *await tracker.statuses_at_once([cid])]
    infos += [info async for info in tracker.status_all() if info.cid == cid]
    return any(info.status == PINNED for info in infos)


async def expect_pinned_only_when_durable(own: Holder, kubo: ManagedKubo, *roots: bytes) -> None:
    """Wait until all ``roots`` are ``pinned``. Kubo must list each one while it has unsynced blocks."""
    waiting, exposed = set(roots), set()
    with trio.fail_after(60):
        while waiting:
            for root in sorted(waiting):
                is_pinned = await is_reported_pinned(own, root)
                is_unsafe = any(map(kubo.is_unsafe, kubo.dag(root)))
                assert not (is_pinned and is_unsafe)
                if is_pinned:
                    waiting.remove(root)
                elif is_unsafe and root in kubo.pins:
                    exposed.add(root)
            await trio.sleep(0.5)
    assert set(roots) == exposed


async def until_kubo_lists(kubo: ManagedKubo, cid: bytes = ROOT) -> None:
    await eventually(lambda: cid in kubo.pins, within_s=60, every_s=0.01)


async def expect_damage(own: Holder, cid: bytes = ROOT) -> None:
    with trio.fail_after(60):
        while not (await own.tracker.status(cid)).error.startswith(DAMAGED):
            assert not await is_reported_pinned(own, cid)
            await trio.sleep(0.1)


# -- the verdict


async def test_copy_passes_the_states_of_the_table(tmp_path: Path, autojump_clock) -> None:
    kubo = slow_kubo()
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        verdicts = own.tracker.verdicts
        kubo.add_blocks(BLOCKS)
        own.consensus.pin(PIN)
        await until_kubo_lists(kubo)
        assert Verdict.UNVERIFIED == verdicts.of(ROOT).verdict

        await own.until(PINNED)
        assert Verdict.COUNTS == verdicts.of(ROOT).verdict
        assert verdicts.is_newly_pinned(ROOT)

        own.consensus.pin(PIN.replace(name="renamed"))
        assert Verdict.COUNTS == verdicts.of(ROOT).verdict
        assert not verdicts.is_newly_pinned(ROOT)

        del kubo.blocks[LEAVES[0]]
        await own.verify(heals=False)
        assert Verdict.DAMAGED == verdicts.of(ROOT).verdict

        kubo.add_blocks(BLOCKS)
        await own.verify()
        assert Verdict.COUNTS == verdicts.of(ROOT).verdict

        await own.tracker.tables.record.remove(ROOT)
        assert UNRECORDED is verdicts.of(ROOT)
        assert PINNED != (await own.tracker.status(ROOT)).status


async def test_damage_is_reported_although_the_record_lacks_the_pin(
    tmp_path: Path, autojump_clock
) -> None:
    kubo = ManagedKubo(0)
    async with managed_holder(tmp_path, kubo) as own:
        await own.until(PINNED)
        del kubo.blocks[LEAVES[0]]
        await own.verify(heals=False)

        await own.tracker.tables.record.remove(ROOT)

        assert (await own.tracker.status(ROOT)).error.startswith(DAMAGED)


async def test_damage_is_reported_after_kubo_has_lost_the_pin(
    tmp_path: Path, autojump_clock
) -> None:
    kubo = ManagedKubo(0)
    async with managed_holder(tmp_path, kubo) as own:
        await own.until(PINNED)
        del kubo.blocks[LEAVES[0]]
        await own.verify(heals=False)

        del kubo.pins[ROOT]

        assert (await own.tracker.status(ROOT)).error.startswith(DAMAGED)


async def test_damaged_copy_is_not_pinned_if_its_pin_moves_during_the_question(
    tmp_path: Path, autojump_clock
) -> None:
    async def move_meanwhile(request):
        own.consensus.pin(on_other_peer(PIN))
        await trio.sleep(0.2)
        async for answer in kubo.answer("pin/ls", request):
            yield answer

    kubo = ManagedKubo(0)
    async with managed_holder(tmp_path, kubo) as own:
        await own.until(PINNED)
        del kubo.blocks[LEAVES[0]]
        await own.verify(heals=False)
        await own.tracker.tables.record.remove(ROOT)  # Without an entry, the move plans no unpin.
        kubo.script("pin/ls", move_meanwhile)

        assert PINNED != (await own.tracker.status(ROOT)).status


async def test_snapshot_ends_the_state_newly_pinned(tmp_path: Path, autojump_clock) -> None:
    async with managed_holder(tmp_path, ManagedKubo(0)) as own:
        await own.until(PINNED)
        assert own.tracker.is_newly_pinned(ROOT)

        own.consensus.apply(None)  # The snapshot may contain a later write of the pin.

        assert not own.tracker.is_newly_pinned(ROOT)


async def test_leftover_that_is_found_by_its_name_is_unverified(
    tmp_path: Path, autojump_clock
) -> None:
    kubo = ManagedKubo(0)
    kubo.pins[ROOT] = KuboPin("recursive", f"{NAME_PREFIX}{OWN}")
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        await eventually(lambda: own.tracker.owned_pins.is_recorded(ROOT))

        assert Verdict.UNVERIFIED == own.tracker.verdicts.of(ROOT).verdict


async def test_copy_does_not_count_while_the_record_cannot_be_read(
    tmp_path: Path, autojump_clock
) -> None:
    async with managed_holder(tmp_path, ManagedKubo(0)) as own:
        await own.until(PINNED)

        with patch.object(PinRecord, "read", side_effect=StorageError("the disk has failed")):
            infos = [await own.tracker.status(ROOT), *await own.tracker.statuses_at_once([ROOT])]

    assert {(TrackerStatus.CLUSTER_ERROR, "the disk has failed")} == {
        (info.status, info.error) for info in infos
    }


# -- before the sync


async def test_fetched_pin_is_pinned_only_after_the_sync(tmp_path: Path, autojump_clock) -> None:
    kubo = slow_kubo()
    kubo.peers = [Kubo(1)]
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        own.consensus.pin(PIN.replace(origins=(b"\x04\x7f\x00\x00\x01",)))  # No batch takes it.

        await expect_pinned_only_when_durable(own, kubo, ROOT)

    assert not any(LEAVES[0] in r.cids for r in kubo.requests("block/get")), (
        "a synced pin needs no verification"
    )


async def test_pins_of_a_batch_are_pinned_only_after_the_sync(
    tmp_path: Path, autojump_clock
) -> None:
    kubo = slow_kubo()
    kubo.sync_s = 0.8  # A slower batch is given up.
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        for blocks in OTHER_FILES.values():
            kubo.add_blocks(blocks)
        own.consensus.pin(*(PIN.replace(cid=root) for root in OTHER_FILES))

        await expect_pinned_only_when_durable(own, kubo, *OTHER_FILES)

    assert [3] == [len(request.cids) for request in kubo.requests("pin/add")]


async def test_pin_whose_call_has_failed_is_pinned_only_after_the_sync(
    tmp_path: Path, autojump_clock
) -> None:
    async def pin_and_fail(request):
        async for _ in kubo.answer("pin/add", request):
            pass
        raise IPFSError("the answer is lost")
        yield

    kubo = slow_kubo()
    kubo.script("pin/add", pin_and_fail)
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        kubo.add_blocks(BLOCKS)
        own.consensus.pin(PIN)
        await until_kubo_lists(kubo)
        await trio.sleep(0.1)
        await own.tracker.recover(ROOT)

        await expect_pinned_only_when_durable(own, kubo, ROOT)


async def test_cancelled_upload_leaves_a_pin_that_counts_only_after_the_sync(
    tmp_path: Path, autojump_clock
) -> None:
    kubo = slow_kubo()
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        kubo.add_blocks(BLOCKS)
        with trio.move_on_after(1):
            async with own.tracker.upload_pins.keep(ROOT):
                pytest.fail("the upload does not wait for the sync")
        own.consensus.pin(PIN)

        await expect_pinned_only_when_durable(own, kubo, ROOT)


async def test_healed_copy_is_pinned_only_after_the_sync(tmp_path: Path, autojump_clock) -> None:
    kubo = slow_kubo(BLOCKS)
    async with managed_holder(tmp_path, kubo, daemon_of(Kubo(1))) as own:
        await own.until(PINNED)
        kubo.damage(LEAVES[0], "missing")
        assert Finding.DAMAGED is (await own.verify(heals=False)).finding
        async for _ in own.tracker.recover_all():
            pass

        await expect_pinned_only_when_durable(own, kubo, ROOT)


# -- after a restart


async def test_pin_that_no_sync_has_covered_needs_a_verification_without_a_scrub(
    tmp_path: Path,
    autojump_clock,
) -> None:
    kubo = slow_kubo({ROOT: BLOCKS[ROOT]})
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        kubo.add_blocks(BLOCKS)
        own.consensus.pin(PIN)
        await until_kubo_lists(kubo)
    kubo.lose_power()

    async with managed_holder(tmp_path, kubo) as own:
        assert not own.tracker.damage.has_scrub
        await expect_damage(own)
        own.members.add(daemon_of(Kubo(1)))

        assert Finding.HEALED is (await own.verify()).finding
        assert not any(map(kubo.is_unsafe, BLOCKS))


async def test_synced_pin_needs_no_verification_after_a_power_failure(
    tmp_path: Path, autojump_clock
) -> None:
    kubo = slow_kubo()
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        kubo.add_blocks(BLOCKS)
        own.consensus.pin(PIN)
        await own.until(PINNED)
    kubo.lose_power()
    kubo.reads.clear()

    async with managed_holder(tmp_path, kubo) as own:
        assert PINNED == (await own.tracker.status(ROOT)).status
        await trio.sleep(30)

    assert not kubo.reads.keys() & LEAVES


# -- pins that the record lacks


def kubo_with_torn_pin(name: str) -> ManagedKubo:
    kubo = slow_kubo({ROOT: BLOCKS[ROOT]})
    kubo.add_blocks(BLOCKS)
    kubo.pins[ROOT] = KuboPin("recursive", name)
    kubo.lose_power()
    return kubo


async def test_operators_pin_counts_only_after_a_verification(
    tmp_path: Path, autojump_clock
) -> None:
    kubo = slow_kubo()
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        kubo.add_blocks(BLOCKS)
        kubo.pins[ROOT] = KuboPin("recursive", "mine")
        own.consensus.pin(PIN)

        await expect_pinned_only_when_durable(own, kubo, ROOT)

    assert all(kubo.reads[leaf] for leaf in LEAVES)


async def test_adopted_pin_counts_only_after_a_verification(tmp_path: Path, autojump_clock) -> None:
    kubo = kubo_with_torn_pin("mine")
    async with managed_holder(tmp_path, kubo, pins=()) as own:
        async with own.tracker.owned_pins.adopting(PIN, trio.current_time() + 60) as adopt:
            own.consensus.pin(PIN)
            assert await adopt()

        await expect_damage(own)


@pytest.mark.parametrize("is_record_new", [False, True], ids=["undone entry", "lost record"])
async def test_own_pin_without_an_entry_counts_only_after_a_verification(
    tmp_path: Path, autojump_clock, is_record_new: bool
) -> None:
    folder = tmp_path / "earlier" if is_record_new else tmp_path
    folder.mkdir(exist_ok=True)
    async with managed_holder(folder, slow_kubo(), pins=()) as own:
        name = own.tracker.owned_pins._pin_name
        await trio.sleep(5)
    kubo = kubo_with_torn_pin(name)
    # The first status is requested before the peer has the list of Kubo's pins.
    kubo.script("pin/ls", delay_s=3, only=lambda request: not request.cids)

    async with managed_holder(tmp_path, kubo) as own:
        await expect_damage(own)


@pytest.mark.parametrize("maker", ["upload", "operator"])
async def test_direct_pin_vouches_for_no_leaf_of_a_later_recursive_one(
    tmp_path: Path, autojump_clock, maker: str
) -> None:
    kubo, direct = slow_kubo({ROOT: BLOCKS[ROOT]}), PIN.replace(max_depth=0)
    async with managed_holder(tmp_path, kubo, pins=(direct,)) as own:
        await own.until(PINNED)
        kubo.add_blocks(BLOCKS)
        if maker == "operator":
            kubo.pins[ROOT] = KuboPin("recursive", "mine")
        else:
            with trio.move_on_after(1):
                async with own.tracker.upload_pins.keep(ROOT):
                    pytest.fail("the upload does not wait for the sync")
    kubo.lose_power()

    async with managed_holder(tmp_path, kubo, pins=(direct,)) as own:
        await own.until(PINNED)
        own.consensus.pin(PIN)

        await expect_damage(own)


async def test_verification_of_a_root_vouches_for_no_leaf(tmp_path: Path, autojump_clock) -> None:
    kubo = kubo_with_torn_pin("mine")
    async with managed_holder(tmp_path, kubo, pins=(PIN.replace(max_depth=0),)) as own:
        await own.until(PINNED)

    async with managed_holder(tmp_path, kubo) as own:
        await expect_damage(own)


async def test_direct_pin_that_the_peer_makes_recursive_counts_after_the_sync(
    tmp_path: Path, autojump_clock
) -> None:
    kubo = slow_kubo({ROOT: BLOCKS[ROOT]})
    async with managed_holder(tmp_path, kubo, pins=(PIN.replace(max_depth=0),)) as own:
        await own.until(PINNED)
        kubo.add_blocks(BLOCKS)
        own.consensus.pin(PIN)

        await expect_pinned_only_when_durable(own, kubo, ROOT)


@contextmanager
def synced_marks() -> Iterator[list[bytes]]:
    """Yield the CIDs that had a mark at the end of the latest durable transaction."""
    marks, commit = [], PinRecord._commit

    def commit_and_look(record, transaction, index) -> None:
        commit(record, transaction, index)
        if transaction.is_durable:
            marks[:] = [cid for (cid,) in record.read("SELECT cid FROM damaged")]

    with patch.object(PinRecord, "_commit", commit_and_look):
        yield marks


async def test_mark_is_synced_before_each_pin(tmp_path: Path, autojump_clock) -> None:
    """Otherwise a power failure could leave an incomplete pin that has no mark, or no entry."""
    kubo, were_synced = slow_kubo(BLOCKS), []
    with synced_marks() as marks:
        kubo.on_change = lambda cid, old: old or were_synced.append(cid in marks)
        async with managed_holder(tmp_path, kubo) as own:
            await own.until(PINNED)
            own.consensus.unpin(PIN)
            await own.until(TrackerStatus.UNPINNED)
            own.consensus.pin(Pin.of(ROOT))
            await own.until(PINNED)

    assert [True, True] == were_synced


# -- unreadable files


async def test_unreadable_file_is_deleted_only_with_the_good_data_at_hand(
    tmp_path: Path, autojump_clock
) -> None:
    kubo, removed = slow_kubo(BLOCKS), []
    kubo.on_removal = lambda _command, blocks: removed.extend(blocks)
    async with managed_holder(tmp_path, kubo) as own:
        await own.until(PINNED)
        kubo.damage(LEAVES[0], "bad sector")
        await own.verify()
        await own.until(PIN_ERROR, error=NO_SOURCE)
        assert BAD_SECTOR == kubo.blocks[LEAVES[0]]

        own.members.add(daemon_of(Kubo(1)))

        assert Finding.HEALED is (await own.verify()).finding
    assert [LEAVES[0]] == removed
    assert BLOCKS == kubo.blocks
