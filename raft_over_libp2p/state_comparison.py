"""Check that a decoded state behaves like the original one, which ``==`` does not show.

The server waits for this check. So it compares whole columns of values, such as one field of all
objects in a dict, and leaves the loops to built-in functions.
"""

import builtins
import math
from datetime import datetime, time
from enum import Enum
from functools import cached_property
from itertools import chain, compress, repeat
from operator import is_
from typing import Final

import msgspec

from raft_over_libp2p.object_graph import Value, field_names, is_mutable

_DICTS: Final = (dict, getattr(builtins, "frozendict", dict))
"""Python 3.15 has ``frozendict``, which is no subclass of ``dict``."""


class SplitObject(ValueError):
    """An object that is in two places of a state was decoded as two objects."""


def check_same_state(state: msgspec.Struct, decoded: msgspec.Struct) -> None:
    """Raise ValueError unless the fields have the same values, types and shared objects."""
    comparison = _Comparison()
    for name in state.__struct_fields__:
        comparison.compare([getattr(state, name)], [getattr(decoded, name)], name)


def check_only_fields(state: msgspec.Struct) -> None:
    """Raise ValueError if a mixin has allowed ``state`` to keep data outside of its fields.

    A struct with ``dict=True`` and no mixin declares that such data is local to each server.
    """
    cls = type(state)
    if any(base.__dictoffset__ for base in cls.__mro__ if not issubclass(base, msgspec.Struct)):
        for name in _undeclared_attributes([state]):
            if _has_value(getattr(state, name)):
                raise ValueError(
                    f"JSON would lose the attribute {name}; declare it as a field of {cls.__name__}"
                )


def _undeclared_attributes(objects: list[Value]) -> list[str]:
    """Return the attributes of ``objects``, which have one class, that are no fields or caches."""
    cls = type(objects[0])
    if not hasattr(objects[0], "__dict__"):
        return []
    names = set(chain.from_iterable(map(vars, objects)))
    names -= {"__orig_class__", *(field_names(cls) or ())}
    return sorted(n for n in names if not isinstance(getattr(cls, n, None), cached_property))


class _Comparison:
    def __init__(self) -> None:
        self._copies: dict[int, Value] = {}
        """The decoded copy of each mutable object, by the ID of the original."""

    def compare(self, olds: list[Value], news: list[Value], where: str) -> None:
        classes = list(map(type, olds))
        if classes != list(map(type, news)):
            pairs = zip(olds, news, strict=True)
            old, new = next(pair for pair in pairs if type(pair[0]) is not type(pair[1]))
            raise _changed(where, _explain_types(old, new))
        distinct = dict.fromkeys(classes)
        for cls in distinct:
            if len(distinct) == 1:
                self._compare_class(cls, olds, news, where)
            else:
                mask = list(map(is_, classes, repeat(cls)))
                self._compare_class(cls, [*compress(olds, mask)], [*compress(news, mask)], where)

    def _compare_class(self, cls: type, olds: list[Value], news: list[Value], where: str) -> None:
        if is_mutable(cls):
            olds, news = self._unvisited(olds, news, where)
        if not olds:
            return
        if field_names(cls) is not None:
            self._compare_records(cls, olds, news, where)
        elif issubclass(cls, (list, tuple, *_DICTS)):
            _check_equal(list(map(len, olds)), list(map(len, news)), where)
            self.compare([*chain.from_iterable(olds)], [*chain.from_iterable(news)], where)
            if issubclass(cls, _DICTS):
                olds, news = ([*chain.from_iterable(map(cls.values, d))] for d in (olds, news))
                self.compare(olds, news, where)
        elif issubclass(cls, (set, frozenset)):
            _check_equal(olds, news, where)
            members = chain.from_iterable(map(_in_same_order, olds, news, strict=False))
            self.compare([*chain.from_iterable(olds)], [*members], where)
        elif _has_value(olds[0]):
            _check_equal(olds, news, where)
            is_time = issubclass(cls, (datetime, time))
            if is_time and any(old.tzinfo and old.tzinfo.utcoffset(None) is None for old in olds):
                raise _changed(where, "a time zone would become a fixed offset; store times in UTC")

    def _compare_records(self, cls: type, olds: list[Value], news: list[Value], where: str) -> None:
        undeclared = _undeclared_attributes(olds)
        for name in (*(field_names(cls) or ()), *undeclared):
            try:
                self.compare(_column(olds, name), _column(news, name), f"{where}.{name}")
            except ValueError as error:
                if name not in undeclared or isinstance(error, SplitObject):
                    raise
                raise ValueError(
                    f"JSON would lose the attribute {name} of {cls.__name__}; declare it as a field, "
                    "or use cached_property if the fields determine it"
                ) from error

    def _unvisited(
        self, olds: list[Value], news: list[Value], where: str
    ) -> tuple[list[Value], list[Value]]:
        """Record the copies, and return the objects that no earlier column contained."""
        mask = [id(old) not in self._copies for old in olds]
        first_copies = map(self._copies.setdefault, map(id, olds), news, strict=False)
        if not all(map(is_, first_copies, news, strict=False)):
            raise SplitObject(
                f"JSON would split an object that is in the field {where} and in another place; "
                "store it once, and refer to it by a key"
            )
        return list(compress(olds, mask)), list(compress(news, mask))


def _has_value(value: Value) -> bool:
    """Tell whether ``value`` is data, unlike a lock or a callback."""
    cls: Value = type(value)
    has_equality = cls.__eq__ is not object.__eq__ and not callable(value)
    return has_equality or isinstance(value, Enum)


def _in_same_order(old: set[Value], new: set[Value]) -> list[Value]:
    return list(map(dict(zip(new, new, strict=True)).get, old))


def _column(objects: list[Value], name: str) -> list[Value]:
    return list(map(getattr, objects, repeat(name), repeat(msgspec.NODEFAULT)))


def _check_equal(olds: list[Value], news: list[Value], where: str) -> None:
    if olds != news:
        raise _changed(where, "its value would differ; declare it as a field with its exact type")


def _explain_types(old: Value, new: Value) -> str:
    if isinstance(old, float) and not math.isfinite(old):
        return f"{old} would become None; store None or a finite number"
    was, becomes = type(old).__name__, type(new).__name__
    return f"{was} would become {becomes}; store a plain {becomes}, or annotate the exact type"


def _changed(where: str, why: str) -> ValueError:
    return ValueError(f"JSON would change the field {where}: {why}")
