"""The record of pins tells which pins the cluster owns, and in which history it made them."""

import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from node.config.folder import PINNED_BY_GO
from node.consensus.history import History
from node.tracker.ownership.pin_record import Entry, PinRecord
from pinstate.cid import cid_text
from pinstate.pin import PinMode
from tests.support.kubo.stocked import cid
from tests.unit.node.tracker.steps import A, B


@pytest.mark.parametrize(
    ("opened_index", "applied_index", "is_new"),
    [pytest.param(5, 0, True, id="old copy"), pytest.param(9, 20, False, id="caught up")],
)
async def test_write_before_the_first_sync_does_not_decide_the_history(
    tmp_path: Path, opened_index: int, applied_index: int, is_new: bool
) -> None:
    with PinRecord.open(tmp_path / "record", lambda: 9, inline=True) as record:
        await record.enter(History("log", "cluster", 0))

    with PinRecord.open(tmp_path / "record", lambda: applied_index, inline=True) as record:
        await record.write("DELETE FROM damaged", ())  # The scrub writes at each start.

        assert is_new == await record.enter(History("log", "cluster", opened_index))


async def test_each_write_changes_only_its_own_fields_of_its_own_entry(tmp_path: Path) -> None:
    """The tracker decides from these fields whether it may remove a pin."""
    direct, recursive = PinMode.DIRECT, PinMode.RECURSIVE
    with PinRecord.open(tmp_path / "record", inline=True) as record:
        await record.adopt(cid("leftover"), direct, "theirs", is_upload=False)
        await record.enter(History("log", "cluster", 0))
        await record.add([cid("upload")], recursive, is_named=True, is_upload=True)
        others = record.entries([cid("leftover"), cid("upload")])
        entry = Entry(
            A, is_current=False, mode=None, is_named=True, is_upload=False, joined_expired=False
        )
        join = partial(record.join, [A])
        steps = [
            (partial(record.add_found, [A]), {}),
            (
                partial(join, direct, is_expired=True),
                {"is_current": True, "mode": direct, "joined_expired": True},
            ),
            (partial(join, recursive, is_expired=True), {}),
            (partial(record.add_found, [A]), {}),
            (partial(record.remove_earlier, [A]), {}),
            (partial(join, direct, is_expired=False), {"joined_expired": False}),
            (partial(record.leave, A), {"is_current": False}),
            (
                partial(record.adopt, A, recursive, "mine", is_upload=False),
                {"is_current": True, "mode": recursive, "is_named": False, "adopted_name": "mine"},
            ),
            (
                partial(record.add, [A], direct, is_named=True, is_upload=True),
                {"mode": direct, "is_named": True, "is_upload": True, "adopted_name": None},
            ),
            (partial(record.set_upload, A, is_upload=False), {"is_upload": False}),
        ]
        for write, changes in steps:
            await write()
            entry = entry._replace(**changes)

            assert others | {A: entry} == record.entries([A, *others]), write


async def test_removed_entry_leaves_no_adopted_name_behind(tmp_path: Path) -> None:
    """With the old name in the record, the tracker would remove the operator's next pin of that name."""
    with PinRecord.open(tmp_path / "record", inline=True) as record:
        for root in A, B:
            await record.adopt(root, PinMode.RECURSIVE, "mine", is_upload=False)
        await record.remove(A)
        await record.add([A], PinMode.RECURSIVE, is_named=True, is_upload=False)

        assert [None, "mine"] == [record.get(root).adopted_name for root in (A, B)]


async def test_pins_of_a_go_peer_or_of_release_0_2_belong_to_an_earlier_history(
    tmp_path: Path,
) -> None:
    with PinRecord.open(path := tmp_path / "record", inline=True) as record:
        await record.enter(History("log", "cluster", 0))
    (tmp_path / PINNED_BY_GO).write_text(cid_text(A))
    with closing(sqlite3.connect(path)) as old_release, old_release:
        old_release.execute("INSERT INTO pinned VALUES (?)", (B,))

    with PinRecord.open(path, inline=True) as record:
        assert [False, False] == [record.get(root).is_current for root in (A, B)]
