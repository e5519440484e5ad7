"""Encode operations and snapshots as JSON, according to their type annotations.

msgspec does the work. It supports the built-in types, dataclasses, enums, dates, and unions of tagged
``msgspec.Struct`` classes: https://jcristharif.com/msgspec/supported-types.html

Data that ends with a tab is decoded exactly: an unknown field is an error at any depth. Earlier
releases wrote no tab and ignore it. Their data is decoded as they did, so their logs still replay.

If a state has a mutable object in several places, white space after the tab encodes these places.
"""

import re
import zlib
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, product
from typing import Any, Final, Self

import msgspec

from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.json_losses import Losses, records_in
from raft_over_libp2p.json_nesting import is_too_deep
from raft_over_libp2p.limits import (
    MAX_ENTRY_DATA_BYTES,
    MAX_JSON_NESTING,
    MAX_SNAPSHOT_IN_MEMORY_BYTES,
)
from raft_over_libp2p.object_graph import Editor, Path, find_not_finite, shared_parts
from raft_over_libp2p.signatures import annotated_names, first_argument_type
from raft_over_libp2p.state_comparison import SplitObject, check_only_fields, check_same_state

_EXACT: Final = b"\t"
_NOT_FINITE: Final = re.compile(rb"\xcb[\x7f\xff][\xf0-\xff]")
_SHARED: Final = b"\r\t\r"
_DIGITS: Final = b" \t\n\r"
_BYTES: Final = tuple(map(bytes, product(_DIGITS, repeat=4)))
_IMPORT_IT: Final = "Decoding needs that type, so import it outside of TYPE_CHECKING"


class JSONCodec[Op]:
    """The default codec: JSON, checked against the type of the operation that ``apply`` takes.

    Without an annotation, any JSON value is an operation, and tuples become lists. ``inf`` and
    ``nan`` are refused, because JSON cannot express them.

    Raises:
        LocalProtocolError: the type cannot be decoded from JSON.

    """

    def __init__(self, apply: Callable[[Op, float], object]) -> None:
        try:
            self._decoder: msgspec.json.Decoder[Any] = msgspec.json.Decoder(
                first_argument_type(apply)
            )
            self._type = msgspec.inspect.type_info(self._decoder.type)
        except NameError as error:
            raise LocalProtocolError(
                f"cannot decode the operations of {apply.__qualname__} from JSON: {error}. "
                f"{_IMPORT_IT}, or pass a codec"
            ) from error
        except TypeError as error:
            raise LocalProtocolError(
                f"cannot decode the operations of {apply.__qualname__} from JSON: {error}. Derive "
                "the classes of a union from Operation, or pass a codec"
            ) from error
        # msgspec itself refuses the unknown fields of an Operation.
        self._is_exact = all(
            Operation in getattr(cls, "__mro__", ()) for cls in records_in(self._type)
        )

    def encode(self, op: Op) -> bytes:
        data = msgspec.json.encode(op)
        if data.count(b"null"):
            _check_finite(op)
        # ``decode`` misses a deep value whose key occurs twice, as 1 and "1". We could then commit an
        # entry that another member cannot decode. ``decode`` must go on accepting what old logs hold.
        if is_too_deep(data.decode("latin-1")):
            raise LocalProtocolError(
                f"nothing was proposed: the operation is nested more than {MAX_JSON_NESTING} levels deep"
            )
        if self._is_exact or len(data) >= MAX_ENTRY_DATA_BYTES:
            return data
        with suppress(ValueError, RecursionError):  # ``decode`` reports these errors.
            if not _encodes_as(self._decoder.decode(data), data):
                # Every server ignores the additional fields of a subclass.
                losses = Losses(data, self._type, (Operation, JSONState))
                data = msgspec.json.encode(losses.known) if losses.unknown_fields else data
        return data + _EXACT

    def decode(self, data: bytes) -> Op:
        if data.count(b"[") + data.count(b"{") > MAX_JSON_NESTING:
            _check_nesting(data)
        op: Op = self._decoder.decode(data)
        if not self._is_exact and data.endswith(_EXACT) and not _encodes_as(op, data[:-1]):
            _without_unknown_fields(data, self._type)
        return op


def _check_finite(op: object) -> None:
    # MessagePack keeps inf and nan, and searching its bytes is faster than searching ``op``.
    with suppress(TypeError, OverflowError):
        if not _NOT_FINITE.search(msgspec.msgpack.encode(op)):
            return
    if (place := find_not_finite(op)) is not None:
        raise LocalProtocolError(
            f"nothing was proposed: JSON cannot express inf or nan, as in op{place}; use None or a "
            "finite number, or pass a codec"
        )


