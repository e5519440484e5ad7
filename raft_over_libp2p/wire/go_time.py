"""Encode and decode Go's ``time.Time`` and ``time.Duration``.

``Log.AppendedAt`` has the form of ``Time.MarshalBinary``. Version 1 has 15 bytes: version | int64
seconds since 0001-01-01 UTC | int32 nanoseconds | int16 zone offset in minutes, -1 for the UTC
location. All numbers are big-endian. Version 2 has one more byte for the seconds of the zone
offset. Source: Go ``time.go``.
"""

# ruff: noqa: PLR2004 - the numbers are the sizes of the forms

from struct import Struct
from typing import Final

from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.types import ZERO_GO_TIME

_FORM: Final = Struct(">BQih")
_SECONDS_TO_1970: Final = 62_135_596_800
_NS: Final = 1_000_000_000
_UTC: Final = -1
_LOCAL_IS_UTC: Final = 0
_TIMESTAMP_64: Final = Struct(">Q")
_TIMESTAMP_96: Final = Struct(">Iq")


def go_time(unix_ns: int) -> bytes:
    """Encode a time, given in nanoseconds since 1970, as a Go leader in the time zone UTC does.

    The zone offset is 0, not -1, because Go's ``time.Now()`` uses the local zone and not the UTC
    location.
    """
    seconds, nanoseconds = divmod(unix_ns, _NS)
    return _FORM.pack(1, _go_seconds(seconds), nanoseconds, _LOCAL_IS_UTC)


def unix_ns(appended_at: bytes) -> int:
    """Decode a time in ``MarshalBinary`` form to nanoseconds since 1970.

    Raises:
        LocalProtocolError: ``appended_at`` does not have 15 or 16 bytes.

    """
    if len(appended_at) not in {15, 16}:
        raise LocalProtocolError(f"a Go time has 15 or 16 bytes, not {len(appended_at)}")
    seconds, nanoseconds = _FORM.unpack_from(appended_at)[1:3]
    if seconds >= 1 << 63:
        seconds -= 1 << 64
    total: int = (seconds - _SECONDS_TO_1970) * _NS + nanoseconds
    return total


def canonical_time(received: bytes | None) -> bytes:
    """Convert a time from ``MsgpackReader.read_time`` to ``MarshalBinary`` form.

    A msgpack timestamp of 4, 8 or 12 bytes becomes a time in UTC. Other values have the right form
    already.
    """
    if received is None:
        return ZERO_GO_TIME
    if len(received) == 4:
        seconds, nanoseconds = int.from_bytes(received), 0
    elif len(received) == 8:
        (both,) = _TIMESTAMP_64.unpack(received)
        seconds, nanoseconds = both & 0x3_FFFF_FFFF, both >> 34
    elif len(received) == 12:
        nanoseconds, seconds = _TIMESTAMP_96.unpack(received)
    else:
        return received
    carry, nanoseconds = divmod(nanoseconds, _NS)
    return _FORM.pack(1, _go_seconds(seconds + carry), nanoseconds, _UTC)


def go_duration(nanoseconds: int) -> str:
    """Format a duration like Go's ``Duration.String``: ``1m2.5s``."""
    if nanoseconds == 0:
        return "0s"
    for unit, size in (("ns", 1), ("µs", 1000), ("ms", 1_000_000)):
        if nanoseconds < 1000 * size:
            return _decimal(nanoseconds, size) + unit
    minutes, rest = divmod(nanoseconds, 60 * _NS)
    hours, minutes = divmod(minutes, 60)
    text = _decimal(rest, _NS) + "s"
    if hours:
        return f"{hours}h{minutes}m{text}"
    return f"{minutes}m{text}" if minutes else text


def _decimal(value: int, size: int) -> str:
    whole, part = divmod(value, size)
    digits = str(part).zfill(len(str(size)) - 1).rstrip("0") if part else ""
    return f"{whole}.{digits}" if digits else str(whole)


def _go_seconds(unix_seconds: int) -> int:
    # Go adds int64 values, which can overflow for invalid timestamps. Do the same.
    return (unix_seconds + _SECONDS_TO_1970) & 0xFFFF_FFFF_FFFF_FFFF
