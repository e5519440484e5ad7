"""Replaces altered blocks. Kubo overwrites no block, and removes a pinned one only in ``repo/verify``.

That command reads the whole repository, and with ``drop`` it removes each block whose read fails for any
reason. Invariants:

1. ``drop`` runs only when the good data of an altered block is at hand.
2. It runs only just after a plain run that has reported wrong hashes and nothing else.
3. One run serves all pins that wait for it.
4. Each removed block is read, which corrects Kubo's cache of keys, and is then fetched from a member. So
   the pins whose damage was not known yet are healed, too.
5. Kubo does not tell which pins need a removed block. So all copies are verified again, unless every
   removed block is known to be back. That also holds if this peer is killed during the run.
"""

import logging
from collections.abc import Callable
from contextlib import aclosing
from pathlib import Path
from typing import Final

import trio

from node.account.space import SpaceAccount
from node.blocks.dag_repair import DagRepair
from node.blocks.sources import BlockSearch
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.block_list import BlockList
from node.ipfs.car import Block
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Flaw
from node.tracker.integrity.crash_guard import CrashGuard
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.ownership.doubts import REPOSITORY, Removal
from raft_over_libp2p.errors import StorageError

logger = logging.getLogger(__name__)

_MAX_HELD_BYTES: Final = 16 * 1024 * 1024
_MAX_HELD_BLOCKS: Final = 4096
"""Further blocks are fetched again after the run."""
_PAUSE_FACTOR: Final = 10
"""After a run that failed, none begins for so many times its duration."""


class AlteredBlocks:
    """The good data of altered blocks, until they are replaced."""

    def __init__(
        self,
        ipfs: IPFSDaemon,
        account: SpaceAccount,
        scratch: Path,
        damage: DamageMarks,
        guard: CrashGuard,
    ) -> None:
        self._damage = damage
        self._guard = guard
        self._ipfs = ipfs
        self._account = account
        self._scratch = scratch
        self._held: dict[bytes, bytes] = {}
        self._held_bytes = 0
        self._error = ""
        self._paused_until = 0.0

    def hold(self, block: Block) -> None:
        """Keep the good data of an altered block for the next run."""
        has_room = self._held_bytes < _MAX_HELD_BYTES and len(self._held) < _MAX_HELD_BLOCKS
        if has_room and block.cid not in self._held:
            self._held[block.cid] = block.data
            self._held_bytes += len(block.data)

    async def replace(self, search: BlockSearch, on_drop: Callable[[], None]) -> str:
        """Replace all altered blocks. Return why that is not possible, or nothing after an outage.

        ``on_drop`` is called when a removed block may stay missing.
        """
        held, self._held, self._held_bytes = self._held, {}, 0
        began_at = trio.current_time()
        if self._error and began_at < self._paused_until:
            return self._error
        self._error = ""
        try:
            async with self._ipfs.removal_lock:
                # A ``block/rm`` that has timed out could still remove a block's replacement.
                await self._ipfs.gate.wait_for_removals()
                if await self._put(held):
                    async with self._guard.reading(REPOSITORY):
                        await self._check_repository()
                        async with self._damage.recheck.removal(on_drop) as removal:
                            await self._drop(held, search, removal)
                    await self._damage.deaths.forget(REPOSITORY)
        except IPFSUnavailable as error:
            logger.debug("altered blocks are not replaced: %s", error)
        except (IPFSError, StorageError) as error:
            now = trio.current_time()
            self._error, self._paused_until = str(error), now + _PAUSE_FACTOR * (now - began_at)
        return self._error

    async def _put(self, held: dict[bytes, bytes]) -> bool:
        """Store the blocks that are missing by now. Tell whether any other is still altered."""
        is_altered = False
        for cid, data in held.items():
            found = await self._ipfs.read_checked(cid)
            is_altered |= found is Flaw.ALTERED
            if found is Flaw.MISSING:
                await self._ipfs.put_blocks([(cid, data)])
        return is_altered

    async def _check_repository(self) -> None:
        logger.info("reading the whole IPFS repository, in order to replace altered blocks")
        count = 0
        async with aclosing(self._ipfs.altered_blocks(drops=False)) as cids:
            async for _ in cids:
                count += 1
        if not count:
            raise IPFSError(
                "the block is not in the repository; `ipfs add --nocopy` may have made it"
            )

    async def _drop(self, held: dict[bytes, bytes], search: BlockSearch, removal: Removal) -> None:
        failure, has_dropped = None, False
        async with aclosing(BlockList(self._scratch)) as dropped:
            try:
                async with aclosing(self._ipfs.altered_blocks(drops=True)) as cids:
                    async for cid in cids:
                        has_dropped = True
                        await dropped.add([cid])
            except IPFSError as error:
                logger.warning("altered blocks cannot be removed: %s", error)
                failure = error
            is_still_altered = await self._put(held)
            repair = DagRepair(self._ipfs, self._account, search, dropped, is_recursive=False)
            await repair.run()
        if failure is None:
            removal.is_harmless = repair.lost is None
            return
        # A run that ends early may remove blocks without a report, unless the daemon can remove none.
        was_cut_off = has_dropped or isinstance(failure, IPFSUnavailable)
        removal.is_harmless = is_still_altered and not was_cut_off
        raise failure
