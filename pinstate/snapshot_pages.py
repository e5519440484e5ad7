"""Checks a page of a snapshot's records at once, which takes half the time of checking each.

Invariant: :func:`usual_pins` returns exactly the pins that ``pinstate.snapshot`` gets record by record,
or nothing. So it changes no value and reports no error. It only recognises pages that need neither.
"""

from collections.abc import Sequence
from itertools import count, pairwise
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError, Message
from google.protobuf.unknown_fields import UnknownFieldSet

from pinstate import base32
from pinstate.cid import check_cid_bytes
from pinstate.pin_pb2 import MetadataColumns, OptionColumns, Pin, PinColumns

_KEY_DIGITS: Final = 64
_CID_BYTES: Final = {digits: digits * 5 // 8 for digits in (55, 56, 58, 60, 61, 63, _KEY_DIGITS)}
"""The size of the CID in a key of a usual length."""
_PIN_END: Final = PinColumns(
    options=OptionColumns(sorted_metadata=[MetadataColumns(key=[""]).SerializeToString()])
).SerializeToString()
"""Puts an empty key between the metadata of two pins."""


def _pin_list_type() -> type[Message]:
    """Return a message that reads the ``allocations`` of ``PinColumns`` as pins."""
    file = descriptor_pb2.FileDescriptorProto(name=__name__, package=__name__, syntax="proto3")
    file.dependency.append(Pin.DESCRIPTOR.file.name)
    file.message_type.add(name="PinList").field.add(
        name="pins",
        number=PinColumns.ALLOCATIONS_FIELD_NUMBER,
        label="LABEL_REPEATED",
        type_name=f".{Pin.DESCRIPTOR.full_name}",
    )
    added = descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(added.message_types_by_name["PinList"])


_PinList: Final = _pin_list_type()


def usual_pins(records: Sequence[Any]) -> list[tuple[bytes, bytes]]:
    """Return the CID and the value of each record, or nothing if any record is unusual or malformed."""
    try:
        # A map is a list, and an array is a tuple.
        if set(map(type, records)) != {list}:
            return []
        keys = [key for (name, key), _ in records if name == b"k"]
        values = [value for _, (name, value) in records if name == b"v"]
        if len(keys) == len(values) == len(records) and {*map(type, keys + values)} == {bytes}:
            pins = list(zip(_cids_of(keys), values, strict=True))
            has_cids = all(value.startswith(b"\n%c%b" % (len(cid), cid)) for cid, value in pins)
            if has_cids and _have_usual_fields(values) and _survive_encoding(values):
                return pins
    except ValueError, KeyError, DecodeError:
        pass
    return []


def _cids_of(keys: Sequence[bytes]) -> list[bytes]:
    """Raises ``KeyError`` for a key of an unusual length, and ``ValueError`` for one without a CID."""
    sizes = [_CID_BYTES[len(key)] for key in keys]
    data = base32.decode(b"".join([key.ljust(_KEY_DIGITS, b"A") for key in keys]))
    starts = count(0, _CID_BYTES[_KEY_DIGITS])
    cids = [data[start : start + size] for start, size in zip(starts, sizes, strict=False)]
    for cid in cids:
        check_cid_bytes(cid)
    return cids


def _have_usual_fields(values: Sequence[bytes]) -> bool:
    """Tell whether ``canonical`` keeps all fields. This assumes that no single field is repeated."""
    columns = PinColumns.FromString(_PIN_END.join(values))
    options = columns.options
    items = options.sorted_metadata[:]
    keys = MetadataColumns.FromString(b"".join(items)).key[:]
    return (
        len(options.replication_factor_min) == len(values)  # So each pin has its options.
        and not (columns.reference or options.pin_update)
        and not len(UnknownFieldSet(options))  # The columns lack the metadata of old versions.
        and set(columns.type[:]) <= set(Pin.PinType.values())
        and len(keys) == len(items)
        and all(key < following or not following for key, following in pairwise(keys))
    )


def _survive_encoding(values: Sequence[bytes]) -> bool:
    """Tell whether each value has only known fields, in the order and form that protobuf gives them."""
    data = PinColumns(allocations=values).SerializeToString()
    pins = _PinList.FromString(data)
    pins.DiscardUnknownFields()
    return pins.SerializeToString() == data
