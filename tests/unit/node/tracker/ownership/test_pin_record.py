"""How the record of pins tells an old copy of the log from a restart."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.consensus.history import History
from node.tracker.ownership.pin_record import PinRecord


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
