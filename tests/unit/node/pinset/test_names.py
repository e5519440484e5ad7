"""The index finds a pin by each of its names, also in a database that an earlier release has written."""

from contextlib import closing
from zlib import crc32

import msgspec
import pytest

from node.api.pin_merging import merged
from node.api.pin_names import NAMES_KEY
from node.pinset import limits, terms
from node.pinset.database import Database
from node.pinset.date_order import DateOrder
from node.pinset.search import PinSearch
from pinstate.log_op import LogOp
from pinstate.pin import NANOSECONDS_PER_S as S
from pinstate.pin import Pin
from tests.support.node.counted_work import counted_work
from tests.support.node.world import a_world
from tests.unit.node.pinset.database_rig import alone, hits_of
from tests.unit.node.pinset.indexed_pinset import Pinset
from tests.unit.node.pinset.random_pins import CIDS

MANY_NAMES = 1000


def with_names(cid: bytes, *names: tuple[str, int, int]) -> Pin:
    pin = None
    for text, date_s, expire_s in names:
        request = Pin.of(cid, name=text, timestamp=date_s * S).replace(
            expire_at=expire_s * S or None
        )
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
    found, after, order = [], None, DateOrder()
    with closing(Pinset(tmp_path, [OLD, NEW])) as pinset:
        while page := await order.first_hits(pinset.index, search, after, 1):
            [((pin, _), after)] = page
            found.append((pin.name, pin.timestamp // S, (pin.expire_at or 0) // S))

    assert expected == found


def with_many_names(cid: bytes) -> Pin:
    names = [[f"job-{n:04}", 10 + n, 0] for n in range(MANY_NAMES)]
    pin = Pin.of(cid, name=names[-1][0], timestamp=names[-1][1] * S)
    record = msgspec.json.encode({"cid": pin.cid_text, "names": names}).decode()
    return pin.replace(metadata={NAMES_KEY: record})


@pytest.mark.parametrize(
    ("search", "hits"),
    [
        (PinSearch(name="job-0003"), 1),
        (PinSearch(name_part="ob"), 1),
        (PinSearch(name_prefix="job"), MANY_NAMES),
    ],
)
async def test_search_reads_a_pin_with_many_names_once_for_each_page(
    tmp_path, monkeypatch, search, hits
):
    with closing(Pinset(tmp_path, map(with_many_names, CIDS[:2]))) as pinset:
        work = counted_work(monkeypatch)
        pages = [page async for page in pinset.index.find(search)]

    places = [hit.place for page in pages for hit in page]
    assert 2 * hits == len(set(places)) == work["views"]
    assert not search.name_prefix or places == sorted(places)
    pins = 2 * len(pages)
    assert work["decodes"] <= pins
    assert work["rows"] <= 2 * pins
    assert work["records"] <= 2 * pins


async def test_prefix_finds_each_name_once_if_large_pins_end_the_pages(tmp_path, monkeypatch):
    pins = [with_names(cid, ("a", 1, 0), ("ab", 2, 0), ("ac", 3, 0)) for cid in CIDS[:3]]
    with closing(Pinset(tmp_path, pins)) as pinset:
        whole = await pinset.find(PinSearch(name_prefix="a"))
        monkeypatch.setattr(limits, "PAGE_BYTES", 1)

        assert 9 == len(whole)
        assert whole == await pinset.find(PinSearch(name_prefix="a"))


async def test_write_of_a_pin_with_many_names_parses_each_version_once(tmp_path, monkeypatch):
    pin, parsed, parse = with_many_names(CIDS[0]), [], terms.parse_record
    with closing(Pinset(tmp_path, [pin])) as pinset:
        monkeypatch.setattr(terms, "parse_record", lambda text: parsed.append(text) or parse(text))
        pinset.apply(LogOp.pin(pin.replace(timestamp=pin.timestamp + S)))

        assert MANY_NAMES == await pinset.index.count(PinSearch(name_prefix="job"))
        assert 2 == len(parsed)


def as_an_earlier_release_wrote_it(folder, pin: Pin, fields: dict[str, object]) -> None:
    """Give the head the ``fields`` of that release, and list ``pin`` only under the name that it shows."""
    with (
        closing(Database(next(folder.glob("*.sqlite")))) as database,
        closing(database.connect()) as connection,
    ):
        head = msgspec.to_builtins(database.head)
        del head["lists_every_name"]
        json = msgspec.json.encode(head | fields)
        connection.execute("UPDATE head SET json = ?, crc = ?", (json, crc32(json)))
        names = terms.NAME, terms.NAME + b"\xff", terms.NAME + pin.name.encode()
        connection.execute("DELETE FROM terms WHERE term > ? AND term < ? AND term != ?", names)


@pytest.mark.parametrize("fields", [{}, {"has_all_names": True}], ids=["0.7", "0.8"])
@pytest.mark.parametrize("verified_bytes", [0, limits.MAX_VERIFIED_BYTES], ids=["large", "small"])
async def test_start_indexes_the_names_that_an_earlier_release_stored_without_a_rebuild(
    autojump_clock, tmp_path, monkeypatch, verified_bytes, fields
) -> None:
    monkeypatch.setattr(limits, "MAX_VERIFIED_BYTES", verified_bytes)
    pin, jobs = with_many_names(CIDS[0]), PinSearch(name_prefix="job")
    async with a_world() as world:
        async with alone(world, tmp_path) as peer:
            await peer.log_pin(pin)
            before, generation = await hits_of(peer), peer.index.generation
        as_an_earlier_release_wrote_it(tmp_path, pin, fields)

        async with alone(world, tmp_path) as peer:
            assert (MANY_NAMES, before) == (await peer.index.count(jobs), await hits_of(peer))
            await peer.log_pin(pin)
        as_an_earlier_release_wrote_it(tmp_path, pin, fields)  # a downgrade

        async with alone(world, tmp_path) as peer:
            assert MANY_NAMES == await peer.index.count(jobs)
            await peer.log_unpin(pin)
            assert 0 == await peer.index.count(jobs)
            assert generation == peer.index.generation

    with closing(Database(next(tmp_path.glob("*.sqlite")))) as database:
        assert database.head.lists_every_name


async def test_index_finds_the_metadata_of_a_name_although_the_pin_shows_another_value(tmp_path):
    first, second = (Pin.of(CIDS[0], name=job, metadata={"job": job}) for job in "AB")
    with closing(Pinset(tmp_path, [merged(second, first, S, 0)])) as pinset:
        for job in "AB":
            pages = [page async for page in pinset.index.find(PinSearch(metadata={"job": job}))]

            assert [[job]] == [[hit.pin.name for hit in page] for page in pages]
