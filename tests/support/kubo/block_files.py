"""A model of ``BlockFiles``, so that the real ``Durability`` syncs the blocks of a model of Kubo."""

import inspect
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from errno import EIO

import trio

from tests.support.kubo.blockstore import Blockstore


async def run_on_the_clock(work: Callable[..., object], *arguments: object) -> None:
    """Stand in for ``run_in_thread``, and await ``work`` if it is async. A thread cannot wait for a mock clock."""
    await trio.lowlevel.checkpoint_if_cancelled()
    with trio.CancelScope(shield=True):
        await trio.lowlevel.checkpoint()
        if inspect.isawaitable(result := work(*arguments)):
            await result


@dataclass(eq=False)
class ModelFiles:
    """The block files of one run of Kubo."""

    _kubo: Blockstore
    _flush: Callable[[bool], Awaitable[bool]]
    """Takes the time of a sync, and tells whether it has succeeded. Its argument is true for ``syncfs``."""
    _max_single_files: int = 64

    def __post_init__(self) -> None:
        self.is_killed = False
        """Whether its process is dead, so that a running sync has no effect."""
        self.is_synced = False
        """Whether it was closed without leaving the mark that causes a search for torn files."""
        self._taken_writes: int | None = None
        self._written = trio.lowlevel.ParkingLot()
        self._kubo.on_unsynced = self._written.unpark_all

    @property
    def has_new(self) -> bool:
        return self._taken_writes != self._kubo.unsynced_writes

    async def wait_for_new(self) -> None:
        if not self.has_new:
            await self._written.park()

    async def sync(self) -> None:
        """Cover the blocks that were written before this call, and no later ones."""
        taken, is_first = dict(self._kubo.unsynced), self._taken_writes is None
        self._taken_writes = self._kubo.unsynced_writes
        has_succeeded = await self._flush(is_first or len(taken) > self._max_single_files)
        if not self.is_killed:
            self._kubo.end_sync(taken, has_succeeded=has_succeeded)
        if not has_succeeded:
            raise OSError(EIO, "Input/output error")

    def close(self, *, is_synced: bool) -> None:
        self.is_synced = is_synced and not self.is_killed
