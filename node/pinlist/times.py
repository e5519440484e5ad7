"""Reads an expiry as programs print it and as spreadsheets save it."""

import re
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final

from node.pinlist.records import Dialect, shown
from pinstate.pin import NANOSECONDS_PER_S
from pinstate.pin_json import time_text

_NEVER: Final = frozenset({"never", "∞", "none", "null", "no", "n/a", "na", "-", "0"})
_MONTHS: Final = (
    "january february march april may june july august september october november december"
)
_MONTH_NUMBERS: Final = {
    name[:length]: number for number, name in enumerate(_MONTHS.split(), 1) for length in (3, 4, 9)
}
_TIME: Final = re.compile(
    r"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? )?"
    r"(?P<a>\d{1,4}|[a-z]{3,9})(?:st|nd|rd|th)?(?P<mark>[-/. ]) ?"
    r"(?P<b>\d\d?|[a-z]{3,9})(?:st|nd|rd|th)?[-/., ] ?(?P<c>\d{1,4})"
    r"(?:(?:t|,? )(?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d)(?:[.,](?P<part>\d+))?)?"
    r" ?(?P<half>[ap]m)? ?(?P<zone>z|utc|gmt)?(?P<offset>[+-]\d\d(?::?\d\d)?)?(?(offset)(?: [a-z]+)?))?",
    re.ASCII,
)
_UNIX_TIME: Final = re.compile(r"(\d{10})(\d{3})?", re.ASCII)
_MAX_TIME_CHARS: Final = 64
_YEAR_DIGITS: Final = 4
_LAST_MONTH: Final = 12
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_NO_ZONE: Final = "times without a zone were read as UTC; --time-zone names another zone"


def expiry_of(text: str, dialect: Dialect) -> tuple[str, tuple[str, ...]]:
    """Return the time in RFC 3339, which is Go's zero time for "never", and notes for the user.

    Raises:
        ValueError: ``text`` is not a time, or has two meanings.

    """
    spelled = " ".join(text.lower().split())
    if spelled in _NEVER or spelled.startswith("0001-01-01"):
        return time_text(None), ()
    if unix := _UNIX_TIME.fullmatch(spelled):
        return time_text(int(unix[1] + (unix[2] or "").ljust(9, "0"))), ()
    found = _TIME.fullmatch(spelled) if len(spelled) <= _MAX_TIME_CHARS else None
    try:
        if found is None:
            raise ValueError("write it as 2031-12-31 or as 2031-12-31T23:59:00Z")  # noqa: TRY301
        zone = _zone(found) or dialect.time_zone
        year, month, day = _date(found, dialect)
        moment = _on_day(datetime(year, month, 1, *_clock(found), tzinfo=zone or UTC), day)
        seconds = (moment - _EPOCH) // timedelta(seconds=1)
        nanoseconds = seconds * NANOSECONDS_PER_S + int((found["part"] or "")[:9].ljust(9, "0"))
        return time_text(nanoseconds), () if zone else (_NO_ZONE,)
    except ValueError as error:
        raise ValueError(f"the expiry {shown(text)} is not clear: {error}") from None


def _on_day(moment: datetime, day: int) -> datetime:
    try:
        return moment.replace(day=day)
    except ValueError:  # Python's own message depends on its version.
        raise ValueError("day is out of range for month") from None


def _date(found: re.Match[str], dialect: Dialect) -> tuple[int, int, int]:
    first, second, last = found.group("a", "b", "c")
    if first.isdigit() and len(first) == _YEAR_DIGITS:
        return int(first), _month(second), int(last)
    if len(last) == _YEAR_DIGITS:
        year = int(last)
    elif dialect.date_order:
        year = 2000 + int(last)
    else:
        raise ValueError("write the year with four digits, or give --date-order dmy or mdy")
    if _is_day_first(first, second, found["mark"], dialect):
        first, second = second, first
    if not second.isdigit():
        raise ValueError("it has no day")
    return year, _month(first), int(second)


def _is_day_first(first: str, second: str, mark: str, dialect: Dialect) -> bool:
    if not (first.isdigit() and second.isdigit()):
        return first.isdigit()
    if dialect.date_order:
        return dialect.date_order == "dmy"
    if mark == "." or int(first) > _LAST_MONTH or int(first) == int(second):
        return True
    if int(second) > _LAST_MONTH:
        return False
    raise ValueError("the day or the month may come first. Give --date-order dmy or mdy")


def _month(text: str) -> int:
    if not text.isdigit() and text not in _MONTH_NUMBERS:
        raise ValueError(f"{text!r} is not the English name of a month")
    return _MONTH_NUMBERS.get(text) or int(text)


def _clock(found: re.Match[str]) -> tuple[int, int, int]:
    hour, minute, second = (int(part or 0) for part in found.group("hour", "minute", "second"))
    if found["half"]:
        hour = hour % 12 + 12 * (found["half"] == "pm")
    return hour, minute, second


def _zone(found: re.Match[str]) -> tzinfo | None:
    if offset := found["offset"]:
        minutes = int(offset[1:3]) * 60 + int(offset[3:].lstrip(":") or 0)
        return timezone(timedelta(minutes=-minutes if offset[0] == "-" else minutes))
    return UTC if found["zone"] else None
