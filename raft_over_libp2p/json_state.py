"""Encode operations and snapshots as JSON, according to their type annotations.

msgspec does the work. It supports the built-in types, dataclasses, enums, dates, and unions of tagged
``msgspec.Struct`` classes: https://jcristharif.com/msgspec/supported-types.html
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, Generic, Self, TypeVar, get_type_hints

import msgspec

from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.limits import MAX_JSON_NESTING

Op = TypeVar("Op")


class JSONCodec(Generic[Op]):
    """The default codec: JSON, checked against the type of the operation that ``apply`` takes.

    Without an annotation, any JSON value is an operation, and tuples become lists.

    Raises:
        LocalProtocolError: the type cannot be decoded from JSON.

    """

    def __init__(self, apply: Callable[[Op, float], object]) -> None:
        name = next(iter(inspect.signature(apply).parameters))
        try:
            self._decoder = msgspec.json.Decoder(get_type_hints(apply).get(name, Any))
        except (NameError, TypeError) as error:
            raise LocalProtocolError(
                f"cannot decode the operations of {apply.__qualname__} from JSON: {error}. Derive "
                "the classes of a union from Operation, or pass a codec"
            ) from error

    def encode(self, op: Op) -> bytes:
        return msgspec.json.encode(op)

    def decode(self, data: bytes) -> Op:
        if data.count(b"[") + data.count(b"{") > MAX_JSON_NESTING:
            _check_nesting(data)
        op: Op = self._decoder.decode(data)
        return op


def _check_nesting(data: bytes) -> None:
    """Raise ValueError for deep nesting. Python's own limit depends on the caller's stack."""
    with suppress(RecursionError):
        level = [msgspec.json.decode(data)]
        for _ in range(MAX_JSON_NESTING + 1):
            lists = [v.values() if type(v) is dict else v for v in level if type(v) in {dict, list}]
            if not lists:
                return
            level = list(chain.from_iterable(lists))
    raise ValueError(f"the operation is nested more than {MAX_JSON_NESTING} levels deep")


class Operation(msgspec.Struct, tag=True, forbid_unknown_fields=True):
    """A base class for operations. Declare fields as in a dataclass.

    The log stores the name of the class, so ``apply`` can take a union of such classes. A server
    refuses a field that it does not know, because ignoring it would make the states differ.
    """


class JSONState(msgspec.Struct, forbid_unknown_fields=True):
    """A base class that gives a state machine its snapshots. Declare fields as in a dataclass.

    The fields are the whole state: no other attribute can be set. An empty ``{}`` or ``[]`` is allowed
    as a default. Annotate the fields precisely, because the types decide how JSON is decoded. If the
    decoded state would differ, the server takes no snapshot, keeps its log, and logs a warning.

    The state is encoded and verified at once, while the server waits. For more than about 10 MB, write
    the methods of ``StateMachine`` yourself.
    """

    def __init_subclass__(cls) -> None:
        annotated = inspect.get_annotations(cls)
        for name, value in vars(cls).items():
            if (
                name not in annotated
                and not name.startswith("__")
                and not isinstance(value, Hashable)
            ):
                raise TypeError(
                    f"{cls.__name__}.{name} has no type annotation, so snapshots would lose it; "
                    "annotate it, with ClassVar if it is a constant"
                )

    def snapshot(self) -> Iterator[bytes]:
        try:
            data = msgspec.json.encode(self)
            decoded = self.decode_snapshot([data])
        except (TypeError, RecursionError) as error:
            raise ValueError(f"the state cannot be encoded as JSON: {error}") from error
        for name in self.__struct_fields__:
            if getattr(decoded, name) != getattr(self, name):
                raise ValueError(f"JSON would change the field {name}; annotate its exact type")
        return iter([data])

    def decode_snapshot(self, chunks: Iterable[bytes]) -> Self:
        try:
            return msgspec.json.decode(b"".join(chunks), type=type(self))
        except RecursionError as error:
            raise ValueError("the snapshot is nested too deeply") from error

    def adopt(self, image: Self) -> None:
        for name in self.__struct_fields__:
            setattr(self, name, getattr(image, name))
