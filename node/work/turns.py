"""A work queue, and completion events by CID. Both are unbounded, so their callers must set limits."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable, Iterator
from typing import Generic, TypeVar
from weakref import WeakValueDictionary

import trio

T = TypeVar("T", bound=Hashable)


class Turns(Generic[T]):
    """Waiting items. The newest and the oldest take turns, so a long list buries no single request."""

    def __init__(self) -> None:
        self._items: OrderedDict[T, None] = OrderedDict()
        self._takers = trio.lowlevel.ParkingLot()
        self._takes_newest = True

    def __len__(self) -> int:
        return len(self._items)

    def __iter__(self) -> Iterator[T]:
        return iter(self._items)

    def put(self, item: T) -> None:
        """Add ``item``, unless it waits already."""
        self._items[item] = None
        self._takers.unpark()

    def discard(self, item: T) -> None:
        """Remove ``item`` if it waits."""
        self._items.pop(item, None)

    async def take(self, most: int) -> list[T]:
        """Wait for items, and remove up to ``most``."""
        await trio.lowlevel.checkpoint()
        while not self._items:
            await self._takers.park()
        self._takes_newest = last = not self._takes_newest
        return [self._items.popitem(last)[0] for _ in range(min(most, len(self._items)))]

    def take_all(self) -> list[T]:
        """Remove and return all items, without waiting."""
        items = list(self._items)
        self._items.clear()
        return items


class Ends:
    """Lets tasks wait until the work on a CID ends."""

    def __init__(self) -> None:
        self._events: WeakValueDictionary[bytes, trio.Event] = WeakValueDictionary()

    async def wait(self, cid: bytes) -> None:
        """Wait for the next :meth:`announce` of ``cid``."""
        await self._events.setdefault(cid, trio.Event()).wait()

    def announce(self, cid: bytes) -> None:
        """Wake the tasks that wait for ``cid``."""
        if (event := self._events.pop(cid, None)) is not None:
            event.set()
