"""Pins in protobuf: the form in Cluster's datastore and snapshots.

This form drops some of a pin, in Go too: nanoseconds, user allocations, the mode (the depth
implies it), and the difference between nil and empty lists. The state holds only pins in this
form, so that a state built from the log equals one restored from a snapshot.

Source: ``ProtoMarshal`` and ``ProtoUnmarshal`` in IPFS Cluster's ``api/types.go``.
"""

from collections.abc import Sequence
from operator import lt
from typing import Final

from google.protobuf.message import DecodeError

from pinstate import pin_pb2
from pinstate.cid import InvalidCid, check_cid_bytes
from pinstate.errors import MalformedPin, UnstorablePin
from pinstate.pin import NANOSECONDS_PER_S, ZERO_TIME_UNIX_S, Pin, PinMode

_UINT64: Final = 1 << 64
_INT64_SIGN: Final = 1 << 63
_INT32_SIGN: Final = 1 << 31
_MAX_TYPE_BIT: Final = 63


def encode_pin(pin: Pin) -> bytes:
    """Return the pin in protobuf, byte for byte as Go writes it.

    Raises:
        UnstorablePin: the name or metadata is not UTF-8, or a number is out of range.

    """
    try:
        message = pin_pb2.Pin(
            cid=pin.cid,
            allocations=pin.allocations or None,
            max_depth=_int32(pin.max_depth),
            reference=pin.reference,
            timestamp=_unix_seconds(pin.timestamp),
        )
        # The enum accepts any number, which the generated signature does not express.
        message.type = _type_bit(pin.type)  # type: ignore[assignment]
        options = message.options
        options.SetInParent()
        options.replication_factor_min = _int32(pin.replication_factor_min)
        options.replication_factor_max = _int32(pin.replication_factor_max)
        if pin.name or pin.shard_size or pin.expire_at:
            options.name = pin.name
            options.shard_size = pin.shard_size
            options.expire_at = _unix_seconds(pin.expire_at)
        if pin.pin_update:
            options.pin_update = pin.pin_update
        if pin.origins:
            options.origins.extend(pin.origins)
        if pin.metadata:
            for key in sorted(pin.metadata):
                options.sorted_metadata.add(key=key, value=pin.metadata[key])
        return message.SerializeToString()
    except (ValueError, TypeError) as error:
        raise UnstorablePin(f"pin {pin.cid_text} cannot be stored: {error}") from None


def decode_pin(value: bytes, cid: bytes) -> Pin:
    """Return the pin in a datastore value.

    ``cid`` is the CID in the datastore key. As in Go, it replaces the one in the value.

    Raises:
        MalformedPin: ``value`` is not a pin.

    """
    return _pin_of(_parse(value), cid)


def read_outline(value: bytes) -> tuple[int | None, Sequence[bytes]]:
    """Return only the expiry and the allocations of the pin in a datastore value."""
    message = _parse(value)
    return _nanoseconds(message.options.expire_at), message.allocations


def canonical(value: bytes, cid: bytes) -> bytes:
    """Return ``value`` as :func:`encode_pin` would write it, so that equal pins have equal bytes.

    Raises:
        MalformedPin: ``value`` is not a pin.

    """
    message = _parse(value)
    options = message.options
    if (
        message.cid == cid
        and message.HasField("options")
        and not message.reference
        and not options.pin_update
        and not options.metadata
        and (len(items := options.sorted_metadata) <= 1 or _is_in_order(items[:]))
        and message.type <= _MAX_TYPE_BIT
    ):
        # Only the field order and unknown fields can differ. This path is ten times as fast as
        # creating a pin, and a snapshot may have a million pins.
        message.DiscardUnknownFields()
        return message.SerializeToString()
    return encode_pin(_pin_of(message, cid))


def _is_in_order(items: Sequence[pin_pb2.Metadata]) -> bool:
    keys = [item.key for item in items]
    return all(map(lt, keys, keys[1:], strict=False))


def _parse(value: bytes) -> pin_pb2.Pin:
    try:
        message = pin_pb2.Pin.FromString(value)
    except DecodeError as error:
        raise MalformedPin(f"not a pin in protobuf: {error}") from None
    if message.type < 0:
        raise MalformedPin(f"not a pin in protobuf: type {message.type} is negative")
    return message


def _pin_of(message: pin_pb2.Pin, cid: bytes) -> Pin:
    options = message.options
    # Iterating over a field of protobuf is slow even if the field is empty. A slice is faster.
    metadata = dict(options.metadata) if options.metadata else {}
    for item in options.sorted_metadata[:]:
        metadata[item.key] = item.value
    return Pin(
        cid=cid,
        type=(1 << message.type) % _UINT64 if message.type <= _MAX_TYPE_BIT else 0,
        allocations=tuple(message.allocations[:]),
        max_depth=message.max_depth,
        reference=_cid_or_none(message.reference),
        timestamp=_nanoseconds(message.timestamp),
        replication_factor_min=options.replication_factor_min,
        replication_factor_max=options.replication_factor_max,
        name=options.name,
        mode=PinMode.RECURSIVE if message.max_depth else PinMode.DIRECT,
        shard_size=options.shard_size,
        expire_at=_nanoseconds(options.expire_at),
        metadata=metadata or None,
        pin_update=_cid_or_none(options.pin_update),
        origins=tuple(options.origins[:]),
    )


def _cid_or_none(cid: bytes) -> bytes | None:
    if not cid:
        return None
    try:
        check_cid_bytes(cid)
    except InvalidCid:
        return None
    return cid


def _int32(number: int) -> int:
    """Truncate a number as Go's ``int32(x)`` does."""
    if -_INT32_SIGN <= number < _INT32_SIGN:
        return number
    return (number + _INT32_SIGN) % (2 * _INT32_SIGN) - _INT32_SIGN


def _type_bit(number: int) -> int:
    """Return the position of the highest bit, which is the type's number in protobuf."""
    return max(number.bit_length() - 1, 0)


def _unix_seconds(nanoseconds: int | None) -> int:
    """Return Go's ``uint64(t.Unix())``, or 0 for no time. (1970-01-01 is lost in Go too.)"""
    return 0 if nanoseconds is None else nanoseconds // NANOSECONDS_PER_S % _UINT64


def _nanoseconds(seconds: int) -> int | None:
    signed = seconds - _UINT64 if seconds >= _INT64_SIGN else seconds
    return None if signed in {0, ZERO_TIME_UNIX_S} else signed * NANOSECONDS_PER_S
