"""The query of ``GET /raft/search`` for the arguments of a search, and the form of the answer."""

from collections.abc import Mapping
from datetime import date, datetime
from typing import Any, Final

from msgspec import Struct

from node.api.errors import InvalidRequest
from node.api.pin_query import checked_metadata, checked_peer_id, checked_text

SEARCH_PATH: Final = "/raft/search"
"""A route of its own, because a Go daemon or an earlier release would ignore a new option of a list."""
DEFAULT_HITS: Final = 100
MAX_HITS: Final = 1000
"""On one page."""


class HitInJSON(Struct):
    """``SearchHit`` in an answer."""

    pin: dict[str, Any]
    created: datetime
    holders: dict[str, str]
    other_names: tuple[str, ...] = ()


class PageInJSON(Struct):
    """``SearchPage`` in an answer."""

    hits: list[HitInJSON]
    cursor: str | None


def search_query(
    *,
    name: str | None,
    name_prefix: str | None,
    ignore_case: bool,
    metadata: Mapping[str, str] | None,
    holder: object,
    since: date | str | None,
    before: date | str | None,
    cursor: str | None,
) -> dict[str, str]:
    """Return the query for the arguments that are not None. The peer checks their values."""
    texts = {
        "name": name,
        "name_prefix": name_prefix,
        "ignore_case": "true" if ignore_case else None,
        "holder": holder if holder is None or isinstance(holder, str) else checked_peer_id(holder),
        "since": _time_text("since", since),
        "before": _time_text("before", before),
        "cursor": cursor,
    }
    return {
        key.replace("_", "-"): checked_text(key, text)
        for key, text in texts.items()
        if text is not None
    } | {f"meta-{key}": value for key, value in checked_metadata(metadata).items()}


def _time_text(argument: str, value: object) -> str | None:
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise InvalidRequest(f"{argument} must have a time zone")
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, str | None):
        return value
    raise InvalidRequest(f"{argument} must be a datetime, date or str, not {type(value).__name__}")