def _encodes_as(value: object, data: bytes) -> bool:
    """Tell whether ``value`` has the encoding ``data``, so that decoding has lost nothing."""
    try:
        return msgspec.json.encode(value) == data
    except TypeError:  # ``__post_init__`` has converted a field.
        return False


def _without_unknown_fields(data: bytes, kind: msgspec.inspect.Type) -> Losses:
    """Return what decoding ``data`` loses. Raise ValueError if it loses a field."""
    losses = Losses(data, kind, (Operation, JSONState))
    if losses.unknown_fields:
        raise msgspec.ValidationError(f"unknown field {losses.unknown_fields[0]}")
    return losses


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
    An object that is in several places of the state stays one object.

    The state is encoded and verified at once, while the server waits. For more than about 10 MB, write
    the methods of ``StateMachine`` yourself.
    """

    def __init_subclass__(cls) -> None:
        annotated = annotated_names(cls)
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
            data = msgspec.json.encode(self) + _EXACT
            try:
                _verify(self, data)
            except SplitObject:
                data += _SHARED + to_whitespace(msgspec.json.encode(shared_parts(self)))
                _verify(self, data)
        except (TypeError, RecursionError) as error:
            raise ValueError(f"the state cannot be encoded as JSON: {error}") from error
        except NameError as error:
            raise ValueError(f"JSON would not restore the state: {error}. {_IMPORT_IT}") from error
        except msgspec.ValidationError as error:
            advice = (
                "store the annotated types and no subclasses, and use plain dict, list and set"
                if find_not_finite(self) is None
                else "store None or a finite number instead of inf and nan"
            )
            raise ValueError(f"JSON would not restore the state: {error}; {advice}") from error
        return iter([data])

    def decode_snapshot(self, chunks: Iterable[bytes]) -> Self:
        data, has_shared, shared = b"".join(chunks).partition(_SHARED)
        try:
            state = msgspec.json.decode(data, type=type(self))
            if data.endswith(_EXACT) and not _encodes_as(state, data[:-1]):
                _restore_ints(state, data)
            if has_shared:
                _restore_shared(state, from_whitespace(shared))
        except RecursionError as error:
            raise ValueError("the snapshot is nested too deeply") from error
        except (LookupError, TypeError) as error:
            raise ValueError(f"the snapshot does not fit this class: {error!r}") from error
        return state

    def adopt(self, image: Self) -> None:
        for name in self.__struct_fields__:
            setattr(self, name, getattr(image, name))


def _restore_ints(state: JSONState, data: bytes) -> None:
    """Turn the floats of ``state`` that are ints in ``data`` into ints again."""
    editor = Editor()
    for path, number in _without_unknown_fields(data, msgspec.inspect.type_info(type(state))).ints:
        with suppress(LookupError, TypeError):  # ``__post_init__`` may have moved or changed it.
            if editor.get(state, path) == float(number):
                editor.put(state, path, number)


def _restore_shared(state: JSONState, places: bytes) -> None:
    """Replace the copies in ``state`` with the objects that they were made from."""
    editor = Editor()
    for path, first in msgspec.json.decode(places, type=list[tuple[Path, Path]]):
        copy, part = editor.get(state, path), editor.get(state, first)
        if type(copy) is not type(part) or not _encodes_as(copy, msgspec.json.encode(part)):
            raise ValueError(f"the snapshot does not fit this class: {path} differs from {first}")
        editor.put(state, path, part)


def _verify(state: JSONState, data: bytes) -> None:
    """Raise ValueError unless a server that adopts the snapshot ``data`` has the same state."""
    has_own_adopt = type(state).adopt is not JSONState.adopt
    if not has_own_adopt:
        check_only_fields(state)
    decoded = state.decode_snapshot([data])
    try:
        check_same_state(state, decoded)
    except ValueError:
        if not has_own_adopt:
            raise
        decoded.adopt(state.decode_snapshot([data]))  # It may convert a field, or rebuild an index.
        check_same_state(state, decoded)


def to_whitespace(data: bytes) -> bytes:
    """Compress ``data``, and write it in base 4 with JSON's four white space characters.

    The decoders of earlier releases skip white space after a JSON value.
    """
    return b"".join([_BYTES[byte] for byte in zlib.compress(data)])


def from_whitespace(space: bytes) -> bytes:
    """Return the data in ``space``. Raise ValueError if it is damaged or too large."""
    reader = zlib.decompressobj()
    try:
        number = int(space.translate(bytes.maketrans(_DIGITS, b"0123")), 4)
        data = reader.decompress(number.to_bytes(len(space) // 4), MAX_SNAPSHOT_IN_MEMORY_BYTES)
    except (ValueError, OverflowError, zlib.error) as error:
        raise ValueError("the end of the snapshot is damaged") from error
    if not reader.eof:
        raise ValueError("the end of the snapshot is damaged, or too large")
    return data
