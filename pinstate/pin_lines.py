"""Turns a page of stored pins into lines of JSON, for listings.

Each line has the bytes that ``pin_to_json`` and a JSON encoder give for the pin. Only a pin with a rare
field takes that way, which is several times slower.

The page is read into one list for each field, which is much faster than pin by pin.
Protobuf merges messages that follow each other, so one call parses the whole page. A pin omits the fields
that have their default. To show where each pin begins, a *mark* with the default of every field precedes it.

The pins must be in canonical form: no field has its default, and only a list occurs twice.
"""

from collections.abc import Collection, Container, Sequence
from datetime import UTC, datetime
from itertools import compress, pairwise
from typing import Final

import msgspec

from pinstate.cid import cid_texts
from pinstate.pin import LAST_TIME_UNIX_S, PinType
from pinstate.pin_json import TYPE_NAMES, peer_text, pin_to_json, time_text
from pinstate.pin_pb2 import MetadataColumns, OptionColumns, PinColumns
from pinstate.pin_protobuf import decode_pin

_NO_TIME: Final = time_text(None)
_ENCODER: Final = msgspec.json.Encoder()

_PIN_MARK: Final = PinColumns(
    type=[0],
    allocations=[b""],
    max_depth=[0],
    reference=[b""],
    timestamp=[0],
    options=OptionColumns(
        replication_factor_min=[0],
        replication_factor_max=[0],
        name=[""],
        shard_size=[0],
        pin_update=[b""],
        expire_at=[0],
        origins=[b""],
        sorted_metadata=[b""],
    ),
).SerializeToString()
_METADATA_MARK: Final = MetadataColumns(key=[""], value=[""]).SerializeToString()


class _Line(msgspec.Struct, gc=False):
    replication_factor_min: int
    replication_factor_max: int
    name: str
    mode: str
    shard_size: int
    user_allocations: None
    expire_at: datetime | str
    metadata: dict[str, str] | None
    pin_update: None
    origins: tuple[()]
    cid: str
    type: str
    allocations: Sequence[str]
    max_depth: int
    reference: None
    timestamp: datetime | str


def json_lines(page: Sequence[tuple[bytes, bytes]], types: Container[int]) -> bytes:
    """Return a line for each pin of one of ``types`` in a page of ``PinState.pages``.

    Raises:
        ValueError: as in ``pin_to_json``.

    """
    type_names = {kind.bit_length() - 1: TYPE_NAMES[kind] for kind in PinType if kind in types}
    pins = _read_columns([value for _, value in page])
    kinds = _singles(pins.type, len(page))
    if not type_names.keys() >= set(kinds):
        wanted = [row for row, kind in zip(page, kinds, strict=True) if kind in type_names]
        return json_lines(wanted, types)
    try:
        lines = _usual_lines(page, pins, [type_names[kind] for kind in kinds])
        rare = _rare_places(pins, len(page))
    except _EmptyItem:
        lines, rare = [*page], range(len(page))
    for place in rare:
        cid, value = page[place]
        lines[place] = pin_to_json(decode_pin(value, cid))
    return _ENCODER.encode_lines(lines)


def _usual_lines(
    page: Sequence[tuple[bytes, bytes]], pins: PinColumns, type_names: Sequence[str]
) -> list[object]:
    """Return a line for each pin, without the pin's rare fields. Raises ``_EmptyItem``."""
    count, options = len(page), pins.options
    depths, nothing = _singles(pins.max_depth, count), [None] * count
    columns: list[Sequence[object]] = [
        _singles(options.replication_factor_min, count),
        _singles(options.replication_factor_max, count),
        _singles(options.name, count),
        ["recursive" if depth else "direct" for depth in depths],
        _singles(options.shard_size, count),
        nothing,
        _times(_singles(options.expire_at, count)),
        _metadata(options.sorted_metadata, count),  # The state holds the keys in order.
        nothing,
        [()] * count,
        cid_texts([cid for cid, _ in page]),
        type_names,
        _allocations(pins.allocations, count),
        depths,
        nothing,
        _times(_singles(pins.timestamp, count)),
    ]
    return list(map(_Line, *columns, strict=False))


def _times(seconds: Sequence[int]) -> list[datetime | str]:
    moment = datetime.fromtimestamp
    return [moment(each, UTC) if 0 < each <= LAST_TIME_UNIX_S else _NO_TIME for each in seconds]


def _allocations(column: Sequence[bytes], count: int) -> Sequence[Sequence[str]]:
    if len(column) == count:
        return [()] * count
    peers = column[:]
    texts = list(map(peer_text, peers))
    return [texts[span] for span in _spans(peers, count)]


def _rare_places(pins: PinColumns, count: int) -> Collection[int]:
    """Return the indexes of the pins with a rare field or an out-of-range time. Raises ``_EmptyItem``."""
    options, places = pins.options, set[int]()
    for cids in (pins.reference, options.pin_update):
        if len(cids) > count:
            places.update(compress(range(count), _singles(cids, count)))
    if len(options.origins) > count:
        origins = enumerate(_spans(options.origins[:], count))
        places.update(place for place, span in origins if span.start < span.stop)
    for column in (pins.timestamp, options.expire_at):
        if max(seconds := _singles(column, count), default=0) > LAST_TIME_UNIX_S:
            places.update(place for place, each in enumerate(seconds) if each > LAST_TIME_UNIX_S)
    return places


class _EmptyItem(Exception):
    """A list of a pin has an empty item, which looks like a mark. Read the page pin by pin."""


def _read_columns(values: Sequence[bytes]) -> PinColumns:
    """Parse the pins. Pass each field of the result to ``_singles``, ``_spans`` or ``_metadata``."""
    return PinColumns.FromString(_PIN_MARK.join([b"", *values]))


def _singles[T](column: Sequence[T], count: int) -> Sequence[T]:
    """Return the value of each of ``count`` pins, for a field that is no list."""
    if len(column) == 2 * count:
        return column[1::2]
    if len(column) == count:
        return [*column[:1]] * count
    # The item after a mark is the value, or the next mark, which equals the default.
    return [item for before, item in pairwise([*column[:], column[0]]) if not before]


def _spans(items: Sequence[bytes], count: int) -> list[slice]:
    """Split ``items`` into one slice for each of ``count`` pins. An empty item precedes each slice.

    Raises ``_EmptyItem`` if the number of empty items is not ``count``.
    """
    marks = [place for place, item in enumerate(items) if not item]
    if len(marks) != count:
        raise _EmptyItem
    return [slice(mark + 1, end) for mark, end in pairwise([*marks, len(items)])]


def _metadata(column: Sequence[bytes], count: int) -> Sequence[dict[str, str] | None]:
    """Return the metadata of each of ``count`` pins, or None. Raises ``_EmptyItem``."""
    if len(column) == count:
        return [None] * count
    items = column[:]
    parsed = MetadataColumns.FromString(_METADATA_MARK.join([b"", *items]))
    found: list[dict[str, str] | None] = []
    latest: dict[str, str] | None = None
    keys, values = _singles(parsed.key, len(items)), _singles(parsed.value, len(items))
    for item, key, value in zip(items, keys, values, strict=True):
        if not item:
            found.append(latest := None)
        elif latest is None:
            found[-1] = latest = {key: value}
        else:
            latest[key] = value
    if len(found) != count:
        raise _EmptyItem
    return found
