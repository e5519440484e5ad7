"""Searches in a database: against a scan, their order, their cost, and ``created``."""

import time
from contextlib import closing
from random import Random

import pytest

from node.pinset import limits
from node.pinset.scanning import ScanningIndex
from node.pinset.search import PinSearch
from pinstate.cid import raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.state import PinState
from tests.support.long_cases import first_in_ci
from tests.unit.node.pinset.indexed_pinset import Pinset
from tests.unit.node.pinset.random_pins import CIDS, HOLDERS, START_S, random_op, random_search

START = START_S * NANOSECONDS_PER_S


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(1, range(4)))
async def test_a_search_finds_what_a_scan_finds(seed, tmp_path, monkeypatch) -> None:
    rng = Random(seed)
    monkeypatch.setattr(limits, "FIRST_SEARCH_PAGE_PINS", 1 + seed)
    monkeypatch.setattr(limits, "COUNT_PAGE_PINS", 3)
    monkeypatch.setattr(limits, "PAGE_BYTES", [200, 10**6][seed % 2])
    first = PinState().apply([random_op(rng) for _ in range(60)])
    with closing(Pinset(tmp_path, first.list())) as pinset:
        for step in range(6):
            pinset.is_disk_full = step in {2, 3}
            pinset.apply(*[random_op(rng) for _ in range(20)])
            everything = await pinset.find()
            assert PinState(hit.pin for hit in everything) == pinset.state
            allocated = {peer for hit in everything for peer in hit.pin.allocations}
            assert await pinset.index.allocated_peers() == allocated
            by_cid = {hit.pin.cid: hit for hit in everything}
            assert await pinset.index.get(CIDS[step]) == by_cid.get(CIDS[step])
            for search in [random_search(rng) for _ in range(40)]:
                expected = [each for hit in everything for each in search.matches(hit)]
                hits = await pinset.find(search)
                assert await pinset.index.count(search) == len(expected), search
                if search.name_prefix:
                    expected.sort(key=lambda hit: hit.place)
                elif search.expired_at or search.metadata_key is not None:
                    assert sorted(hits, key=lambda hit: -hit.created_ms) == expected, search
                    continue
                assert hits == expected, search
                if hits:
                    place = rng.randrange(len(hits))
                    assert await pinset.find(search, hits[place].place) == hits[place + 1 :], search


async def test_pins_of_a_snapshot_are_ordered_by_second_and_cid(tmp_path) -> None:
    a, b, c, d, e = sorted(CIDS[:5])
    year_9999 = 253_000_000_000 * NANOSECONDS_PER_S
    times = {c: START + 5 * NANOSECONDS_PER_S, d: START, b: START + 7, a: year_9999, e: None}
    pins = [Pin.of(cid, timestamp=timestamp) for cid, timestamp in times.items()]
    with closing(Pinset(tmp_path, pins)) as pinset:
        expected = [(e, 1 - START_S * 1000), (b, 0), (d, 1), (c, 5000), (a, 5001)]
        assert await pinset.created() == expected


@pytest.mark.slow
async def test_a_scan_in_memory_gives_the_times_of_a_snapshot(tmp_path) -> None:
    rng = Random(0)
    state = PinState().apply([random_op(rng) for _ in range(100)])
    scanned = [hit async for page in ScanningIndex(lambda: state).find(PinSearch()) for hit in page]
    with closing(Pinset(tmp_path, state.list())) as pinset:
        assert await pinset.find() == scanned


async def test_the_later_of_two_records_with_one_cid_counts(tmp_path) -> None:
    pins = [Pin.of(CIDS[0], name="old"), Pin.of(CIDS[1]), Pin.of(CIDS[0], name="new")]
    with closing(Pinset(tmp_path, pins)) as pinset:
        assert pinset.state == PinState(pins)
        assert await pinset.index.count(PinSearch(holder=HOLDERS[0])) == 2
        assert await pinset.find(PinSearch(name="old")) == []


@pytest.mark.parametrize("batch_bytes", [1, 10**6])
async def test_created_follows_the_log_in_any_batches(tmp_path, monkeypatch, batch_bytes) -> None:
    monkeypatch.setattr(limits, "WRITE_BATCH_BYTES", batch_bytes)
    a, b, c, d, e = CIDS[:5]
    with closing(Pinset(tmp_path)) as pinset:
        for op in (
            LogOp.pin(Pin.of(a).replace(timestamp=START + 500_000_000)),
            LogOp.pin(Pin.of(b, timestamp=START)),
            LogOp.pin(Pin.of(c, timestamp=time.time_ns() + 10**17)),  # from a wrong clock
            LogOp.pin(Pin.of(d, timestamp=START)),
            LogOp.pin(Pin.of(e, timestamp=START)),
            LogOp.pin(Pin.of(a, timestamp=START, allocations=HOLDERS)),  # a move
            LogOp.unpin(Pin(cid=d)),
            LogOp.pin(Pin.of(d, timestamp=START)),
            LogOp.pin(Pin.of(e, timestamp=START + 2 * NANOSECONDS_PER_S)),
        ):
            pinset.apply(op)
        assert await pinset.created() == [(a, 500), (b, 501), (c, 502), (d, 505), (e, 2000)]
        assert (await pinset.index.get(b)).created_ms == START_S * 1000 + 501
        assert await pinset.index.get(CIDS[9]) is None


@pytest.mark.slow
async def test_no_step_of_a_search_or_a_write_grows_with_the_pinset(tmp_path) -> None:
    """Counts the instructions of SQLite, which show a statement that scans a table."""

    async def instructions(size: int) -> int:
        pins = [
            Pin.of(
                raw_sha256_cid(b"%d" % n), name=f"{n % 2}", metadata={"n": f"{n}"}, timestamp=START
            )
            for n in range(size)
        ]
        ticks = []
        with closing(Pinset(tmp_path, pins)) as pinset:
            connect = pinset.database.connect

            def counting():
                connection = connect()
                connection.set_progress_handler(lambda: ticks.append(1), 10)
                return connection

            while pinset.database._idle:
                pinset.database._idle.pop().close()
            pinset.database.connect = counting
            pinset.apply(*map(LogOp.unpin, pins[:3]), LogOp.pin(pins[4].replace(name="new")))
            middle = (await pinset.index.get(sorted(pin.cid for pin in pins[5:])[size // 2])).place
            for search in (
                PinSearch(),
                PinSearch(name="1"),
                PinSearch(name_prefix=middle.name_key.decode()),
                PinSearch(holder=HOLDERS[0]),
            ):
                pages = pinset.index.find(search, middle)
                await anext(pages)
                await pages.aclose()
            assert len(await pinset.find(PinSearch(metadata={"n": "7"}))) == 1
            await pinset.index.count(PinSearch())
            next(pinset.state.pages())
        return len(ticks)

    assert await instructions(4000) < 1.1 * await instructions(400)
