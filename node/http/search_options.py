"""Parses the query of a search, and writes and reads its cursor.

No option is ignored: a search that finds more than its user asked for may end in the removal of the wrong
pins. So an unknown, repeated or empty option is an error.

A cursor holds a place, which only the peer that wrote it can interpret, and only for the same conditions.
It carries a hash of both and of ``PinIndex.generation``, so that any other use is refused.
"""

import base64
import hashlib
import re
import struct
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields
from typing import Final

from starlette.datastructures import QueryParams

from keys.peer_id import PeerID
from node import limits
from node.api.search_query import DEFAULT_HITS, MAX_HITS
from node.http.errors import APIError
from node.http.pin_options import metadata_of, strict_flag, wanted_types
from node.peers.directory import Directory
from node.pinset.date_order import DatedPlace
from node.pinset.search import NAME_KEY_BYTES, PinSearch, Place
from pinstate.pin import NANOSECONDS_PER_S, ZERO_TIME_UNIX_S
from pinstate.pin_json import parse_time

_OPTIONS: Final = (
    *("q", "name", "name-prefix", "ignore-case", "holder", "since", "before", "filter"),
    *("limit", "cursor", "consistency", "timeout"),
)
_CURSOR_HEAD: Final = struct.Struct(">6s6sq?q")
"""The hashes of the peer and of the conditions, ``created_ms``, whether there is a date, and that date.
The key of the name follows."""
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
_NANOSECONDS_PER_MS: Final = 1_000_000


def search_of(query: QueryParams, members: list[PeerID], directory: Directory) -> PinSearch:
    """Return the conditions in ``query``, with ``q`` as the start of a name. Raises APIError."""
    _check_keys(query)
    ignores_case = strict_flag(query, "ignore-case")
    holder = _holder(query["holder"], members, directory) if "holder" in query else None
    return PinSearch(
        name=query.get("name"),
        name_prefix=query.get("q") or query.get("name-prefix", ""),
        ignores_case=ignores_case or "q" in query,
        metadata=dict(sorted(metadata_of(query).items())),
        holder=holder.multihash if holder in members else None,
        # A former member does not hold the pins for all peers.
        allocated_to=holder.multihash if holder and holder not in members else None,
        types=None if query.get("filter", "all") == "all" else wanted_types(query["filter"]),
        after_ms=_milliseconds(query, "since") - 1 if "since" in query else None,
        before_ms=_milliseconds(query, "before") if "before" in query else None,
    )


def limit_of(query: Mapping[str, str]) -> int:
    """Return the most hits that the page may have."""
    text = query.get("limit", str(DEFAULT_HITS))
    if not re.fullmatch(r"[0-9]{1,9}", text) or not 1 <= int(text) <= MAX_HITS:
        raise APIError(400, f"limit is a whole number from 1 to {MAX_HITS}, not {text[:40]!r}")
    return int(text)


def cursor_of(after: DatedPlace, search: PinSearch, peer: PeerID, generation: str) -> str:
    """Return the text with which ``peer`` continues ``search`` at ``after``."""
    place, date_s = after
    hashes = _hashes(search, peer, generation)
    head = _CURSOR_HEAD.pack(*hashes, place.created_ms, date_s is not None, date_s or 0)
    data = head + (place.name_key if search.name_prefix else b"")
    return base64.b32encode(data).decode().rstrip("=").lower()


def place_of(cursor: str, search: PinSearch, peer: PeerID, generation: str) -> DatedPlace:
    """Return the place in a result of :func:`cursor_of`. Raises APIError."""
    data = b""
    with suppress(ValueError):
        data = base64.b32decode(cursor + "=" * (-len(cursor) % 8), casefold=True)
    own_hash, expected_hash = _hashes(search, peer, generation)
    # The cursor of another release may have another length. Only 421 makes a client try its next peer.
    if len(data) > len(own_hash + expected_hash) and not data.startswith(own_hash):
        raise APIError(421, "the cursor is from another peer; ask that one, or search again")
    if not 0 <= len(data) - _CURSOR_HEAD.size <= NAME_KEY_BYTES:
        raise APIError(400, f"{cursor[:40]!r} is not the cursor of a search")
    _, search_hash, created_ms, has_date, date_s = _CURSOR_HEAD.unpack_from(data)
    if search_hash != expected_hash:
        raise APIError(
            400,
            "the cursor is from a search with other conditions, or from before this peer rebuilt its "
            "database; search again",
        )
    return DatedPlace(Place(data[_CURSOR_HEAD.size :], created_ms), date_s if has_date else None)


def _hashes(search: PinSearch, peer: PeerID, generation: str) -> tuple[bytes, bytes]:
    values = (getattr(search, each.name) for each in fields(search) if each.compare)
    conditions = [sorted(each) if isinstance(each, frozenset) else each for each in values]
    return _hash(peer.multihash), _hash(repr([generation, conditions]).encode())


def _hash(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()[:6]


def _check_keys(query: QueryParams) -> None:
    keys = [key for key, _ in query.multi_items()]
    if len(keys) > limits.MAX_QUERY_FIELDS:
        raise APIError(400, f"more than {limits.MAX_QUERY_FIELDS} options")
    for key, value in query.multi_items():
        is_metadata = key.startswith("meta-") and key != "meta-"
        if key not in _OPTIONS and not is_metadata:
            known = ", ".join(_OPTIONS)
            raise APIError(400, f"a search has no option {key[:40]!r}; known: {known}, meta-KEY")
        if keys.count(key) > 1:
            raise APIError(400, f"the option {key[:40]!r} is given twice")
        if not (value or is_metadata or key == "name"):
            raise APIError(400, f"{key} is empty")
    if "q" in query and "name-prefix" in query:
        raise APIError(400, "a search takes q or name-prefix, not both")


def _holder(text: str, members: list[PeerID], directory: Directory) -> PeerID:
    with suppress(ValueError):
        return PeerID.parse(text)
    names = {peer: directory.name_of(peer) for peer in members}
    match [peer for peer in members if text in {names[peer], directory.latest(peer).peername}]:
        case [peer]:
            return peer
        case []:
            problem = "is neither a peer ID nor the name of a member"
        case _:
            problem = "is the name of several members"
    known = ", ".join(sorted(names.values()))
    raise APIError(400, f"the holder {text[:80]!r} {problem}; the members are {known}")


def _milliseconds(query: Mapping[str, str], key: str) -> int:
    """Return the first whole millisecond that is not before the time in the option ``key``."""
    text = query[key]
    try:
        nanoseconds = parse_time(f"{text}T00:00:00Z" if _DATE.fullmatch(text) else text)
    except ValueError:
        raise APIError(
            400,
            f"{key} is a date such as 2026-01-02 or a time such as 2026-01-02T03:04:05Z "
            f"(RFC 3339), not {text[:40]!r}",
        ) from None
    if nanoseconds is None:
        nanoseconds = ZERO_TIME_UNIX_S * NANOSECONDS_PER_S
    return -(-nanoseconds // _NANOSECONDS_PER_MS)
