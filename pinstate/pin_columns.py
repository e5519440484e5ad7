"""Reads a page of stored pins into one list for each field, which is much faster than pin by pin.

Protobuf merges messages that follow each other, so one call parses the whole page. A pin omits the fields
that have their default. To show where each pin begins, a *mark* with the default of every field precedes it.

The pins must be in canonical form: no field has its default, and only a list occurs twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final, TypeVar

from pinstate.pin_pb2 import MetadataColumns, OptionColumns, PinColumns

_T = TypeVar("_T")

_PIN_MARK: Final = PinColumns(
    type=[0],
    allocations=[b""],
    max_depth=[0],
    reference=[b""],
    timestamp=[0],
    options=OptionColumns(
        replication_factor_min=[0],
        replication_factor_max=[0],
        name=[""],
        shard_size=[0],
        pin_update=[b""],
        expire_at=[0],
        origins=[b""],
        sorted_metadata=[b""],
    ),
).SerializeToString()
_METADATA_MARK: Final = MetadataColumns(key=[""], value=[""]).SerializeToString()


class EmptyItem(Exception):
    """A list of a pin has an empty item, which looks like a mark. Read the page pin by pin."""


def read_columns(values: Sequence[bytes]) -> PinColumns:
    """Parse the pins. Pass each field of the result to one of the other functions."""
    return PinColumns.FromString(_PIN_MARK.join([b"", *values]))


def singles(column: Sequence[_T], count: int) -> Sequence[_T]:
    """Return the value of each of ``count`` pins, for a field that is no list."""
    if len(column) == 2 * count:
        return column[1::2]
    if len(column) == count:
        return [*column[:1]] * count
    # The item after a mark is the value, or the next mark, which equals the default.
    return [item for before, item in pairwise([*column[:], column[0]]) if not before]


def spans(items: Sequence[bytes], count: int) -> list[slice]:
    """Split ``items`` into one slice for each of ``count`` pins. An empty item precedes each slice.

    Raises ``EmptyItem`` if the number of empty items is not ``count``.
    """
    marks = [place for place, item in enumerate(items) if not item]
    if len(marks) != count:
        raise EmptyItem
    return [slice(mark + 1, end) for mark, end in pairwise([*marks, len(items)])]


def metadata(column: Sequence[bytes], count: int) -> Sequence[dict[str, str] | None]:
    """Return the metadata of each of ``count`` pins, or None. Raises ``EmptyItem``."""
    if len(column) == count:
        return [None] * count
    items = column[:]
    parsed = MetadataColumns.FromString(_METADATA_MARK.join([b"", *items]))
    found: list[dict[str, str] | None] = []
    latest: dict[str, str] | None = None
    keys, values = singles(parsed.key, len(items)), singles(parsed.value, len(items))
    for item, key, value in zip(items, keys, values, strict=True):
        if not item:
            found.append(latest := None)
        elif latest is None:
            found[-1] = latest = {key: value}
        else:
            latest[key] = value
    if len(found) != count:
        raise EmptyItem
    return found
