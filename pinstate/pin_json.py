"""Pins in JSON: the form in IPFS Cluster's REST API and in ``state export``.

Times are in RFC 3339 with up to nine decimals. Go's zero time is ``0001-01-01T00:00:00Z``.

Source: the ``json`` tags of ``api.Pin`` in IPFS Cluster's ``api/types.go``.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, timedelta, timezone
from itertools import islice
from typing import Final

from pinstate.cid import parse_cid
from pinstate.errors import MalformedPin
from pinstate.limits import MAX_DIAGNOSTIC_CHARS, MAX_LIST_ITEMS
from pinstate.origins import parse_origin
from pinstate.peer_ids import parse_peer
from pinstate.peer_ids import peer_text as peer_text  # noqa: PLC0414 - a released name
from pinstate.pin import (
    NANOSECONDS_PER_S,
    ZERO_TIME_UNIX_S,
    Pin,
)
from pinstate.pin_fields import MODE_NAMES, ZERO_TIME, json_of_pin
from pinstate.pin_fields import TYPE_NAMES as TYPE_NAMES  # noqa: PLC0414 - a released name
from pinstate.pin_fields import time_text as time_text  # noqa: PLC0414 - a released name

_TYPES: Final[dict[object, int]] = {name: number for number, name in TYPE_NAMES.items()}
_MODES: Final[dict[object, int]] = {name: mode for mode, name in MODE_NAMES.items()}
_TIME: Final = re.compile(
    r"(\d{4}-\d\d-\d\d)[Tt]((?!24)\d\d:\d\d:\d\d)(?:[.,](\d{1,9})\d*)?"
    r"(?:[Zz]|([+-])(\d\d):(\d\d))\Z",
    re.ASCII,
)
"""Go refuses the hour 24, which ``fromisoformat`` accepts since Python 3.14."""


def pin_to_json(pin: Pin) -> dict[str, object]:
    """Return the pin as an object for :func:`json.dumps`, with its fields in Go's order.

    Raises:
        ValueError: an origin is not a multiaddr.

    """
    return json_of_pin(pin)


def pin_from_json(fields: object) -> Pin:
    """Return the pin in an object from :func:`json.loads`.

    A missing or null field has Go's zero value. Unknown fields are ignored.

    Raises:
        MalformedPin: a field is malformed. The message shows its name and value.

    """
    if not isinstance(fields, Mapping):
        raise MalformedPin("expected a JSON object for a pin")
    found: dict[str, object] = {}
    for name, read in _READERS.items():
        value = fields.get(name)
        if value is None:
            continue
        try:
            found[name] = read(value)
        except ValueError as error:
            shown = repr(value)[:MAX_DIAGNOSTIC_CHARS]
            raise MalformedPin(f"pin has a malformed {name} {shown}: {error}") from None
    # Each reader returns the type of its field, which the table cannot express.
    return Pin(**found)  # type: ignore[arg-type]


def parse_time(value: object) -> int | None:
    """Return a time in RFC 3339 as nanoseconds since 1970 UTC, or None for Go's zero time.

    Raises:
        ValueError: ``value`` is not such a text.

    """
    if value == ZERO_TIME:
        return None
    match = _TIME.match(_read_text(value))
    if match is None:
        raise ValueError("expected a time like 2026-01-02T03:04:05Z (RFC 3339)")
    date, clock, fraction, sign, hours, minutes = match.groups()
    # Go accepts an offset with 60 minutes, which fromisoformat refuses since Python 3.15.
    offset = timedelta(hours=int(hours or 0), minutes=int(minutes or 0))
    zone = timezone(-offset if sign == "-" else offset)
    moment = datetime.fromisoformat(f"{date}T{clock}").replace(tzinfo=zone)
    seconds = int(moment.timestamp())
    nanos = int((fraction or "").ljust(9, "0"))
    if seconds == ZERO_TIME_UNIX_S and nanos == 0:
        return None
    return seconds * NANOSECONDS_PER_S + nanos


def _read_text(value: object) -> str:
    if not isinstance(value, str):
        raise ValueError("expected text")  # noqa: TRY004 - a bad value, not a bad call
    return value


def _read_int(low: int, high: int) -> Callable[[object], int]:
    def read(value: object) -> int:
        if isinstance(value, bool) or not isinstance(value, int) or not low <= value < high:
            raise ValueError(f"expected a whole number from {low} to {high - 1}")
        return value

    return read


def _read_cid(value: object) -> bytes:
    return parse_cid(_read_text(value))


def _read_name_in(names: Mapping[object, int]) -> Callable[[object], int]:
    def read(value: object) -> int:
        number = names.get(_read_text(value))
        if number is None:
            raise ValueError(f"expected one of {', '.join(map(str, names))}")
        return number

    return read


def _read_list(read: Callable[[object], bytes]) -> Callable[[object], tuple[bytes, ...]]:
    def read_all(value: object) -> tuple[bytes, ...]:
        if type(value) is not list and (isinstance(value, str) or not isinstance(value, Iterable)):
            raise ValueError("expected a list")
        items = list(islice(value, MAX_LIST_ITEMS + 1))
        if len(items) > MAX_LIST_ITEMS:
            raise ValueError(f"the list has more than {MAX_LIST_ITEMS} items")
        return tuple(map(read, items))

    return read_all


def _read_peer(value: object) -> bytes:
    return parse_peer(_read_text(value))


def _read_multiaddr(value: object) -> bytes:
    return parse_origin(_read_text(value))


def _read_metadata(value: object) -> dict[str, str]:
    if not isinstance(value, Mapping):
        raise ValueError("expected an object with text values")  # noqa: TRY004 - as in _read_text
    return {_read_text(key): _read_text(item) for key, item in value.items()}


_INT: Final = _read_int(-(1 << 63), 1 << 63)
_READERS: Final[dict[str, Callable[[object], object]]] = {
    "replication_factor_min": _INT,
    "replication_factor_max": _INT,
    "name": _read_text,
    "mode": _read_name_in(_MODES),
    "shard_size": _read_int(0, 1 << 64),
    "user_allocations": _read_list(_read_peer),
    "expire_at": parse_time,
    "metadata": _read_metadata,
    "pin_update": _read_cid,
    "origins": _read_list(_read_multiaddr),
    "cid": _read_cid,
    "type": _read_name_in(_TYPES),
    "allocations": _read_list(_read_peer),
    "max_depth": _INT,
    "reference": _read_cid,
    "timestamp": parse_time,
}
