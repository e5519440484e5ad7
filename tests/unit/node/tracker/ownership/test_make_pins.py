"""``Verdicts`` alone, with a real record: the order of a pin's steps, and what each failure leaves."""

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from node.errors import IPFSError
from node.tracker.ownership import verdicts as module
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.ownership.record_tables import RecordTables
from node.tracker.ownership.upload_holds import UploadHolds
from node.tracker.ownership.verdicts import UNRECORDED, Verdict, Verdicts
from node.tracker.share import Share
from pinstate.pin import PinMode
from pinstate.state import PinState
from tests.support.node.tracker_rig import OWN, pin
from tests.unit.node.tracker.steps import A, B

COUNTS, UNVERIFIED, DAMAGED = Verdict
RECURSIVE, DIRECT = pin("a"), pin("a", max_depth=0)


class Copies:
    def __init__(self, folder, **kubo) -> None:
        managed = {"is_configured": True, "is_store": False, "can_verify": True, "durability": True}
        self.ipfs = SimpleNamespace(**managed | kubo)
        self.share, self.holds = Share(OWN, self.ipfs), UploadHolds()
        consensus = SimpleNamespace(peer_id=OWN, raft=SimpleNamespace(applied_index=0))
        self.tables = RecordTables(consensus, self.share, DamageMarks(lambda: 1))
        self.verdicts = Verdicts(self.ipfs, self.tables, self.holds, self.share, folder)
        self.set_pin(RECURSIVE)

    def set_pin(self, wanted) -> None:
        self.share.state = PinState([wanted])

    @property
    def verdict(self) -> Verdict:
        return self.verdicts.of(A).verdict

    async def record(self, cids):
        await self.tables.record.add(cids, PinMode.RECURSIVE, is_named=True, is_upload=False)
        return cids

    async def make(self, cid=A, *, fails=False, meanwhile=None, **kind) -> None:
        async def call_kubo(cids):
            if meanwhile:
                await meanwhile()
            if fails:
                raise IPFSError("Kubo has failed")
            return cids

        with suppress(IPFSError):
            await self.verdicts.make_pins([cid], self.record, call_kubo, **kind)


@asynccontextmanager
async def opened(folder, **kubo) -> AsyncIterator[Copies]:
    copies = Copies(folder, **kubo)
    opening = copies.tables.open(folder / "pins", inline=True, can_verify=copies.ipfs.can_verify)
    async with opening, aclosing(copies.verdicts):
        yield copies


# -- the order


async def test_kubo_is_called_only_for_cids_that_are_recorded_and_marked(tmp_path) -> None:
    seen, changed = [], []
    async with opened(tmp_path) as copies:
        copies.verdicts.changed.listen(changed.append)

        async def call_kubo(cids):
            seen.append((cids, copies.tables.record.get(A) is not None, copies.verdict))
            return cids

        await copies.verdicts.make_pins([A, B], lambda _: copies.record([A]), call_kubo)

        assert [([A], True, UNVERIFIED)] == seen
        assert COUNTS == copies.verdict
        assert [A] == changed
        assert not copies.verdicts.marked_among([B])


async def test_pin_whose_call_fails_stays_unverified_after_a_restart(tmp_path) -> None:
    async with opened(tmp_path) as copies:
        await copies.make(fails=True)
    async with opened(tmp_path) as copies:
        await copies.make()

        assert UNVERIFIED == copies.verdict


@pytest.mark.parametrize("durability", [True, None], ids=["managed", "ordinary"])
async def test_second_attempt_of_a_pending_pin_needs_no_verification(tmp_path, durability) -> None:
    async with opened(tmp_path, durability=durability) as copies:
        await copies.make(fails=True)
        await copies.make()

        assert COUNTS == copies.verdict


@pytest.mark.parametrize("found_by", ["its own pin", "a later question"])
@pytest.mark.parametrize("can_verify", [True, False])
async def test_lost_pin_is_unverified_when_it_is_made_again(tmp_path, found_by, can_verify) -> None:
    async with opened(tmp_path, durability=None, can_verify=can_verify) as copies:
        await copies.make(fails=found_by == "a later question")
        if found_by == "a later question":
            await copies.verdicts.note_held([A])

        await copies.make()

        assert (UNVERIFIED if can_verify else COUNTS) == copies.verdict


@pytest.mark.parametrize(("is_store", "verdict"), [(False, UNVERIFIED), (True, COUNTS)])
async def test_update_on_kubo_must_be_verified(tmp_path, is_store, verdict) -> None:
    async with opened(tmp_path, is_store=is_store) as copies:
        await copies.make(is_update=AsyncMock(return_value=True))

        assert verdict == copies.verdict


