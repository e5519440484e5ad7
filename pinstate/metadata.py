"""The metadata of a pin."""

from collections.abc import Mapping
from typing import Any, NoReturn

from rpds import HashTrieMap


class Metadata(dict[str, str]):
    """A ``dict`` that is immutable and hashable.

    ``insert``, ``remove``, ``discard`` and ``update`` return a changed copy, as those of
    :class:`rpds.HashTrieMap` do.
    """

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, dict) and isinstance(other, Mapping):
            other = dict(other)
        return dict.__eq__(self, other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(HashTrieMap(self))

    def __reduce__(self) -> tuple[object, ...]:
        return Metadata, (dict(self),)

    def insert(self, key: str, value: str) -> Metadata:
        return Metadata({**self, key: value})

    def remove(self, key: str) -> Metadata:
        return Metadata(HashTrieMap(self).remove(key))

    def discard(self, key: str) -> Metadata:
        return Metadata(HashTrieMap(self).discard(key))

    def update(self, *others: Any, **items: str) -> Metadata:  # type: ignore[override]  # noqa: ANN401
        return Metadata(HashTrieMap(self).update(*others, **items))

    def _refuse(self, *_: object) -> NoReturn:
        raise TypeError("the metadata of a pin is immutable; change a copy: dict(pin.metadata)")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = _refuse
