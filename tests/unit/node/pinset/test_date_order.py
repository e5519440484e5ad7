"""The pages of a search by name, compared with a sorted list."""

from contextlib import closing
from random import Random
from types import SimpleNamespace

import pytest

from node.api.pin_names import shown_name, with_record
from node.pinset import limits
from node.pinset.date_order import DateOrder
from node.pinset.search import PinSearch
from pinstate import Pin, raw_sha256_cid
from pinstate.log_op import LogOp
from tests.support.node.counted_work import counted_work
from tests.unit.node.pinset.indexed_pinset import Pinset


@pytest.fixture
def pinset(tmp_path):
    with closing(Pinset(tmp_path)) as pinset:
        yield pinset


def add(pinset, versions) -> list[Pin]:
    pins = [
        Pin.of(raw_sha256_cid(b"%d %d" % (number, date_s)), name=name).replace(
            timestamp=date_s * 10**9
        )
        for number, (name, date_s) in enumerate(versions)
    ]
    pinset.apply(*map(LogOp.pin, pins))
    return pins


async def paged(pinset, search, count, after=None, order=None) -> list[bytes]:
    cids, order = [], order or DateOrder()
    while page := await order.first_hits(pinset.index, search, after, count):
        assert len(page) <= count
        cids += [hit.pin.cid for hit, _ in page]
        after = page[-1][1]
    return cids


class ForgetfulOrder:
    """Has lost its kept orders before each page, as after a restart."""

    async def first_hits(self, *arguments):
        return await DateOrder().first_hits(*arguments)


@pytest.mark.parametrize("order_type", [DateOrder, ForgetfulOrder])
@pytest.mark.parametrize("seed", range(12))
async def test_pages_follow_the_dates_unless_a_name_has_too_many_pins(
    pinset, seed, order_type, monkeypatch
):
    rng, names = Random(seed), ["sa", "sb", "sc"]
    monkeypatch.setattr(limits, "MAX_SORTED_PINS", 6)
    pins = add(pinset, [(rng.choice(names), rng.randrange(5)) for _ in range(18)])
    count, expected = rng.choice([1, 2, 5, 30]), []
    order = order_type()

    for name in names:
        own = [pin for pin in pins if pin.name == name]
        if len(own) <= limits.MAX_SORTED_PINS:
            own.sort(key=lambda pin: pin.timestamp)
        expected += (cids := [pin.cid for pin in own])
        assert cids[::-1] == await paged(pinset, PinSearch(name=name), count, order=order)
    assert expected == await paged(pinset, PinSearch(name_prefix="s"), count, order=order)


async def test_times_of_a_search_by_name_apply_to_the_date_of_an_imported_pin(pinset):
    new, old = add(pinset, [("site", 9), ("site", 1)])

    assert [old.cid] == await paged(pinset, PinSearch(name="site", before_ms=5000), 1)
    assert [new.cid] == await paged(pinset, PinSearch(name="site", after_ms=5000), 1)


async def test_name_that_outgrows_the_limit_between_pages_stays_sorted(pinset, monkeypatch):
    monkeypatch.setattr(limits, "MAX_SORTED_PINS", 3)
    _, middle, old = add(pinset, [("site", 3), ("site", 2), ("site", 1)])
    [(_, after)] = await DateOrder().first_hits(pinset.index, PinSearch(name="site"), None, 1)
    add(pinset, [("site", 4)])

    assert [middle.cid, old.cid] == await paged(pinset, PinSearch(name="site"), 1, after)


@pytest.mark.parametrize("has_records", [False, True])
@pytest.mark.parametrize(
    "search",
    [
        PinSearch(name="site"),
        PinSearch(name="SITE", ignores_case=True),
        PinSearch(name_prefix="si"),
        PinSearch(name="site", after_ms=1, before_ms=10**9),
    ],
    ids=["name", "case", "prefix", "times"],
)
async def test_all_pages_together_read_each_version_twice(pinset, search, has_records, monkeypatch):
    dates = Random(0).sample(range(1, 301), 300)
    pins = [Pin.of(raw_sha256_cid(b"%d" % s), name="site", timestamp=s * 10**9) for s in dates]
    if has_records:
        pins = [with_record(pin, [shown_name(pin)]) for pin in pins]
    pinset.apply(*map(LogOp.pin, pins))
    pins.sort(key=lambda pin: pin.timestamp, reverse=not search.name_prefix)
    work = counted_work(monkeypatch)

    assert [pin.cid for pin in pins] == await paged(pinset, search, 10)
    assert len(pins) <= work["decodes"] <= 2 * len(pins)


async def test_later_page_leaves_out_pins_that_have_lost_their_places(pinset):
    first, removed, renamed, renewed, *rest = add(pinset, [("site", 9 - n) for n in range(6)])
    order, search = DateOrder(), PinSearch(name="site")
    [(hit, after)] = await order.first_hits(pinset.index, search, None, 1)
    pinset.apply(
        LogOp.unpin(removed),
        LogOp.pin(renamed.replace(name="other")),
        LogOp.pin(renewed.replace(timestamp=20 * 10**9)),
    )

    assert first.cid == hit.pin.cid
    assert [pin.cid for pin in rest] == await paged(pinset, search, 2, after, order)


@pytest.mark.parametrize("count", [1, 4])
async def test_new_search_does_not_use_the_order_of_an_earlier_one(pinset, count):
    order, search = DateOrder(), PinSearch(name="site")
    pins = add(pinset, [("site", 9), ("site", 8), ("site", 7)])
    await order.first_hits(pinset.index, search, None, 1)
    pins += add(pinset, [("site", 1)])

    (_, after), *_ = await order.first_hits(pinset.index, search, None, count)

    assert [pin.cid for pin in pins[1:]] == await paged(pinset, search, 1, after, order)


async def test_slow_search_does_not_replace_the_order_of_a_later_one(pinset):
    order, search = DateOrder(), PinSearch(name="site")
    pins, places = add(pinset, [("site", 9), ("site", 8)]), []

    async def find(*arguments):
        async for page in pinset.index.find(*arguments):
            yield page
        pins.extend(add(pinset, [("site", 1)]))
        places.extend(place for _, place in await order.first_hits(pinset.index, search, None, 1))

    await order.first_hits(SimpleNamespace(find=find), search, None, 1)

    assert [pin.cid for pin in pins[1:]] == await paged(pinset, search, 1, places[0], order)
