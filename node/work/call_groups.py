"""Lets concurrent uploads share calls to the IPFS daemon and to the holders.

Invariants:

1. A call that finds no running call of its kind waits for nothing. The calls that arrive meanwhile form
   the next group.
2. A group waits at most ``GATHER_S`` for the previous one, so a slow call delays others only briefly.
3. Each group has a task of its own. A cancelled caller leaves at once, and does not affect the others.
   The call of a group is cancelled when its last caller has left.
4. A result comes from a call that began after its caller had joined. So no evidence is older than the
   question.
"""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import trio

from node.work.task import Errors

MAX_GROUP_ITEMS: Final = 64
"""The maximum number of items in a group. The tracker pins the same number in one call."""
MAX_GROUP_BYTES: Final = 1024 * 1024
"""The maximum total size of the items in a group. Sending that much takes a second at 10 Mbit/s."""
GATHER_S: Final = 0.2
"""The longest wait for the previous group, which usually ends much sooner."""


@dataclass(slots=True, eq=False)
class _Group:
    items: dict[object, Any] = field(default_factory=dict)
    """The item of each caller that still waits, by a token of that caller."""
    size_bytes: int = 0
    has_begun: bool = False
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    has_ended: trio.Event = field(default_factory=trio.Event)
    results: dict[object, Any] = field(default_factory=dict)
    error: Exception | None = None

    def has_room(self, size_bytes: int) -> bool:
        is_open = not (self.has_begun or self.scope.cancel_called)
        is_light = self.size_bytes + size_bytes <= MAX_GROUP_BYTES
        return is_open and is_light and len(self.items) < MAX_GROUP_ITEMS


class CallGroups:
    """The shared calls of one member. While :meth:`run` does not run, each caller makes its own call."""

    def __init__(self, errors: Errors) -> None:
        """``errors`` are those that the calls may raise."""
        self._errors = errors
        self._nursery: trio.Nursery | None = None
        self._latest: dict[Hashable, _Group] = {}

    async def run(self) -> None:
        """Make the calls until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None

    async def join[T, R](
        self,
        kind: Hashable,
        call: Callable[[list[T]], Awaitable[Sequence[R]]],
        item: T,
        size_bytes: int = 0,
    ) -> R:
        """Return the result of ``call`` for ``item``, or raise the error of its whole group.

        ``call`` returns a result for each item, or raises one of ``errors``. All callers with the
        same ``kind`` must pass equivalent functions.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._nursery is not None:
            group = previous = self._latest.get(kind)
            if group is None or not group.has_room(size_bytes):
                group = self._latest[kind] = _Group()
                self._nursery.start_soon(self._run, kind, call, group, previous)
            token = object()
            group.items[token] = item
            group.size_bytes += size_bytes
            try:
                await group.has_ended.wait()
            finally:
                del group.items[token]
                if not group.items:
                    group.scope.cancel()
            if group.error is not None:
                raise group.error
            if token in group.results:
                result: R = group.results[token]
                return result
        return (await call([item]))[0]

    async def _run[T, R](
        self,
        kind: Hashable,
        call: Callable[[list[T]], Awaitable[Sequence[R]]],
        group: _Group,
        previous: _Group | None,
    ) -> None:
        try:
            with group.scope:
                if previous is not None:
                    with trio.move_on_after(GATHER_S):
                        await previous.has_ended.wait()
                await trio.lowlevel.checkpoint_if_cancelled()
                group.has_begun, tokens = True, list(group.items)
                results = await call(list(group.items.values()))
                group.results = dict(zip(tokens, results, strict=True))
        except self._errors as error:
            group.error = error
        finally:
            group.has_ended.set()
            if self._latest.get(kind) is group:
                del self._latest[kind]
