"""Several names for one pin (``--keep-names``). These rules do no I/O, and :func:`merged` decides each write.

The *record* of the names is one item of metadata, so Go peers, exports and snapshots carry it unchanged.
It contains the pin's CID, because a Go peer can give a pin the metadata of another one. It does not contain
the pin's timestamp, because Go's re-pinning renews that. Invariants:

1. If neither the request nor the stored pin has a record, the request is written as it is.
2. A write changes no name but those that it gives. It drops only the names that have expired.
3. The pin shows the name of the last write, because clients of 0.7 wait until they read that name back.
4. The pin has the latest expiry of its names. So no member, not even a Go one, removes it too early.
5. While a pin has several names, no write lowers a factor, removes a key of metadata, or makes it direct.

A name has expired if its expiry is at most ``reached_ns``. A write passes a time on which the voters agree,
so that one wrong clock drops no name. With 0, no name has expired.
"""

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Annotated, Final, NamedTuple, TypeAlias

import msgspec

from node import limits
from pinstate.pin import LAST_TIME_UNIX_S, NANOSECONDS_PER_S, Pin, PinMode, PinType

NAMES_KEY: Final = "raft-node-names"
MAX_NAMES: Final = 16

_Seconds: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=LAST_TIME_UNIX_S)]


class NameRefused(Exception):
    """The pin cannot take a name; the message tells why."""


class Name(NamedTuple):
    """One name of a pin. Its times are seconds since 1970, and 0 if it has none."""

    text: str
    date_s: _Seconds
    expire_s: _Seconds


class _Record(msgspec.Struct, frozen=True):
    cid: str
    names: Annotated[tuple[Name, ...], msgspec.Meta(max_length=MAX_NAMES)]
    """In the order of their writes."""


_DECODER: Final = msgspec.json.Decoder(_Record)


# -- reading


def parse_record(text: str) -> _Record | None:
    """Return the record in a value of metadata, or None. It may belong to another CID."""
    try:
        return _DECODER.decode(text)
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return None


def _recorded(pin: Pin | None) -> tuple[Name, ...] | None:
    if not (pin and pin.metadata and NAMES_KEY in pin.metadata and pin.type == PinType.DATA):
        return None
    record = parse_record(pin.metadata[NAMES_KEY])
    return record.names if record and record.cid == pin.cid_text else None


def keeps_names(pin: Pin | None) -> bool:
    """Tell whether ``pin`` has a record of its own."""
    return _recorded(pin) is not None


def names_of(pin: Pin, reached_ns: int = 0) -> dict[str, Name]:
    """Return the names that have not expired, by their texts. A pin without a record has one name."""
    recorded = _recorded(pin) or ()
    names = {name.text: name for name in recorded}
    shown = Name(pin.name, _seconds(pin.timestamp), _seconds(pin.expire_at))
    # A list, a Go peer or release 0.7 can change the pin's name or expiry, and leave the record as it was.
    if shown.text not in names or shown.expire_s != _latest_expiry_s(recorded):
        names[shown.text] = shown
    reached_s = reached_ns // NANOSECONDS_PER_S
    return {text: name for text, name in names.items() if not 0 < name.expire_s <= reached_s}


def sole_name(cid: str, metadata: object) -> str | None:
    """Return the name in the ``metadata`` of a view of ``cid``. Any other value gives None."""
    text = metadata.get(NAMES_KEY) if isinstance(metadata, Mapping) else None
    record = parse_record(text) if isinstance(text, str) else None
    return record.names[0].text if record and record.cid == cid and len(record.names) == 1 else None


def other_names(pin: Pin, text: str, reached_ns: int = 0) -> list[str]:
    """Return the texts of :func:`names_of`, except ``text``."""
    return [each for each in names_of(pin, reached_ns) if each != text]


def views(pin: Pin, reached_ns: int = 0) -> list[Pin]:
    """Return a *view* for each name: the pin with only that name, and with its date and its expiry.

    A pin without a record is its own view, even if it has expired.
    """
    if not keeps_names(pin):
        return [pin]
    return [
        _with_names(pin, [name]).replace(timestamp=name.date_s * NANOSECONDS_PER_S or None)
        for name in names_of(pin, reached_ns).values()
    ]


# -- requests


def keeping_names(request: Pin) -> Pin:
    """Return ``request`` with a record, which is what ``--keep-names`` asks for."""
    return request if keeps_names(request) else _with_record(request, ())


def without_record(pin: Pin) -> Pin:
    """Return ``pin`` without a record, even one of another CID."""
    if not (pin.metadata and NAMES_KEY in pin.metadata and parse_record(pin.metadata[NAMES_KEY])):
        return pin
    return pin.replace(metadata={k: v for k, v in pin.metadata.items() if k != NAMES_KEY} or None)


def as_named(stored: Pin, text: str, reached_ns: int = 0) -> Pin:
    """Return the options that the name ``text`` has in ``stored``. A new name has no expiry."""
    name = names_of(stored, reached_ns).get(text, Name(text, 0, 0))
    return without_record(_with_names(stored, [name]))


