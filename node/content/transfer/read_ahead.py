"""Reads blocks ahead of their reader, within a bound on the memory of all readers.

A *forecast* goes depth first through the links that a ``Walk`` will follow, and through the blocks that have
arrived. It asks for the missing blocks in that order. So one call serves many folders or files, and a tree
costs about one round trip for each level.

Invariants:

1. A reader gets an error only at the block that has failed.
2. A batch is charged to the budget while it runs, and a block while it is held.
3. A waiting reader never waits for room. Without room it asks for one block at a time, so readers that
   stall cannot stop the others.
4. A forecast follows at most ``_AHEAD_LINKS`` links, and each CID once. So an endless DAG costs little.
5. A block is dropped before its reader has taken it only if the walk holds ``_HELD_BYTES``, or pauses.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Final, TypeAlias

import trio

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.car import MAX_BLOCK_BYTES
from node.ipfs.hashes import inline_data
from node.ipfs.links import RAW
from node.ipld.dag_pb import Link
from node.rpc.blocks import FULL_REPLY_BYTES
from node.unixfs.blocks import Walk
from node.unixfs.dag import memory_of
from node.unixfs.memory import Share
from raft_over_libp2p.errors import RaftError

Fetch: TypeAlias = Callable[[Sequence[bytes]], Awaitable[list[bytes]]]
"""Returns the checked data of the first CIDs: at least one block, and about one full reply at most."""

_AHEAD_BYTES: Final = 8 * FULL_REPLY_BYTES
_AHEAD_LINKS: Final = 512
_HELD_BYTES: Final = 2 * _AHEAD_BYTES
"""A walk also holds the blocks that later arrivals have pushed out of its forecast."""
_MAX_BATCHES: Final = 8
"""The batches of one read that run at the same time, apart from one that its reader waits for."""
_MAX_BATCH_BLOCKS: Final = 64
_USUAL_BLOCK_BYTES: Final = 257 * 1024
"""A leaf of the default chunker. A link that states more probably leads to a small block with links."""
_RAW_PREFIX: Final = bytes([1, RAW])
_ENTRY_BYTES: Final = 300
"""The memory of a held block, without its data and links."""


@dataclass(slots=True)
class _Held:
    found: bytes | Exception
    size_bytes: int = _ENTRY_BYTES
    links: Sequence[Link] = ()
    is_taken: bool = False


@dataclass(slots=True)
class _Lane:
    """The requested and the buffered blocks of one traversal of a DAG."""

    walk: Walk | None
    held: dict[bytes, _Held] = field(default_factory=dict)
    held_bytes: int = 0
    requested: set[bytes] = field(default_factory=set)
    guessed_bytes: int = _USUAL_BLOCK_BYTES
    """The size of the latest blocks whose links did not tell it."""
    progress: float = 0
    """What the reader has taken since the latest forecast, in batches. An arrival counts as a batch."""

    def expected_bytes(self, link: Link) -> int:
        return link.size_bytes if _tells_size(link) else self.guessed_bytes

    def forecast(self, cid: bytes, max_bytes: float) -> tuple[dict[bytes, Link], bool]:
        """Return the links from ``cid`` on, by their CIDs, and whether a limit has cut them short."""
        links, size_bytes = dict[bytes, Link](), 0
        stack = [chain([Link(b"", cid, 0)], self.walk.upcoming() if self.walk else ())]
        for _ in range(_AHEAD_LINKS):
            while (link := next(stack[-1], None)) is None:
                stack.pop()
                if not stack:
                    return links, False
            if link.cid not in links:
                held = self.held.get(link.cid)
                if held and isinstance(held.found, Exception):  # The read will end there.
                    return links | {link.cid: link}, False
                size_bytes += held.size_bytes if held else self.expected_bytes(link)
                if held and held.links:
                    stack.append(chain(held.links))
            links[link.cid] = link
            if size_bytes >= max_bytes:
                break
        return links, True


class ReadAhead:
    """Gets the blocks of one read. Its tasks run in ``tasks``, so no cancel scope spans a ``yield``."""

    def __init__(
        self,
        fetch: Fetch,
        check: Callable[[bytes], None],
        tasks: trio.Nursery,
        memory: Share,
    ) -> None:
        """``check`` raises an error for a CID that this read must not return."""
        self._fetch = fetch
        self._check = check
        self._tasks = tasks
        self._memory, self._budget = memory, memory.budget
        memory.on_pause.append(self.close)
        self._lanes: dict[Walk | None, _Lane] = {}
        self._batches: dict[trio.CancelScope, int] = {}
        """The running batches, and what each is charged."""
        self._arrivals = trio.lowlevel.ParkingLot()

    async def get(self, cid: bytes, walk: Walk | None = None) -> bytes:
        if (data := inline_data(cid)) is not None:
            return data
        self._check(cid)
        lane = self._lanes.get(walk) or self._lanes.setdefault(walk, _Lane(walk))
        if lane.progress >= 1 or cid not in lane.held:
            self._fill(lane, cid)
        while (held := lane.held.get(cid)) is None:
            await self._arrivals.park()
            self._fill(lane, cid)
        held.is_taken = True
        lane.progress += _share_of_batch(held.size_bytes)
        if isinstance(held.found, Exception):
            self._drop(lane, cid)
            raise held.found
        return held.found

    def close(self) -> None:
        """Stop all batches, and drop all blocks. A later :meth:`get` fetches them again."""
        while self._batches:
            scope, charged_bytes = self._batches.popitem()
            scope.cancel()
            self._budget.ahead_bytes += charged_bytes
        while self._lanes:
            self._budget.ahead_bytes += self._lanes.popitem()[1].held_bytes

    def _fill(self, lane: _Lane, cid: bytes) -> None:
        """Drop the blocks that the reader has passed, and start batches. The reader wants ``cid`` now."""
        links, is_cut_short = lane.forecast(cid, min(_AHEAD_BYTES, self._memory.window_bytes))
        lane.progress = 0
        for other, held in list(lane.held.items()):
            if other not in links:
                if held.is_taken or lane.held_bytes >= _HELD_BYTES:
                    self._drop(lane, other)
            elif held.is_taken and other != cid and self._budget.ahead_bytes <= 0:
                self._drop(lane, other)
        for batch, is_full in _missing(lane, links):
            has_room = self._budget.ahead_bytes > 0
            if batch[0].cid == cid:
                self._start(lane, batch if has_room else batch[:1])
            elif has_room and len(self._batches) < _MAX_BATCHES and (is_full or not is_cut_short):
                self._start(lane, batch)
            else:
                return

    def _start(self, lane: _Lane, links: Sequence[Link]) -> None:
        scope = trio.CancelScope()
        try:
            self._tasks.start_soon(self._run, lane, links, scope)
        except RuntimeError:  # The nursery has ended with this peer.
            raise _stopped() from None
        self._batches[scope] = max(FULL_REPLY_BYTES, *map(lane.expected_bytes, links))
        self._budget.ahead_bytes -= self._batches[scope]
        lane.requested.update(link.cid for link in links)

    async def _run(self, lane: _Lane, links: Sequence[Link], scope: trio.CancelScope) -> None:
        cids, found = [link.cid for link in links], [_Held(_stopped())]
        try:
            with scope:
                blocks = zip(cids, await self._fetch(cids), strict=False)
                found = [await _examined(lane.walk, cid, data) for cid, data in blocks]
        except (IPFSError, RaftError) as error:
            found = [_Held(error)]
        finally:
            if scope in self._batches:
                self._budget.ahead_bytes += self._batches.pop(scope)
                self._hold(lane, links, found)

    def _hold(self, lane: _Lane, links: Sequence[Link], found: Sequence[_Held]) -> None:
        """End a batch. The next forecast asks again for the blocks that a short reply has left out."""
        guessed = []
        for link, held in zip(links, found, strict=False):
            lane.held[link.cid] = held
            lane.held_bytes += held.size_bytes
            self._budget.ahead_bytes -= held.size_bytes
            if isinstance(held.found, bytes) and not _tells_size(link):
                guessed.append(held.size_bytes)
        lane.guessed_bytes = max(guessed, default=lane.guessed_bytes)
        lane.requested.difference_update(link.cid for link in links)
        lane.progress = 1
        self._arrivals.unpark_all()

    def _drop(self, lane: _Lane, cid: bytes) -> None:
        size_bytes = lane.held.pop(cid).size_bytes
        lane.held_bytes -= size_bytes
        self._budget.ahead_bytes += size_bytes


def _missing(lane: _Lane, links: dict[bytes, Link]) -> Iterator[tuple[list[Link], bool]]:
    """Yield the links that must be requested, in batches, and whether each fills a reply."""
    batch, share = [], 0.0
    for cid, link in links.items():
        if cid not in lane.held and cid not in lane.requested and inline_data(cid) is None:
            batch.append(link)
            share += _share_of_batch(lane.expected_bytes(link))
            if share >= 1:
                yield batch, True
                batch, share = [], 0.0
    if batch:
        yield batch, False


async def _examined(walk: Walk | None, cid: bytes, data: bytes) -> _Held:
    links = (await walk.links_below(cid, data))[:_AHEAD_LINKS] if walk else ()
    return _Held(data, _ENTRY_BYTES + len(data) + memory_of(links), links)


def _tells_size(link: Link) -> bool:
    is_raw = link.cid.startswith(_RAW_PREFIX)
    return 0 < link.size_bytes <= (MAX_BLOCK_BYTES if is_raw else _USUAL_BLOCK_BYTES)


def _share_of_batch(size_bytes: int) -> float:
    return max(size_bytes / FULL_REPLY_BYTES, 1 / _MAX_BATCH_BLOCKS)


def _stopped() -> IPFSUnavailable:
    return IPFSUnavailable("the read was stopped with this peer")
