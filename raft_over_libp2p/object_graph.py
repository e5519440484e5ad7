"""Inspect and change the values that JSON can encode: containers, dataclasses and structs."""

import dataclasses
import math
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Any, Final, TypeAlias

import msgspec

Value: TypeAlias = Any
"""A part of an application's state or operation."""
Path: TypeAlias = tuple[str | int, ...]
"""The way to a part of a value: names of fields, and positions in sequences and dicts."""

SCALARS: Final[frozenset[type]] = frozenset({str, int, float, bool, bytes, type(None)})


def _cached[T](function: Callable[[type], T]) -> Callable[[type], T]:
    return lru_cache(function)  # As a decorator, mypy would not accept classes as its keys.


@_cached
def field_names(cls: type) -> tuple[str, ...] | None:
    """Return the fields of a struct, a dataclass or an attrs class; None for other classes."""
    if issubclass(cls, msgspec.Struct):
        return cls.__struct_fields__
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    if hasattr(cls, "__attrs_attrs__"):
        return tuple(field.name for field in cls.__attrs_attrs__)
    return None


def is_frozen(cls: type) -> bool:
    """Tell whether ``cls`` is an immutable container. Its contents may be mutable."""
    options = getattr(cls, "__struct_config__", None) or getattr(cls, "__dataclass_params__", None)
    return (
        issubclass(cls, (tuple, frozenset))
        or getattr(options, "frozen", False)
        or getattr(cls.__setattr__, "__name__", "") == "_frozen_setattrs"  # attrs
    )


@_cached
def is_mutable(cls: type) -> bool:
    """Tell whether ``cls`` is a container that can be changed in place."""
    is_container = issubclass(cls, (list, dict, set, bytearray)) or field_names(cls) is not None
    return is_container and not is_frozen(cls)


def _parts(value: Value) -> Iterable[tuple[str | int, Value]]:
    if isinstance(value, dict):
        return enumerate(value.values())
    if isinstance(value, (list, tuple, set, frozenset)):
        return enumerate(value)
    return [(name, getattr(value, name, None)) for name in field_names(type(value)) or ()]


def find_not_finite(value: Value) -> str | None:
    """Return the place of an ``inf`` or a ``nan`` in ``value``, such as ``.prices[2]``."""
    if isinstance(value, float) and not math.isfinite(value):
        return ""
    for step, part in _parts(value):
        if (rest := find_not_finite(part)) is not None:
            return f".{step}{rest}" if isinstance(step, str) else f"[{step}]{rest}"
    return None


def shared_parts(root: Value) -> list[tuple[Path, Path]]:
    """Return each later place of a mutable object in ``root``, together with its first place."""
    first_places: dict[int, Path] = {}

    def search(value: Value, path: Path) -> Iterator[tuple[Path, Path]]:
        if id(value) in first_places:
            yield path, first_places[id(value)]
            return
        if is_mutable(type(value)):
            first_places[id(value)] = path
        if not isinstance(value, (set, frozenset)):  # Their members have no stable position.
            for step, part in _parts(value):
                if type(part) not in SCALARS:
                    yield from search(part, (*path, step))

    return list(search(root, ()))


class Editor:
    """Reads and replaces the parts of a value by their paths, also in frozen objects."""

    def __init__(self) -> None:
        self._keys: dict[int, tuple[Value, list[Value]]] = {}
        """Each visited dict and its keys, by its ID."""

    def get(self, value: Value, path: Path) -> Value:
        """Return the part of ``value`` at ``path``."""
        for step in path:
            if isinstance(step, int):
                value = value[self._key(value, step)]
            elif step in (field_names(type(value)) or ()):
                value = getattr(value, step)
            else:
                raise KeyError(step)
        return value

    def put(self, value: Value, path: Path, new: Value) -> Value:
        """Return ``value`` with ``new`` at ``path``. Only tuples are copied."""
        if not path:
            return new
        step, old = path[0], self.get(value, path[:1])
        part = self.put(old, path[1:], new)
        if part is old:
            return value
        if isinstance(step, str):
            is_struct = isinstance(value, msgspec.Struct)
            (msgspec.structs.force_setattr if is_struct else object.__setattr__)(value, step, part)
        elif isinstance(value, tuple):
            return tuple.__new__(type(value), (*value[:step], part, *value[step + 1 :]))
        else:
            value[self._key(value, step)] = part
        return value

    def _key(self, value: Value, position: int) -> Value:
        if not isinstance(value, dict):
            return position
        if id(value) not in self._keys:
            self._keys[id(value)] = value, list(value)
        return self._keys[id(value)][1][position]
