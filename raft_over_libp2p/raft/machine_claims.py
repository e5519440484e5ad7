"""Let only one server change a state machine, because a second would apply the log to it again.

The record is kept for the whole process, and not in the object: a state machine may have slots, or
may write all its attributes to its snapshots.
"""

import hashlib
import inspect
import logging
import sys
import threading
import weakref
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from types import MemberDescriptorType
from typing import Final

import msgspec

from raft_over_libp2p.errors import LocalProtocolError

_MAX_KEPT: Final = 256
_HELPERS: Final = (type(threading.Lock()), type(threading.RLock()), logging.Logger)


@dataclass(slots=True)
class _Use:
    initial: bytes | None
    """The fingerprint of the state machine when it was new."""
    owner: object = None
    """The token of the claim that changed the state machine last."""
    has_applied: bool = False


_lock: Final = threading.Lock()
_uses: Final[dict[int, _Use]] = {}
"""By the ID of the state machine."""
_kept: Final[dict[int, object]] = {}
"""State machines without weak references. Keeping them prevents the reuse of their IDs."""


class Claim:
    """The right of one server to change ``machine``. The first server that changes it gets the right.

    Raises:
        LocalProtocolError: ``machine`` contains operations that another server applied.

    """

    def __init__(self, machine: object) -> None:
        self._name = type(machine).__name__
        self._token = object()
        self._has_changed = False
        fingerprint = _fingerprint(machine)
        with _lock:
            use = self._use = _uses.get(id(machine)) or _register(machine, fingerprint)
            if fingerprint is not None and fingerprint == use.initial:
                use.owner, use.has_applied = None, False  # The program may have emptied it.
            elif use.has_applied:
                raise self._refusal()

    def before_apply(self) -> None:
        """Raise LocalProtocolError if another server has changed the state machine."""
        use = self._use
        if use.owner is self._token and use.has_applied:
            return
        with _lock:
            self._take(may_replace=False)
            use.has_applied = True

    def before_adopt(self) -> None:
        """Like :meth:`before_apply`, but permit replacing the snapshot that a failed start loaded."""
        with _lock:
            self._take(may_replace=not self._use.has_applied and not self._has_changed)

    def _take(self, *, may_replace: bool) -> None:
        if self._use.owner not in {None, self._token} and not may_replace:
            raise self._refusal()
        self._use.owner, self._has_changed = self._token, True

    def _refusal(self) -> LocalProtocolError:
        return LocalProtocolError(
            f"another server has used this {self._name}, so operations would be applied twice; "
            f"create a new {self._name}() for each server and each start"
        )


def _register(machine: object, fingerprint: bytes | None) -> _Use:
    alone = {0: object()}
    for key in list(_kept):
        if len(_kept) >= _MAX_KEPT or sys.getrefcount(_kept[key]) == sys.getrefcount(alone[0]):
            del _uses[key], _kept[key]
    try:
        weakref.finalize(machine, _uses.pop, id(machine), None)
    except TypeError:
        _kept[id(machine)] = machine
    use = _uses[id(machine)] = _Use(fingerprint)
    return use


def _fingerprint(machine: object) -> bytes | None:
    """Hash the attributes of ``machine``. Return None if one of them may hide a part of the state."""
    if isinstance(machine, (dict, list, set, deque, bytearray)):
        return None  # Its items are no attributes.
    attributes = {}
    for name in dir(type(machine)):
        value = inspect.getattr_static(machine, name, None)
        if name.startswith(("__", "_abc_", "_is_protocol")):
            continue
        if isinstance(value, MemberDescriptorType):
            attributes[name] = getattr(machine, name, None)
        elif not hasattr(value, "__get__"):
            attributes[name] = value
    attributes.update(getattr(machine, "__dict__", {}))
    try:
        return hashlib.sha256(msgspec.msgpack.encode(attributes, enc_hook=_plain)).digest()
    except TypeError, ValueError, OverflowError, RecursionError:
        return None


def _plain(value: object) -> object:
    """Return the state in ``value`` as data that msgspec can encode."""
    if isinstance(value, deque):
        return list(value)
    if isinstance(value, Mapping) and not value:  # Reading a large one could block.
        return {}
    if isinstance(value, _HELPERS) or inspect.isroutine(value):
        return None
    raise TypeError(type(value))
