"""The status of pins in the JSON of IPFS Cluster (``api.GlobalPinInfo``).

A list takes its usual pins straight from their protobuf form, and their statuses from templates. These
lines have the same bytes as those of :func:`pin_info_to_json`.
"""

from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from datetime import UTC, datetime
from typing import Final, NamedTuple

import msgspec
from msgspec import Raw

from keys.peer_id import PeerID
from node.content.status.api_results import PIN_TIME, Templates, status_text
from node.content.status.survey_result import GlobalPinInfo, PinSurvey, Survey
from node.http.json_objects import JSONObject, json_line, marked_if_broken
from node.tracker.interface import PinInfo
from node.work.batches import batched
from pinstate import pin_pb2
from pinstate.cid import cid_text, cid_texts
from pinstate.pin import LAST_TIME_UNIX_S, Pin
from pinstate.pin_json import pin_to_json, time_text
from pinstate.pin_protobuf import decode_pin

_CHUNK_STATUSES: Final = 1024
"""Statuses of members that are encoded and sent together. Each has up to about 1 KiB."""
_TIME_KEY: Final = b'"timestamp":'
"""No text of a user contains this in JSON, because its quotation marks are escaped."""
_ENCODER: Final = msgspec.json.Encoder()


class _Line(msgspec.Struct, gc=False):
    cid: str
    name: str
    allocations: Raw
    origins: tuple[()]
    created: Raw
    metadata: dict[str, str] | None
    peer_map: Raw


class _Template(NamedTuple):
    allocations: Raw
    peer_map: Sequence[bytes]
    """The pieces between the pin's timestamps."""


def pin_info_to_json(info: GlobalPinInfo) -> JSONObject:
    """Return ``api.GlobalPinInfo`` of IPFS Cluster."""
    pin = pin_to_json(info.pin)
    return {
        "cid": cid_text(info.cid),
        "name": pin["name"],
        "allocations": pin["allocations"],
        "origins": pin["origins"],
        "created": pin["timestamp"],
        "metadata": pin["metadata"],
        "peer_map": _peer_map(info.peers),
        **({"size": info.size.size_bytes, "kind": info.size.kind} if info.size else {}),
    }


def _peer_map(peers: Mapping[PeerID, PinInfo]) -> JSONObject:
    return {str(peer): _peer_to_json(status) for peer, status in peers.items()}


def _peer_to_json(info: PinInfo) -> JSONObject:
    ipfs = {"ipfs_peer_id": info.ipfs_id, "ipfs_peer_addresses": info.ipfs_addresses}
    return {
        "peername": info.peername,
        **{name: value for name, value in ipfs.items() if value},
        "status": status_text(info.status),
        "timestamp": time_text(info.since),
        "error": info.error,
        "attempt_count": info.attempts,
        "priority_pin": info.is_priority,
    }


def status_lines(found: PinSurvey) -> AsyncGenerator[bytes]:
    """Yield the lines of all results, in pieces that are not empty."""
    return marked_if_broken(_lines(found))


async def _lines(found: PinSurvey) -> AsyncGenerator[bytes]:
    templates = None
    async with aclosing(found) as pages:
        async for survey, page in pages:
            templates = templates or Templates(survey, _template)
            size = max(1, _CHUNK_STATUSES // max(1, len(survey.members)))
            for infos in batched(page.reported, size):
                yield b"".join(json_line(pin_info_to_json(info)) for info in infos)
            for pins in batched(page.plain, size):
                if lines := _plain_lines(pins, survey, templates):
                    yield lines


def _template(pin: Pin, peers: Mapping[PeerID, PinInfo]) -> _Template:
    peer_map = json_line(_peer_map(peers)).removesuffix(b"\n")
    *heads, tail = peer_map.split(_TIME_KEY + _ENCODER.encode(time_text(PIN_TIME)))
    allocations = Raw(_ENCODER.encode(pin_to_json(pin)["allocations"]))
    return _Template(allocations, [*(head + _TIME_KEY for head in heads), tail])


def _plain_lines(
    pins: Sequence[tuple[bytes, bytes]], survey: Survey, templates: Templates[_Template]
) -> bytes:
    parse, moment, encode = pin_pb2.Pin.FromString, datetime.fromtimestamp, _ENCODER.encode
    lines: list[object] = []
    for text, (cid, value) in zip(cid_texts([cid for cid, _ in pins]), pins, strict=True):
        message = parse(value)
        options, added_s = message.options, message.timestamp
        template = templates.of(message, options.replication_factor_min)
        if template is None:
            continue
        if options.origins or not 0 < added_s <= LAST_TIME_UNIX_S:
            pin = decode_pin(value, cid)
            line = json_line(pin_info_to_json(GlobalPinInfo(cid, pin, survey.peers_of(pin))))
            lines.append(Raw(line.removesuffix(b"\n")))
            continue
        added, pairs = encode(moment(added_s, UTC)), options.sorted_metadata
        lines.append(
            _Line(
                text,
                options.name,
                template.allocations,
                (),
                Raw(added),
                # The state holds the keys in order, and never in the map of old versions.
                {pair.key: pair.value for pair in pairs[:]} if pairs else None,
                Raw(added.join(template.peer_map)),
            )
        )
    return _ENCODER.encode_lines(lines)
