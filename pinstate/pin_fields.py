"""The types of the fields of a pin, and the functions that format these fields as text."""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from enum import IntEnum
from functools import lru_cache
from typing import Any, Final

from pinstate.cid import cid_text
from pinstate.origins import origin_text
from pinstate.peer_ids import peer_text

NANOSECONDS_PER_S: Final = 1_000_000_000
ZERO_TIME_UNIX_S: Final = -62_135_596_800
"""0001-01-01T00:00:00Z, Go's zero ``time.Time``. A pin has None for it."""
LAST_TIME_UNIX_S: Final = 253_402_300_799
"""9999-12-31T23:59:59Z, the last second that RFC 3339 can express in UTC."""
LAST_LISTED_NS: Final = (LAST_TIME_UNIX_S - 24 * 3600) * NANOSECONDS_PER_S
"""9999-12-30T23:59:59Z. Go lists a time in its local zone, and fails if the year is 10000 there."""
_ZERO_TIME_NS: Final = ZERO_TIME_UNIX_S * NANOSECONDS_PER_S


class PinType(IntEnum):
    """The kind of a pin. The numbers are those on the wire, one bit each."""

    BAD = 1
    DATA = 2
    META = 4
    CLUSTER_DAG = 8
    SHARD = 16


class PinMode(IntEnum):
    """Whether a pin covers only its root block, or everything below it too."""

    RECURSIVE = 0
    DIRECT = 1


TYPE_NAMES: Final[dict[int, str]] = {
    PinType.DATA: "pin",
    PinType.META: "meta-pin",
    PinType.CLUSTER_DAG: "clusterdag-pin",
    PinType.SHARD: "shard-pin",
    PinType.DATA | PinType.META | PinType.CLUSTER_DAG | PinType.SHARD: "all",
    PinType.BAD: "bad-type",
}
MODE_NAMES: Final[dict[int, str]] = {PinMode.RECURSIVE: "recursive", PinMode.DIRECT: "direct"}
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
ZERO_TIME: Final = "0001-01-01T00:00:00Z"


def valid_text(text: str) -> str:
    """Replace the bytes in a pin's text that are not UTF-8 by U+FFFD, as Go's JSON encoder does."""
    return text.encode("utf-8", "surrogateescape").decode("utf-8", "replace")


def listed_time(time_ns: int | None) -> int | None:
    """Return the nearest time that Go can list."""
    if time_ns is None or _ZERO_TIME_NS <= time_ns <= LAST_LISTED_NS:
        return time_ns
    # The zero time itself would mean "never".
    return LAST_LISTED_NS if time_ns > 0 else _ZERO_TIME_NS + NANOSECONDS_PER_S


def json_of_pin(pin: Any) -> dict[str, Any]:  # noqa: ANN401 - the module of Pin imports this one
    """Return the JSON form of a ``Pin``. Raises ValueError if an origin is not a multiaddr."""
    holders, wanted, origins = pin.allocations, pin.user_allocations, pin.origins
    return {
        "replication_factor_min": pin.replication_factor_min,
        "replication_factor_max": pin.replication_factor_max,
        "name": valid_text(pin.name),
        "mode": MODE_NAMES.get(pin.mode, "recursive"),
        "shard_size": pin.shard_size,
        "user_allocations": None if wanted is None else list(map(peer_text, wanted)),
        "expire_at": time_text(pin.expire_at),
        "metadata": None if pin.metadata is None else _metadata_object(pin.metadata),
        "pin_update": cid_text(pin.pin_update) if pin.pin_update else None,
        "origins": None if origins is None else list(map(origin_text, origins)),
        "cid": cid_text(pin.cid) if pin.cid else None,
        "type": TYPE_NAMES.get(pin.type, "bad-type"),
        "allocations": None if holders is None else list(map(peer_text, holders)),
        "max_depth": pin.max_depth,
        "reference": cid_text(pin.reference) if pin.reference else None,
        "timestamp": time_text(pin.timestamp),
    }


def _metadata_object(metadata: Mapping[str, str]) -> dict[str, str]:
    return {valid_text(key): valid_text(metadata[key]) for key in sorted(metadata)}


def time_text(nanoseconds: int | None) -> str:
    """Return nanoseconds since 1970 UTC in RFC 3339, or Go's zero time for None.

    A Go peer can commit a time outside the years 1 to 9999, which RFC 3339 cannot express. The text
    then has the first or the last second of these years, so that the pin can be listed and exported.
    """
    if nanoseconds is None:
        return ZERO_TIME
    seconds, nanos = divmod(nanoseconds, NANOSECONDS_PER_S)
    if not ZERO_TIME_UNIX_S <= seconds <= LAST_TIME_UNIX_S:
        # The zero time itself would mean "never".
        seconds, nanos = LAST_TIME_UNIX_S if seconds > 0 else ZERO_TIME_UNIX_S + 1, 0
    return _second_text(seconds) + (f".{nanos:09d}".rstrip("0") if nanos else "") + "Z"


@lru_cache(maxsize=4)
def _second_text(seconds: int) -> str:
    # strftime would not pad the year 1 to four digits.
    return (_EPOCH + timedelta(seconds=seconds)).replace(tzinfo=None).isoformat()
