"""Reads the blocks of an upload once for several holders, because an export costs as much as a transfer.

Invariants:

1. A reader that ends without an error has yielded every block.
2. A reader that is ``MAX_LAG_S`` late for a batch leaves the shared read, and reads the content by itself.
   So a holder that hangs delays the others only once. The last reader may take any time.
3. After an error of the shared read, each reader reads by itself, and meets any lasting error there.
4. A reader skips only the batches that it has yielded before. It does not rely on their order.
   It yields an empty list for each skipped batch, so its caller sees the progress.
"""

import math
from collections.abc import AsyncGenerator, Callable, Hashable, Iterable
from contextlib import aclosing, suppress
from hashlib import sha256
from typing import Final, TypeAlias

import trio

from node.blocks.upload_content import Block
from node.errors import IPFSError

Batches: TypeAlias = AsyncGenerator[list[Block]]

MAX_LAG_S: Final = 0.5
"""How long the shared read waits for a reader to take a batch."""


class FanOut:
    """One call of ``read``, whose batches go to all ``readers``. Run :meth:`run` while they read."""

    def __init__(self, read: Callable[[], Batches], readers: Iterable[Hashable]) -> None:
        self._read = read
        self._channels = {each: trio.open_memory_channel[list[Block]](1) for each in readers}
        self._is_complete_for: set[Hashable] = set()

    async def run(self) -> None:
        """Pass on the batches until they end, or until no reader is left."""
        senders = {reader: send for reader, (send, _) in self._channels.items()}
        with suppress(IPFSError):
            async with aclosing(self._read()) as batches:
                while senders and (batch := await anext(batches, None)):
                    for reader, send in list(senders.items()):
                        lag_s = MAX_LAG_S if len(senders) > 1 else math.inf
                        with suppress(trio.BrokenResourceError), trio.move_on_after(lag_s):
                            await send.send(batch)
                            continue
                        senders.pop(reader).close()
            self._is_complete_for = set(senders)
        for send in senders.values():
            send.close()

    async def batches(self, reader: Hashable) -> Batches:
        """Yield all blocks for ``reader``, which may call this once. Raises ``IPFSError``."""
        yielded = set()
        if reader in self._channels:
            with self._channels[reader][1] as shared:
                async for batch in shared:
                    yielded.add(_digest(batch))
                    yield batch
        if reader not in self._is_complete_for:
            async with aclosing(self._read()) as batches:
                async for batch in batches:
                    yield [] if _digest(batch) in yielded else batch


def _digest(batch: list[Block]) -> bytes:
    return sha256(b"".join(block.cid for block in batch)).digest()
