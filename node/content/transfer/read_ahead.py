"""Reads blocks ahead of their reader, within a bound on the memory of all readers.

Invariants:

1. A reader gets the blocks in the order of its CIDs, and an error only at the block that has failed.
2. A batch is charged to the budgets from its start until its reader has taken it, or has left.
3. A waiting reader never waits for room. Without room it asks for one block at a time, so readers that
   stall cannot stop the others.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Final, TypeAlias

import trio

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.hashes import inline_data
from node.rpc.blocks import FULL_REPLY_BYTES
from raft_over_libp2p.errors import RaftError

Fetch: TypeAlias = Callable[[Sequence[bytes]], Awaitable[list[bytes]]]
"""Returns the checked data of the first CIDs: at least one block, and about one full reply at most."""

ALL_READS_BYTES: Final = 40 * FULL_REPLY_BYTES
_ONE_READ_BYTES: Final = 8 * FULL_REPLY_BYTES
_BATCHES_AHEAD: Final = 4
_FIRST_BATCH_BLOCKS: Final = 4
"""While the size of the blocks is unknown. So many blocks of the default size fill a reply."""
_MAX_BATCH_BLOCKS: Final = 32


@dataclass(slots=True)
class Budget:
    """The room for blocks that no reader has taken yet. A batch that is larger than expected overdraws it."""

    free_bytes: int


@dataclass(slots=True)
class _Batch:
    count: int
    charged_bytes: int = 0
    blocks: list[bytes] = field(default_factory=list)
    error: Exception | None = None
    ended: trio.Event = field(default_factory=trio.Event)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


class ReadAhead:
    """The ``Blocks`` of one read. Its tasks run in ``tasks``, so no cancel scope spans a ``yield``."""

    def __init__(
        self,
        fetch: Fetch,
        check: Callable[[bytes], None],
        tasks: trio.Nursery,
        shared: Budget,
    ) -> None:
        """``check`` raises an error for a CID that this read must not return."""
        self._fetch = fetch
        self._check = check
        self._tasks = tasks
        self._budgets = shared, Budget(_ONE_READ_BYTES)
        self._windows: dict[object, dict[int, _Batch]] = {}
        """For each open ``each``, its batches by the position of their first CID."""

    async def get(self, cid: bytes) -> bytes:
        async with aclosing(self.each([cid])) as blocks:
            return await anext(blocks)

    async def each(self, cids: Sequence[bytes]) -> AsyncGenerator[bytes]:
        inline = [inline_data(cid) for cid in cids]
        stored = [cid for cid, data in zip(cids, inline, strict=True) if data is None]
        async with aclosing(self._stored(stored)) as blocks:
            for cid, data in zip(cids, inline, strict=True):
                if data is None:
                    self._check(cid)
                    yield await anext(blocks)
                else:
                    await trio.lowlevel.checkpoint()
                    yield data

    def close(self) -> None:
        """Stop all batches, also those of an ``each`` that was not closed."""
        for window in self._windows.values():
            self._drop(window)

    async def _stored(self, cids: Sequence[bytes]) -> AsyncGenerator[bytes]:
        key, position, block_bytes = object(), 0, FULL_REPLY_BYTES // _FIRST_BATCH_BLOCKS
        window = self._windows[key] = {}
        try:
            while position < len(cids):
                self._fill(window, cids, position, block_bytes)
                batch = window[position]
                await batch.ended.wait()
                if not batch.blocks:
                    raise batch.error or IPFSUnavailable("the read was stopped with this peer")
                block_bytes = max(1, *map(len, batch.blocks))
                batch.blocks.reverse()
                while batch.blocks:
                    yield batch.blocks.pop()
                self._charge(batch, 0)
                window.pop(position, None)
                position += batch.count
        finally:
            self._drop(self._windows.pop(key))

    def _fill(
        self, window: dict[int, _Batch], cids: Sequence[bytes], position: int, block_bytes: int
    ) -> None:
        """Start the missing batches from ``position`` on. A short reply leaves a gap behind it."""
        start, count = position, min(-(-FULL_REPLY_BYTES // block_bytes), _MAX_BATCH_BLOCKS)
        for _ in range(_BATCHES_AHEAD):
            if start not in window:
                has_room = all(budget.free_bytes > 0 for budget in self._budgets)
                if start == len(cids) or not (has_room or start == position):
                    return
                later = [other for other in window if other > start]
                end = min(start + (count if has_room else 1), len(cids), *later)
                batch = window[start] = _Batch(end - start)
                self._charge(batch, max(block_bytes, FULL_REPLY_BYTES))
                try:
                    self._tasks.start_soon(self._run, batch, cids[start:end])
                except RuntimeError:  # The nursery has ended with this peer.
                    batch.ended.set()
            start += window[start].count

    async def _run(self, batch: _Batch, cids: Sequence[bytes]) -> None:
        try:
            with batch.scope:
                blocks = await self._fetch(cids)
                if not batch.scope.cancel_called:
                    batch.blocks, batch.count = blocks, len(blocks)
                    self._charge(batch, sum(map(len, blocks)))
        except (IPFSError, RaftError) as error:
            batch.error = error
        finally:
            batch.ended.set()

    def _drop(self, window: dict[int, _Batch]) -> None:
        while window:
            _, batch = window.popitem()
            batch.scope.cancel()
            self._charge(batch, 0)

    def _charge(self, batch: _Batch, size_bytes: int) -> None:
        for budget in self._budgets:
            budget.free_bytes -= size_bytes - batch.charged_bytes
        batch.charged_bytes = size_bytes
