"""The pages of a search by name, compared with a sorted list."""

from contextlib import closing
from random import Random

import pytest

from node.pinset import limits
from node.pinset.date_order import first_hits
from node.pinset.search import PinSearch
from pinstate import Pin, raw_sha256_cid
from pinstate.log_op import LogOp
from tests.unit.node.pinset.indexed_pinset import Pinset


@pytest.fixture
def pinset(tmp_path):
    with closing(Pinset(tmp_path)) as pinset:
        yield pinset


def add(pinset, versions) -> list[Pin]:
    pins = [
        Pin.of(raw_sha256_cid(bytes([number, date_s])), name=name, timestamp=date_s * 10**9)
        for number, (name, date_s) in enumerate(versions)
    ]
    pinset.apply(*map(LogOp.pin, pins))
    return pins


async def paged(pinset, search, count, after=None) -> list[bytes]:
    cids = []
    while page := await first_hits(pinset.index, search, after, count):
        assert len(page) <= count
        cids += [hit.pin.cid for hit, _ in page]
        after = page[-1][1]
    return cids


@pytest.mark.parametrize("seed", range(12))
async def test_pages_follow_the_dates_unless_a_name_has_too_many_pins(pinset, seed, monkeypatch):
    rng, names = Random(seed), ["sa", "sb", "sc"]
    monkeypatch.setattr(limits, "MAX_SORTED_PINS", 6)
    pins = add(pinset, [(rng.choice(names), rng.randrange(5)) for _ in range(18)])
    count, expected = rng.choice([1, 2, 5, 30]), []

    for name in names:
        own = [pin for pin in pins if pin.name == name]
        if len(own) <= limits.MAX_SORTED_PINS:
            own.sort(key=lambda pin: pin.timestamp)
        expected += (cids := [pin.cid for pin in own])
        assert cids[::-1] == await paged(pinset, PinSearch(name=name), count)
    assert expected == await paged(pinset, PinSearch(name_prefix="s"), count)


async def test_times_of_a_search_by_name_apply_to_the_date_of_an_imported_pin(pinset):
    new, old = add(pinset, [("site", 9), ("site", 1)])

    assert [old.cid] == await paged(pinset, PinSearch(name="site", before_ms=5000), 1)
    assert [new.cid] == await paged(pinset, PinSearch(name="site", after_ms=5000), 1)


async def test_name_that_outgrows_the_limit_between_pages_stays_sorted(pinset, monkeypatch):
    monkeypatch.setattr(limits, "MAX_SORTED_PINS", 3)
    _, middle, old = add(pinset, [("site", 3), ("site", 2), ("site", 1)])
    [(_, after)] = await first_hits(pinset.index, PinSearch(name="site"), None, 1)
    add(pinset, [("site", 4)])

    assert [middle.cid, old.cid] == await paged(pinset, PinSearch(name="site"), 1, after)