async def test_lost_pin_is_marked_although_the_question_before_its_update_fails(tmp_path) -> None:
    async with opened(tmp_path) as copies:
        await copies.make()

        await copies.make(
            is_update=AsyncMock(side_effect=IPFSError("a denylist names the old pin"))
        )

        assert UNVERIFIED == copies.verdict


@pytest.mark.parametrize("verdict", [UNVERIFIED, DAMAGED])
async def test_sync_keeps_a_mark_that_came_during_the_pin(tmp_path, verdict) -> None:
    async with opened(tmp_path) as copies:
        marks = copies.tables.damage

        await copies.make(
            meanwhile=lambda: (
                marks.mark(A, "a fault") if verdict is DAMAGED else copies.verdicts.note_lost([A])
            )
        )

        assert verdict == copies.verdict


# -- direct pins


async def test_direct_pin_does_not_count_for_a_recursive_one(tmp_path) -> None:
    async with opened(tmp_path) as copies:
        copies.set_pin(DIRECT)
        await copies.make(is_direct=True)
        assert COUNTS == copies.verdict

        copies.set_pin(RECURSIVE)
        assert UNRECORDED is copies.verdicts.of(A)

        await copies.verdicts.note_held([A])
        assert A in copies.verdicts.marked_among([A])

        await copies.verdicts.note_whole(A, is_recursive=True)
        assert COUNTS == copies.verdict


async def test_direct_pin_that_this_peer_makes_recursive_counts_but_is_not_new(tmp_path) -> None:
    async with opened(tmp_path) as copies:
        copies.set_pin(DIRECT)
        await copies.make(is_direct=True)
        copies.set_pin(RECURSIVE)

        await copies.make(replaces_direct=True)

        assert COUNTS == copies.verdict
        assert not copies.verdicts.is_newly_pinned(A)


async def test_operators_direct_pin_that_becomes_recursive_must_be_verified(tmp_path) -> None:
    async def keep(cids):
        return cids

    async with opened(tmp_path) as copies:
        await copies.verdicts.make_pins([A], keep, keep, replaces_direct=True)
        assert A in copies.verdicts.marked_among([A])

        await copies.verdicts.note_whole(A, is_recursive=True)
        assert COUNTS == copies.verdict


@pytest.mark.parametrize(("wanted", "verdict"), [(DIRECT, COUNTS), (RECURSIVE, UNVERIFIED)])
async def test_verification_of_the_root_serves_only_a_direct_pin(tmp_path, wanted, verdict) -> None:
    async with opened(tmp_path, durability=None) as copies:
        await copies.verdicts.note_lost([A])
        copies.set_pin(wanted)

        await copies.verdicts.note_whole(A, is_recursive=False)

        assert verdict == copies.verdict


# -- newly pinned copies


@pytest.mark.parametrize("event", ["write", "stop", "unpin", "limit"])
async def test_copy_stops_being_newly_pinned(tmp_path, monkeypatch, event) -> None:
    monkeypatch.setattr(module, "_MAX_NEW_PINS", 1)
    async with opened(tmp_path) as copies:
        verdicts = copies.verdicts
        await copies.make()
        assert verdicts.is_newly_pinned(A)

        match event:
            case "write":
                verdicts.note_write(A)
            case "stop":
                verdicts.forget_new_pins()
            case "unpin":
                await verdicts.note_unpinned([A])
            case "limit":
                await copies.make(B)

        assert not verdicts.is_newly_pinned(A)


async def test_write_that_was_applied_before_the_pin_leaves_it_newly_pinned(tmp_path) -> None:
    async with opened(tmp_path) as copies:
        applied = [A]
        copies.share.catch_up = lambda: applied and copies.verdicts.note_write(applied.pop())

        await copies.make()

        assert copies.verdicts.is_newly_pinned(A)


# -- unpins


async def test_damaged_copy_that_is_unpinned_stays_unverified(tmp_path) -> None:
    async with opened(tmp_path) as copies:
        await copies.make()
        await copies.tables.damage.mark(A, "a fault")

        await copies.verdicts.note_unpinned([A])

        assert UNVERIFIED == copies.verdicts.marked_among([A])[A].verdict


async def test_unfinished_pin_that_is_removed_leaves_no_mark(tmp_path) -> None:
    async with opened(tmp_path) as copies:
        await copies.make(fails=True)

        await copies.verdicts.note_unpinned([A])

        assert not copies.verdicts.marked_among([A])
