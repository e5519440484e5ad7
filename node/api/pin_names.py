"""The names of a pin, and how a pin stores them. ``pin_merging`` decides what a write does to them.

The *record* of the names is one item of metadata, so Go peers, exports and snapshots carry it unchanged.
It contains the pin's CID, because a Go peer can give a pin the metadata of another one. It does not contain
the pin's timestamp, because Go's re-pinning renews that. Invariants:

1. A write gives a pin a record only if the pin has several names. Any other pin is stored as Go stores it.
2. The pin's own name and expiry are those of the name that lives longest. So no member, not even a Go one,
   removes the pin too early, and no list shows an expired name or another name's expiry.
3. The pin's other metadata is that of all its names. The record tells whose it is, unless all have the same.
   A job that finds its pins by their metadata would otherwise find, and remove, another job's name.

A name has expired if its expiry is at most ``reached_ns``. A write passes a time on which the voters agree,
so that one wrong clock drops no name. With 0, no name has expired.
"""

import math
from collections.abc import Collection, Mapping
from types import MappingProxyType
from typing import Annotated, Final, NamedTuple, TypeAlias

import msgspec

from pinstate.pin import LAST_TIME_UNIX_S, NANOSECONDS_PER_S, Pin, PinType

NAMES_KEY: Final = "raft-node-names"

_Seconds: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=LAST_TIME_UNIX_S)]


class Name(NamedTuple):
    """One name of a pin. Its times are seconds since 1970, and 0 if it has none."""

    text: str
    date_s: int
    expire_s: int
    metadata: Mapping[str, str] = MappingProxyType({})

    @property
    def end_s(self) -> float:
        """The expiry, in a form that compares rightly with others."""
        return self.expire_s or math.inf


class _Record(msgspec.Struct, frozen=True, omit_defaults=True):
    cid: str
    names: tuple[tuple[str, _Seconds, _Seconds], ...]
    """The text, the date and the expiry of each name, in the order of their writes."""
    metadata: dict[str, dict[str, str]] | None = None
    """The metadata of each name that has any. None if each name has that of the pin."""


_DECODER: Final = msgspec.json.Decoder(_Record)


# -- reading


def parse_record(text: str) -> _Record | None:
    """Return the record in a value of metadata, or None. It may belong to another CID."""
    try:
        return _DECODER.decode(text)
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return None


def _record_of(pin: Pin | None) -> _Record | None:
    if not (pin and pin.metadata and NAMES_KEY in pin.metadata and pin.type == PinType.DATA):
        return None
    record = parse_record(pin.metadata[NAMES_KEY])
    return record if record and record.names and record.cid == pin.cid_text else None


def _recorded(pin: Pin) -> list[Name]:
    if (record := _record_of(pin)) is None:
        return []
    if record.metadata is None:
        shared = _other_metadata(pin)
        return [Name(*name, shared) for name in record.names]
    return [Name(*name, record.metadata.get(name[0], {})) for name in record.names]


def _other_metadata(pin: Pin) -> dict[str, str]:
    return {key: value for key, value in (pin.metadata or {}).items() if key != NAMES_KEY}


def has_record(pin: Pin | None) -> bool:
    """Tell whether ``pin`` has a record of its own."""
    return _record_of(pin) is not None


def shown_name(pin: Pin) -> Name:
    """Return the name in the fields of ``pin``, with the pin's date and metadata."""
    times = seconds_of(pin.timestamp), seconds_of(pin.expire_at)
    return Name(pin.name, *times, _other_metadata(pin))


def names_of(pin: Pin, reached_ns: int = 0) -> dict[str, Name]:
    """Return the names that have not expired, by their texts. A pin without a record has one name."""
    recorded, shown = _recorded(pin), shown_name(pin)
    names = {name.text: name for name in recorded}
    # A list or a Go peer can change the pin's name or expiry, and leave the record as it was.
    if shown.text not in names or shown.end_s != _longest(recorded).end_s:
        names[shown.text] = shown._replace(metadata=names.get(shown.text, shown).metadata)
    reached_s = reached_ns // NANOSECONDS_PER_S
    return {text: name for text, name in names.items() if name.end_s > reached_s}


def other_names(pin: Pin, text: str, reached_ns: int = 0) -> list[str]:
    """Return the texts of :func:`names_of`, except ``text``."""
    return [each for each in names_of(pin, reached_ns) if each != text]


def sole_name(fields: Mapping[str, object]) -> str | None:
    """Return the name of an ordinary pin or a view in JSON, unless it has several."""
    metadata, name = fields.get("metadata"), fields.get("name", "")
    text = metadata.get(NAMES_KEY) if isinstance(metadata, Mapping) else None
    record = parse_record(text) if isinstance(text, str) else None
    if record and record.cid == fields.get("cid"):
        return record.names[0][0] if len(record.names) == 1 else None
    return name if fields.get("type") == "pin" and isinstance(name, str) else None


