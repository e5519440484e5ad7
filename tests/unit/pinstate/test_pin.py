"""``Pin.of`` and ``Pin.replace`` do what their arguments suggest."""

import time
from datetime import UTC, datetime, timedelta, timezone

import pytest

from pinstate import Pin, PinMode, PinState, raw_sha256_cid

CID = raw_sha256_cid(b"content")
RECURSIVE, DIRECT = PinMode.RECURSIVE, PinMode.DIRECT


@pytest.mark.parametrize(
    ("before", "changes", "after"),
    [
        ((RECURSIVE, -1), {"mode": DIRECT}, (DIRECT, 0)),
        ((DIRECT, 0), {"mode": RECURSIVE}, (RECURSIVE, -1)),
        ((RECURSIVE, 0), {"mode": RECURSIVE}, (RECURSIVE, -1)),
        ((RECURSIVE, 1), {"mode": RECURSIVE}, (RECURSIVE, 1)),
        ((RECURSIVE, 2), {"mode": RECURSIVE}, (RECURSIVE, 2)),
        ((RECURSIVE, -1), {"max_depth": 0}, (DIRECT, 0)),
        ((DIRECT, 0), {"max_depth": -1}, (RECURSIVE, -1)),
        ((DIRECT, 0), {"max_depth": 1}, (RECURSIVE, 1)),
        ((DIRECT, 0), {"max_depth": 2}, (RECURSIVE, 2)),
    ],
)
def test_mode_and_depth_change_together_and_survive_storing(before, changes, after) -> None:
    pin = Pin(cid=CID, mode=before[0], max_depth=before[1]).replace(**changes)
    stored = PinState([pin]).get(CID)

    assert after == (pin.mode, pin.max_depth) == (stored.mode, stored.max_depth)


@pytest.mark.parametrize(
    "changes", [{"mode": DIRECT, "max_depth": -1}, {"mode": 7}, {"name": "other"}]
)
def test_replace_derives_nothing_from_both_fields_or_from_others(changes) -> None:
    assert Pin(cid=CID, **changes) == Pin(cid=CID).replace(**changes)


@pytest.mark.parametrize("make", [lambda **given: Pin.of(CID, **given), Pin.of(CID).replace])
def test_expiry_is_a_duration_a_date_or_nanoseconds(make) -> None:
    in_paris = datetime(2100, 1, 1, 1, 0, 1, tzinfo=timezone(timedelta(hours=1)))
    began_ns, day_ns = time.time_ns() - 10**9, 86400 * 10**9

    # The pin's timestamp is no base for the duration: an old one would make the pin expire at once.
    in_a_day = make(expire_at=timedelta(days=1), timestamp=1).expire_at

    assert began_ns + day_ns <= in_a_day <= time.time_ns() + day_ns + 1000
    assert 4_102_444_801 * 10**9 == make(expire_at=in_paris).expire_at
    assert [10**18, None] == [make(expire_at=given).expire_at for given in (10**18, None)]
    with pytest.raises(ValueError, match="time zone"):
        make(expire_at=datetime.now(UTC).replace(tzinfo=None))


@pytest.mark.parametrize(
    "expiry", [1, 86400, 1_800_000_000, 1_800_000_000.5, 4 * 10**12, 4 * 10**15, 86400 * 10**9]
)
def test_expiry_that_is_plainly_not_in_nanoseconds_since_1970_is_refused(expiry) -> None:
    with pytest.raises(ValueError, match=r"nanoseconds.*timedelta"):
        Pin.of(CID, expire_at=expiry)


@pytest.mark.parametrize("field", ["replication_factor_min", "replication_factor_max"])
def test_factor_that_the_pinset_would_truncate_is_refused(field) -> None:
    with pytest.raises(ValueError, match="at most 2147483647"):
        Pin.of(CID, **{field: 2**31})


def test_error_among_the_pins_of_a_new_state_is_not_swallowed(monkeypatch) -> None:
    """HashTrieMap asks whether a generator is a mapping, and ignores a Ctrl-C during that question."""

    def interrupt(_kind: type, value: object) -> bool:
        asked.append(value)
        return False

    asked: list[object] = []
    with monkeypatch.context() as patched:
        patched.setattr("abc.ABCMeta.__instancecheck__", interrupt)
        PinState().apply([]).merge(b"")

    assert [] == asked


def test_mode_as_text_is_refused_with_the_name_of_its_type() -> None:
    with pytest.raises(ValueError, match="PinMode"):
        Pin.of(CID, mode="direct")
