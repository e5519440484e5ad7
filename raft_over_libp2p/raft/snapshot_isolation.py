"""Keep later operations out of a snapshot whose iterator still reads the state machine.

Such a snapshot would contain operations that a restarted server applies again. Reading every
iterator at once would prevent that, but would stop a server with a large, immutable state.
"""

import dis
import gc
import inspect
import logging
import random
import time
from collections.abc import Callable, Iterable, Iterator
from datetime import date, timedelta
from enum import Enum
from itertools import chain, compress
from numbers import Number
from types import CodeType, FunctionType, GeneratorType, ModuleType
from typing import Final
from uuid import UUID

from raft_over_libp2p.object_graph import SCALARS, is_frozen

_log = logging.getLogger(__name__)

_MAX_DEPTH: Final = 12
_MAX_OBJECTS_PER_LEVEL: Final = 4096
"""Two random samples of this size from a million objects have about 16 in common."""
_SLOW_S: Final = 0.1
_CONSTANTS: Final[tuple[type, ...]] = (
    *SCALARS,
    type,
    ModuleType,
    CodeType,
    Enum,
    Number,
    date,
    timedelta,
    UUID,
)
_IMMUTABLE_PACKAGES: Final = frozenset({"rpds", "immutables", "pyrsistent"})


def isolated_snapshot(snapshot: Callable[[], Iterable[bytes]], machine: object) -> Iterator[bytes]:
    """Call ``snapshot``. Read its chunks now if they depend on a mutable part of ``machine``."""
    chunks = iter(snapshot())
    if not inspect.isgeneratorfunction(snapshot):
        read = _mutable_parts(chunks, through_callables=True)
        shared = [v for cls in type(machine).__mro__[:-1] for v in vars(cls).values()]
        if read.keys().isdisjoint(_mutable_parts((machine, *shared), through_callables=False)):
            return chunks
    begun_s = time.monotonic()
    copied = [chunk if type(chunk) is bytes else bytes(memoryview(chunk)) for chunk in chunks]
    if (taken_s := time.monotonic() - begun_s) > _SLOW_S:
        _log.warning(
            "the server waited %.1f s for %s.snapshot, whose iterator reads the live state; return "
            "an iterator over an immutable copy that does not use self",
            taken_s,
            type(machine).__name__,
        )
    return iter(copied)


def _mutable_parts(root: object, *, through_callables: bool) -> dict[int, object]:
    """Return the mutable objects that ``root`` refers to, by ID; of large containers a sample."""
    rng = random.Random(int(through_callables))  # noqa: S311 - the two samples must be independent
    seen = {id(root): root}
    level = [root]
    for _ in range(_MAX_DEPTH):
        parts = list(chain.from_iterable(map(_referents, level)))
        classes = {cls for cls in set(map(type, parts)) if not _is_constant(cls)}
        if not classes:
            break
        parts = list(compress(parts, map(classes.__contains__, map(type, parts))))
        if len(parts) > _MAX_OBJECTS_PER_LEVEL:
            parts = rng.sample(parts, _MAX_OBJECTS_PER_LEVEL)
        new = {
            id(part): part
            for part in parts
            if id(part) not in seen and (through_callables or not inspect.isroutine(part))
        }
        seen |= new
        level = list(new.values())
    return {key: part for key, part in seen.items() if not is_frozen(type(part))}


def _is_constant(cls: type) -> bool:
    return (
        issubclass(cls, _CONSTANTS)
        or str(cls.__module__).partition(".")[0] in _IMMUTABLE_PACKAGES
        # The ``State`` of an ``OpLog`` is immutable.
        or all(hasattr(cls, name) for name in ("snapshot_chunks", "merge", "restore"))
    )


def _referents(value: object) -> Iterable[object]:
    if isinstance(value, FunctionType):
        return value.__closure__, value.__defaults__, value.__kwdefaults__
    if isinstance(value, GeneratorType) and inspect.getgeneratorstate(value) == inspect.GEN_CREATED:
        # The generator of ``self._chunks(copy)`` holds ``self``, but may never use it.
        used = {n for step in dis.get_instructions(value.gi_code) for n in step.argrepr.split(", ")}
        if "super" not in value.gi_code.co_names:
            return [v for name, v in inspect.getgeneratorlocals(value).items() if name in used]
    parts = gc.get_referents(value)
    # Python may store the attributes of a frozen object in a dict, which nothing modifies.
    attributes = getattr(value, "__dict__", None) if is_frozen(type(value)) else None
    return attributes.values() if attributes else parts
