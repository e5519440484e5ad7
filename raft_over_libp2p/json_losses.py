"""Find what msgspec drops when it decodes JSON: unknown fields, and that a number was an int."""

from collections.abc import Iterator
from itertools import repeat
from typing import Final

import msgspec
from msgspec import inspect as types

from raft_over_libp2p.object_graph import Path, Value

_RECORDS: Final = (types.StructType, types.DataclassType, types.TypedDictType, types.NamedTupleType)


def records_in(kind: types.Type) -> Iterator[type]:
    """Yield the classes with fields that a value of the type ``kind`` can contain."""
    seen: set[int] = set()
    pending: list[object] = [kind]
    while pending:
        part = pending.pop()
        if isinstance(part, tuple):
            pending += part
        elif isinstance(part, (types.Type, types.Field)) and id(part) not in seen:
            seen.add(id(part))
            pending += msgspec.structs.astuple(part)
            if isinstance(part, _RECORDS):
                yield part.cls


class Losses:
    """Compares ``data``, which must decode as the type ``kind``, with that type.

    Subclasses of ``exempt`` decide themselves whether they accept unknown fields.
    """

    def __init__(self, data: bytes, kind: types.Type, exempt: tuple[type, ...]) -> None:
        self._exempt = exempt
        self.unknown_fields: list[str] = []
        self.ints: list[tuple[Path, int]] = []
        """The ints that are decoded as floats, and their places."""
        self.known = msgspec.json.decode(data)
        """The JSON value without its unknown fields."""
        self._visit(self.known, kind, ())

    def _visit(self, raw: Value, declared: types.Type, path: Path) -> None:
        if type(raw) not in {int, list, dict}:
            return
        kind = _alternative(raw, declared)
        if isinstance(kind, types.FloatType):
            self.ints.append((path, raw))
        elif isinstance(kind, _RECORDS):
            self._visit_record(raw, kind, path)
        elif isinstance(kind, types.DictType):
            for position, part in enumerate(raw.values()):
                self._visit(part, kind.value_type, (*path, position))
        elif isinstance(kind, (types.CollectionType, types.TupleType)):
            count = len(self.ints)
            kinds = kind.item_types if isinstance(kind, types.TupleType) else repeat(kind.item_type)
            for position, (part, part_kind) in enumerate(zip(raw, kinds, strict=False)):
                self._visit(part, part_kind, (*path, position))
            if isinstance(kind, (types.SetType, types.FrozenSetType)):
                del self.ints[count:]  # Their members have no stable position.

    def _visit_record(self, raw: Value, kind: Value, path: Path) -> None:
        tag_field = getattr(kind, "tag_field", None)
        if isinstance(raw, list):
            first = int(tag_field is not None)
            fields, keys = dict(enumerate(kind.fields, first)), list(range(first, len(raw)))
        else:
            fields = {field.encode_name: field for field in kind.fields}
            keys = [key for key in raw if key != tag_field]
        has_names = isinstance(kind, (types.StructType, types.DataclassType))
        for position, key in reversed(list(enumerate(keys))):
            if field := fields.get(key):
                self._visit(raw[key], field.type, (*path, field.name if has_names else position))
            elif not issubclass(getattr(kind.cls, "__origin__", kind.cls), self._exempt):
                self.unknown_fields.append(f"`{key}` of {kind.cls.__name__}")
                del raw[key]


def _alternative(raw: Value, kind: types.Type) -> types.Type:
    """Return the member of a union that decodes ``raw``. msgspec permits no ambiguous union."""
    if isinstance(kind, types.Metadata):
        return _alternative(raw, kind.type)
    if not isinstance(kind, types.UnionType):
        return kind
    members = [_alternative(raw, member) for member in kind.types]
    fitting = [member for member in members if _fits(raw, member)]
    return fitting[0] if len(fitting) == 1 else types.AnyType()  # ``int | float`` loses nothing.


def _fits(raw: Value, kind: types.Type) -> bool:
    if isinstance(raw, int):
        is_int_enum = isinstance(kind, types.EnumType) and raw in [item.value for item in kind.cls]
        return is_int_enum or isinstance(kind, (types.IntType, types.FloatType))
    if isinstance(kind, types.StructType):
        if kind.array_like != isinstance(raw, list):
            return False
        tag = raw[:1] if kind.array_like else [raw.get(kind.tag_field, kind.tag)]
        return kind.tag is None or tag == [kind.tag]
    if isinstance(raw, list):
        return isinstance(kind, (types.CollectionType, types.TupleType, types.NamedTupleType))
    return isinstance(kind, (types.DictType, types.DataclassType, types.TypedDictType))