def view_of(pin: Pin, name: Name) -> Pin:
    """Return a *view*: ``pin`` with a record of only ``name``, and with that name's own options."""
    return with_record(pin, [name]).replace(timestamp=name.date_s * NANOSECONDS_PER_S or None)


def views(pin: Pin, reached_ns: int = 0) -> list[Pin]:
    """Return the view of each name. A pin without a record is its own view, even if it has expired."""
    if not has_record(pin):
        return [pin]
    return [view_of(pin, name) for name in names_of(pin, reached_ns).values()]


def seen_as(pin: Pin, text: str) -> Pin:
    """Return the view of the name ``text``, or ``pin`` itself if no record has that name."""
    name = names_of(pin).get(text) if has_record(pin) else None
    return view_of(pin, name) if name else pin


def as_named(stored: Pin, text: str) -> Pin:
    """Return a copy of ``stored`` whose only name is ``text``, with that name's expiry and metadata.

    If ``stored`` lacks that name, the copy has no expiry. The copy then inherits the metadata of a pin
    with one name, and inherits no metadata from a pin with several names.
    """
    names = names_of(stored)
    new = Name(text, 0, 0, {} if len(names) > 1 else _other_metadata(stored))
    return with_names(stored, [names.get(text, new)])


# -- writing


def with_names(pin: Pin, names: Collection[Name]) -> Pin:
    """Return ``pin`` with exactly these names. The caller gives a single name its date (``pin_dates``)."""
    if len(names) > 1:
        return with_record(pin, names)
    [name] = names
    return _showing(pin, name, name.metadata)


def with_record(pin: Pin, names: Collection[Name]) -> Pin:
    """Do as :func:`with_names`, but record a single name, too, so that it keeps its date."""
    metadata = {key: value for name in names for key, value in name.metadata.items()}
    own = None
    if any(name.metadata != metadata for name in names):
        own = {name.text: dict(name.metadata) for name in names if name.metadata}
    record = _Record(pin.cid_text, tuple(name[:3] for name in names), own)
    return _showing(
        pin, _longest(names), metadata | {NAMES_KEY: msgspec.json.encode(record).decode()}
    )


def with_metadata(pin: Pin, more: Mapping[str, str]) -> Pin:
    """Return ``pin`` with ``more`` in the metadata of each of its names."""
    if not has_record(pin):
        return pin.replace(metadata={**(pin.metadata or {}), **more})
    names = names_of(pin).values()
    return with_record(pin, [name._replace(metadata={**name.metadata, **more}) for name in names])


def without_record(pin: Pin) -> Pin:
    """Return ``pin`` without a record, even one of another CID."""
    if not (pin.metadata and NAMES_KEY in pin.metadata and parse_record(pin.metadata[NAMES_KEY])):
        return pin
    return pin.replace(metadata={k: v for k, v in pin.metadata.items() if k != NAMES_KEY} or None)


def without_name(stored: Pin, text: str, reached_ns: int) -> Pin | None:
    """Return ``stored`` without the name ``text``, or None if no other name keeps the content."""
    names = [name for name in names_of(stored, reached_ns).values() if name.text != text]
    return with_names(stored, names) if names else None


def without_expired(stored: Pin, reached_ns: int) -> Pin:
    """Return ``stored`` without its expired names, unless it has no others. It shows a living name."""
    names = names_of(stored, reached_ns).values() if has_record(stored) else ()
    return with_record(stored, names) if names else stored


def only_recorded(stored: Pin) -> Pin:
    """Return ``stored`` without the name, the expiry and the metadata that a Go peer may have mixed in."""
    names = _recorded(
        stored.replace(metadata={NAMES_KEY: (stored.metadata or {}).get(NAMES_KEY, "")})
    )
    return with_record(stored, names) if names else stored


def seconds_of(time_ns: int | None) -> int:
    """Return a time of a pin as a record can hold it. An unreadable record would lose all names."""
    return min(max(time_ns // NANOSECONDS_PER_S, 1), LAST_TIME_UNIX_S) if time_ns else 0


def _showing(pin: Pin, name: Name, metadata: Mapping[str, str]) -> Pin:
    expire_at = name.expire_s * NANOSECONDS_PER_S or None
    if not (metadata or pin.metadata):  # An empty map and None would make equal pins differ.
        return pin.replace(name=name.text, expire_at=expire_at)
    return pin.replace(name=name.text, expire_at=expire_at, metadata=metadata or None)


def _longest(names: Collection[Name]) -> Name:
    """Of the names that live longest, return the last. The empty name tells least, so it comes first."""
    return max(reversed([*names]), key=lambda name: (name.end_s, bool(name.text)))
