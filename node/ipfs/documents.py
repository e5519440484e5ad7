"""Follows a path through the maps and lists of a DAG-CBOR or DAG-JSON block."""

import json
import re
from collections.abc import Generator, Iterator, Sequence
from typing import Final, NamedTuple

from node.ipfs.blocks import codec_and_multihash
from node.ipfs.links import BYTES, CID_TAG, DAG_CBOR, DAG_JSON, LIST, MAP, TAG, TEXT, cbor_head
from pinstate.cid import check_cid_bytes, parse_cid

MAX_JSON_BYTES: Final = 2 * 1024 * 1024
"""JSON is decoded at once. This is the largest block that Kubo stores without ``--allow-big-block``."""


class Reached(NamedTuple):
    """How far a path leads in one block."""

    names: int
    """The number of names that exist."""
    link: bytes | None = None
    """The CID, if the last of these names leads to a link."""


def is_document(cid: bytes) -> bool:
    """Tell whether :func:`follow_in_steps` knows the codec of ``cid``."""
    return codec_and_multihash(cid)[0] in {DAG_CBOR, DAG_JSON}


def follow_in_steps(cid: bytes, data: bytes, names: Sequence[bytes]) -> Iterator[Reached | None]:
    """Resolve ``names`` within one block, and yield the result last. Raises ValueError for a bad block.

    Earlier items are None. They let an async caller run other tasks during a long search.
    """
    if codec_and_multihash(cid)[0] == DAG_JSON:
        yield _follow_json(data, names)
    else:
        reached = yield from _follow_cbor(data, names)
        yield reached


def _follow_json(data: bytes, names: Sequence[bytes]) -> Reached:
    if len(data) > MAX_JSON_BYTES:
        raise ValueError(f"it has more than {MAX_JSON_BYTES >> 20} MiB of JSON")
    try:
        value = json.loads(data)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    for count, name in enumerate(names):
        if isinstance(value, dict) and (key := name.decode(errors="surrogateescape")) in value:
            value = value[key]
        elif isinstance(value, list) and 0 <= _index(name) < len(value):
            value = value[_index(name)]
        else:
            return Reached(count)
        match value:
            case {"/": str(text), **others} if not others:
                return Reached(count + 1, parse_cid(text))
    return Reached(len(names))


def _follow_cbor(data: bytes, names: Sequence[bytes]) -> Generator[None, None, Reached]:
    position = 0
    for count, name in enumerate(names):
        if (found := (yield from _find(data, position, name))) is None:
            return Reached(count)
        position = found
        major, argument, after = _head(data, position)
        if (major, argument) == (TAG, CID_TAG):
            major, length, start = _head(data, after)
            # A zero byte comes first.
            link = data[start + 1 : start + length] if major == BYTES else b""
            check_cid_bytes(link)
            return Reached(count + 1, link)
    return Reached(len(names))


def _find(data: bytes, position: int, name: bytes) -> Generator[None, None, int | None]:
    """Return where the entry ``name`` of the map or list at ``position`` begins."""
    major, entries, position = _head(data, position)
    if major == LIST and 0 <= _index(name) < entries:
        return (yield from _skip(data, position, _index(name)))
    for _ in range(entries if major == MAP else 0):
        major, length, start = _head(data, position)
        if major == TEXT and data[start : start + length] == name:
            return start + length
        position = yield from _skip(data, position, 2)
    return None


def _skip(data: bytes, position: int, items: int) -> Generator[None, None, int]:
    """Return the position after this many items, with all that they contain."""
    while items:
        major, argument, position = _head(data, position)
        if major in {BYTES, TEXT}:
            position += argument
        items += {LIST: argument, MAP: 2 * argument, TAG: 1}.get(major, 0) - 1
        yield
    return position


def _head(data: bytes, position: int) -> tuple[int, int, int]:
    if position >= len(data):
        raise ValueError("it ends early")
    major, argument, end = cbor_head(data, position)
    if argument is None:
        raise ValueError("it has an item without a length, which DAG-CBOR forbids")
    return major, argument, end


def _index(name: bytes) -> int:
    return int(name) if re.fullmatch(rb"[0-9]{1,10}", name) else -1