# -- writing


def merged(
    request: Pin, stored: Pin | None, now_ns: int, reached_ns: int, listed: Pin | None = None
) -> Pin:
    """Return the pin to write for ``request``. The caller then gives it its holders and its timestamp.

    The request's name gets the date ``now_ns``. But a record with names, or a pin that is ``listed`` as in
    ``pin_dates``, keeps or restores dates. Raises ``NameRefused``.
    """
    if not (keeps_names(request) or keeps_names(stored)):
        return request
    if request.type != PinType.DATA or (stored and stored.type != PinType.DATA):
        raise NameRefused("the CID belongs to a sharded file, which can have only one name")
    names = names_of(stored, reached_ns) if stored else {}
    now_s = _seconds(now_ns)
    own = Name(request.name, now_s, _seconds(request.expire_at))
    if listed is None and not _recorded(request):
        written = [own]
    else:
        given = names_of(request.replace(timestamp=listed and listed.timestamp), reached_ns)
        written = [new for name in given.values() if (new := _from_list(name, names, now_s))]
    for name in written:
        names.pop(name.text, None)
        names[name.text] = name
    if len(names) > MAX_NAMES:
        raise NameRefused(
            f"a pin can have at most {MAX_NAMES} names; remove one with "
            "`raft-node pin rm --name NAME CID`"
        )
    if stored is None or len(names) <= 1:
        return _with_names(request, names.values() or [own])
    shared = _with_names(_with_options_of_both(request, stored), names.values())
    # The pin must still fit into a line of a list, or its export could not be imported.
    if _json_bytes(shared) > max(limits.MAX_PIN_JSON_BYTES, _json_bytes(stored)):
        raise NameRefused(
            "with the names and the metadata that it has, the pin would exceed "
            f"{limits.MAX_PIN_JSON_BYTES} bytes in JSON; give less metadata"
        )
    return shared


def _from_list(name: Name, stored: dict[str, Name], now_s: int) -> Name | None:
    """Return ``name`` as a list writes it, or None if the ``stored`` name stays as it is."""
    if (old := stored.get(name.text)) is None:
        return name._replace(date_s=min(name.date_s or now_s, now_s))
    # An old export must not bring back an expiry that a later write has extended.
    if name.expire_s == old.expire_s or 0 < name.date_s < old.date_s:
        return None
    return name._replace(date_s=now_s)


def _with_options_of_both(request: Pin, stored: Pin) -> Pin:
    least = max(request.replication_factor_min, stored.replication_factor_min)
    most = max(request.replication_factor_max, stored.replication_factor_max)
    if request.is_everywhere or stored.is_everywhere:
        least, most, request = -1, -1, request.replace(allocations=())
    deeper = request if request.mode == PinMode.RECURSIVE else stored
    return request.replace(
        replication_factor_min=least,
        replication_factor_max=most,
        mode=deeper.mode,
        max_depth=deeper.max_depth,
        metadata={**(stored.metadata or {}), **(request.metadata or {})},
    )


def without_name(stored: Pin, text: str, reached_ns: int) -> Pin | None:
    """Return ``stored`` without the name ``text``, or None if no other name keeps the content."""
    names = [name for name in names_of(stored, reached_ns).values() if name.text != text]
    return _with_names(stored, names) if names else None


def without_expired(stored: Pin, reached_ns: int) -> Pin:
    """Return ``stored`` without its expired names, unless it has no others."""
    names = names_of(stored, reached_ns).values()
    return _with_names(stored, names) if names and keeps_names(stored) else stored


def only_recorded(stored: Pin) -> Pin:
    """Return ``stored`` without the name, the expiry and the metadata that a Go peer may have mixed in."""
    names = _recorded(stored)
    return _with_names(stored.replace(metadata=None), names) if names else stored


def _with_names(pin: Pin, names: Collection[Name]) -> Pin:
    *_, last = names
    expire_at = _latest_expiry_s(names) * NANOSECONDS_PER_S or None
    return _with_record(pin, names).replace(name=last.text, expire_at=expire_at)


def _with_record(pin: Pin, names: Iterable[Name]) -> Pin:
    text = msgspec.json.encode(_Record(pin.cid_text, tuple(names))).decode()
    return pin.replace(metadata={**(pin.metadata or {}), NAMES_KEY: text})


def _latest_expiry_s(names: Collection[Name]) -> int:
    times = [name.expire_s for name in names]
    return max(times, default=0) if all(times) else 0


def _seconds(time_ns: int | None) -> int:
    """Return a time of a pin as a record can hold it. An unreadable record would lose all names."""
    return min(max(time_ns // NANOSECONDS_PER_S, 1), LAST_TIME_UNIX_S) if time_ns else 0


def _json_bytes(pin: Pin) -> int:
    return len(json.dumps(pin.to_json()))
