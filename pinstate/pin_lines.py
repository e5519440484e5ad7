"""Turns a page of stored pins into lines of JSON, for listings.

Each line has the bytes that ``pin_to_json`` and a JSON encoder give for the pin. Only a pin with a rare
field takes that way, which is several times slower.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from datetime import UTC, datetime
from typing import Final

import msgspec

from pinstate import pin_pb2
from pinstate.cid import cid_texts
from pinstate.pin import LAST_TIME_UNIX_S, PinType
from pinstate.pin_json import TYPE_NAMES, peer_text, pin_to_json, time_text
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
    allocations: list[str]
    max_depth: int
    reference: None
    timestamp: datetime | str


def json_lines(page: Sequence[tuple[bytes, bytes]], types: Container[int]) -> bytes:
    """Return a line for each pin of one of ``types`` in a page of ``PinState.pages``.

    Raises:
        ValueError: as in ``pin_to_json``.

    """
    type_names = {kind.bit_length() - 1: TYPE_NAMES[kind] for kind in PinType if kind in types}
    parse, moment = pin_pb2.Pin.FromString, datetime.fromtimestamp
    found = [(row, pin) for row in page if (pin := parse(row[1])).type in type_names]
    texts = cid_texts([row[0] for row, _ in found])
    lines: list[object] = []
    for ((cid, value), pin), text in zip(found, texts, strict=True):
        options, added_s, depth = pin.options, pin.timestamp, pin.max_depth
        expiry_s, pairs = options.expire_at, options.sorted_metadata
        if (
            pin.reference
            or options.pin_update
            or options.origins
            or added_s > LAST_TIME_UNIX_S
            or expiry_s > LAST_TIME_UNIX_S
        ):
            lines.append(pin_to_json(decode_pin(value, cid)))
            continue
        lines.append(
            _Line(
                options.replication_factor_min,
                options.replication_factor_max,
                options.name,
                "recursive" if depth else "direct",
                options.shard_size,
                None,
                moment(expiry_s, UTC) if expiry_s else _NO_TIME,
                # The state holds the keys in order, and never in the map of old versions.
                {pair.key: pair.value for pair in pairs[:]} if pairs else None,
                None,
                (),
                text,
                type_names[pin.type],
                [*map(peer_text, pin.allocations[:])],
                depth,
                None,
                moment(added_s, UTC) if added_s else _NO_TIME,
            )
        )
    return _ENCODER.encode_lines(lines)
