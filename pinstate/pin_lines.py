"""Turns a page of stored pins into lines of JSON, for listings.

Each line has the bytes that ``pin_to_json`` and a JSON encoder give for the pin. Only a pin with a rare
field takes that way, which is several times slower.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Sequence
from datetime import UTC, datetime
from itertools import compress
from typing import Final

import msgspec

from pinstate.cid import cid_texts
from pinstate.pin import LAST_TIME_UNIX_S, PinType
from pinstate.pin_columns import EmptyItem, metadata, read_columns, singles, spans
from pinstate.pin_json import TYPE_NAMES, peer_text, pin_to_json, time_text
from pinstate.pin_pb2 import PinColumns
from pinstate.pin_protobuf import decode_pin

_NO_TIME: Final = time_text(None)
_ENCODER: Final = msgspec.json.Encoder()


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
    pins = read_columns([value for _, value in page])
    kinds = singles(pins.type, len(page))
    if not type_names.keys() >= set(kinds):
        wanted = [row for row, kind in zip(page, kinds, strict=True) if kind in type_names]
        return json_lines(wanted, types)
    try:
        lines = _usual_lines(page, pins, [type_names[kind] for kind in kinds])
        rare = _rare_places(pins, len(page))
    except EmptyItem:
        lines, rare = [*page], range(len(page))
    for place in rare:
        cid, value = page[place]
        lines[place] = pin_to_json(decode_pin(value, cid))
    return _ENCODER.encode_lines(lines)


def _usual_lines(
    page: Sequence[tuple[bytes, bytes]], pins: PinColumns, type_names: Sequence[str]
) -> list[object]:
    """Return a line for each pin, without the pin's rare fields. Raises ``EmptyItem``."""
    count, options = len(page), pins.options
    depths, nothing = singles(pins.max_depth, count), [None] * count
    columns: list[Sequence[object]] = [
        singles(options.replication_factor_min, count),
        singles(options.replication_factor_max, count),
        singles(options.name, count),
        ["recursive" if depth else "direct" for depth in depths],
        singles(options.shard_size, count),
        nothing,
        _times(singles(options.expire_at, count)),
        metadata(options.sorted_metadata, count),  # The state holds the keys in order.
        nothing,
        [()] * count,
        cid_texts([cid for cid, _ in page]),
        type_names,
        _allocations(pins.allocations, count),
        depths,
        nothing,
        _times(singles(pins.timestamp, count)),
    ]
    return list(map(_Line, *columns))


def _times(seconds: Sequence[int]) -> list[datetime | str]:
    moment = datetime.fromtimestamp
    return [moment(each, UTC) if 0 < each <= LAST_TIME_UNIX_S else _NO_TIME for each in seconds]


def _allocations(column: Sequence[bytes], count: int) -> Sequence[Sequence[str]]:
    if len(column) == count:
        return [()] * count
    peers = column[:]
    texts = list(map(peer_text, peers))
    return [texts[span] for span in spans(peers, count)]


def _rare_places(pins: PinColumns, count: int) -> Collection[int]:
    """Return the indexes of the pins with a rare field or an out-of-range time. Raises ``EmptyItem``."""
    options, places = pins.options, set[int]()
    for cids in (pins.reference, options.pin_update):
        if len(cids) > count:
            places.update(compress(range(count), singles(cids, count)))
    if len(options.origins) > count:
        origins = enumerate(spans(options.origins[:], count))
        places.update(place for place, span in origins if span.start < span.stop)
    for column in (pins.timestamp, options.expire_at):
        if max(seconds := singles(column, count), default=0) > LAST_TIME_UNIX_S:
            places.update(place for place, each in enumerate(seconds) if each > LAST_TIME_UNIX_S)
    return places
