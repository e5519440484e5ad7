"""The index finds a pin by each of its names, also in a database that release 0.7 has written."""

from contextlib import closing
from dataclasses import replace
from zlib import crc32

import msgspec
import pytest

from node.api.pin_merging import merged
from node.pinset import limits, terms
from node.pinset.database import Database
from node.pinset.date_order import first_hits
from node.pinset.search import PinSearch
from pinstate.pin import NANOSECONDS_PER_S as S
from pinstate.pin import Pin
from tests.support.node.world import a_world
from tests.unit.node.pinset.database_rig import alone, hits_of
from tests.unit.node.pinset.indexed_pinset import Pinset
from tests.unit.node.pinset.random_pins import CIDS


def with_names(cid: bytes, *names: tuple[str, int, int]) -> Pin:
    pin = None
    for text, date_s, expire_s in names:
        request = Pin.of(cid, name=text, timestamp=date_s * S, expire_at=expire_s * S or None)
        pin = merged(request, pin, date_s * S, 0)
    return pin


OLD = with_names(CIDS[0], ("db-daily", 10, 0), ("db-monthly", 40, 90))
NEW = with_names(CIDS[1], ("db-daily", 20, 0), ("", 21, 0), ("DB-daily", 22, 0))


@pytest.mark.parametrize(
    ("search", "expected"),
    [
        (PinSearch(name="db-daily"), [("db-daily", 20, 0), ("db-daily", 10, 0)]),
        (PinSearch(name="db-daily", before_ms=15_000), [("db-daily", 10, 0)]),
        (PinSearch(name="db-daily", after_ms=15_000), [("db-daily", 20, 0)]),
        (PinSearch(name="db-monthly", now_ns=89 * S), [("db-monthly", 40, 90)]),
        (PinSearch(name="db-monthly", now_ns=90 * S), []),
        (PinSearch(name=""), [("", 21, 0)]),
        (PinSearch(name_part="dail"), [("db-daily", 10, 0), ("DB-daily", 22, 0)]),
        (
            PinSearch(name_prefix="db", ignores_case=True),
            [("db-daily", 10, 0), ("DB-daily", 22, 0), ("db-monthly", 40, 90)],
        ),
        (PinSearch(), [("db-daily", 40, 0), ("DB-daily", 22, 0)]),
    ],
)
async def test_each_page_shows_a_name_with_its_own_date_and_expiry(tmp_path, search, expected):
    found, after = [], None
    with closing(Pinset(tmp_path, [OLD, NEW])) as pinset:
        while page := await first_hits(pinset.index, search, after, 1):
            [((pin, _), after)] = page
            found.append((pin.name, pin.timestamp // S, (pin.expire_at or 0) // S))

    assert expected == found


def as_release_0_7_wrote_it(folder) -> None:
    with (
        closing(Database(next(folder.glob("*.sqlite")))) as database,
        closing(database.connect()) as connection,
    ):
        head = msgspec.to_builtins(database.head)
        del head["has_all_names"]
        json = msgspec.json.encode(head)
        connection.execute("UPDATE head SET json = ?, crc = ?", (json, crc32(json)))
        connection.execute("DELETE FROM terms WHERE term = ?", (terms.NAME + b"db-daily",))


@pytest.mark.parametrize("verified_bytes", [0, limits.MAX_VERIFIED_BYTES], ids=["large", "small"])
async def test_start_indexes_the_names_that_release_0_7_stored_without_a_rebuild(
    autojump_clock, tmp_path, monkeypatch, verified_bytes
) -> None:
    monkeypatch.setattr(limits, "MAX_VERIFIED_BYTES", verified_bytes)
    daily = PinSearch(name="db-daily")
    async with a_world() as world:
        async with alone(world, tmp_path) as peer:
            await peer.log_pin(OLD)
            before, generation = await hits_of(peer), peer.index.generation
        as_release_0_7_wrote_it(tmp_path)

        async with alone(world, tmp_path) as peer:
            assert (1, before) == (await peer.index.count(daily), await hits_of(peer))
            await peer.log_unpin(OLD)
            assert 0 == await peer.index.count(replace(daily, name="db-monthly"))
            assert generation == peer.index.generation

    with closing(Database(next(tmp_path.glob("*.sqlite")))) as database:
        assert database.head.has_all_names
