"""Gets the blocks of a stalled pin from other members, with the walk that heals a copy.

Invariants:

1. The IPFS daemon tries first. A pull begins only when the daemon gets no blocks.
2. A pull only adds blocks, whose hashes it has checked. The daemon's pin alone makes them a copy.
3. The pin starts again after a pull, because a waiting pin may not notice blocks that were put.
4. If a walk finds a block nowhere, later pulls ask only for that block. The whole DAG is read again when
   that block has arrived, or when the pin is retried.
5. Missing root blocks are pulled together, and so is what arrives below them within ``_SHARED_WALK_S``.
6. A walk reads the stored blocks, and a damaged one can crash the daemon. So a pull is not retried after the
   daemon has stopped. Only a new stall of the pin begins another one.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import aclosing, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from node import limits
from node.account.space import NoRoom, SpaceAccount
from node.blocks.admission import refresh_if_tight
from node.blocks.dag_repair import DagRepair, may_have_links
from node.blocks.sources import BlockSearch, BlockSources
from node.errors import IPFSUnavailable
from node.ipfs.block_list import BlockList, scratch_errors
from node.ipfs.car import Block
from node.ipfs.commands import suppress_unless_outage
from node.ipfs.daemon import IPFSDaemon
from node.tracker.share import Share
from node.work.backoff import Backoff
from node.work.queue import LongJobs, WorkQueue

_MAX_PULLS: Final = 4096
_SHARED_WALK_S: Final = 2.0
_CUT_OFF_S: Final = 10.0
"""For this long after a pull has brought blocks, a pin whose root came late counts as stalled at once."""


@dataclass(eq=False, repr=False)
class BlockPulls:
    """The pulls of one tracker."""

    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _share: Share
    _sources: BlockSources
    _scratch: Path
    _on_arrival: Callable[[bytes, bool], None]
    """Called with a CID whose pin must start again, and with whether blocks came."""
    _on_daemon_stop: Callable[[bytes, IPFSUnavailable], None]

    def __post_init__(self) -> None:
        self._queue = WorkQueue(
            "block-pulls",
            self._pull,
            max_keys=_MAX_PULLS,
            retry=Backoff(2.0, 60.0),
            retries_all=False,  # On a full disk, each retry would download blocks in vain.
            rest_factor=3,
            at_once=8,
            long_jobs=LongJobs(after_s=5.0, at_once=4),
        )
        self.tasks = (self._queue,)
        self._walks: dict[bytes, DagRepair] = {}
        self._whole: set[bytes] = set()
        """Pins that started again although the daemon had all blocks. A pull cannot help them."""
        self._lost: dict[bytes, bytes] = {}
        """For each pin, the first block that its latest walk found nowhere."""
        self._helped_at = -math.inf
        self._turn = trio.Lock()

    @property
    def member_count(self) -> int:
        """The number of members, including this peer."""
        return len(self._sources.in_order([]))

    def reaches_all_members(self) -> bool:
        """Tell whether each other member hands out its blocks. A Go member does not."""
        sources = self._sources
        return all(each == sources.own or sources.hands_out(each) for each in sources.in_order([]))

    def note_wait(self, cid: bytes, *, has_late_root: bool, waited_s: float) -> None:
        """Note that the pin of ``cid`` has got no block for ``waited_s``."""
        is_cut_off = has_late_root and trio.current_time() - self._helped_at < _CUT_OFF_S
        is_possible = not self._ipfs.is_store and cid not in self._whole
        is_stalled = is_cut_off or waited_s >= limits.STALLED_PIN_S
        if is_possible and is_stalled and cid not in self._queue:  # A running pull is enough.
            self._queue.add(cid)

    def is_arriving(self, cid: bytes) -> bool:
        """Tell whether a pull of ``cid`` runs, and has brought blocks."""
        return cid in self._walks and self._walks[cid].stored_count > 0

    def forget_findings(self, cid: bytes) -> None:
        """Let the next pull of ``cid`` walk the whole DAG. This does not make that pull start sooner."""
        self._whole.discard(cid)
        self._lost.pop(cid, None)

    def allow(self, cid: bytes) -> None:
        """Let the next stall of ``cid`` begin a pull, whatever the earlier ones found."""
        self.forget_findings(cid)
        self._queue.end_pause(cid)

    def discard(self, cid: bytes) -> None:
        """End the pull for a pin that is stored, has failed, was changed or is not wanted any more."""
        self.forget_findings(cid)
        self._queue.discard(cid)

    async def pull_roots(self, roots: Sequence[bytes], on_arrival: Callable[[bytes], None]) -> int:
        """Store the absent ``roots`` that a member has. Call ``on_arrival`` for each, and count them."""
        if not roots:
            return 0
        count = 0
        search = BlockSearch(self._sources, self._ipfs, self._share.wanted(roots[0]))
        async with aclosing(search.find(roots)) as found:
            async for blocks in found:
                pins = {block: pin for block in blocks if (pin := self._share.wanted(block.cid))}
                await self._put_roots(list(pins))
                nodes = [b for b, pin in pins.items() if pin.max_depth and may_have_links(b.cid)]
                if nodes and not self._account.is_tight():
                    await self._pull_below(nodes, search)
                for block in pins:
                    on_arrival(block.cid)
                count += len(pins)
        return count

    async def _put_roots(self, blocks: Sequence[Block]) -> None:
        """Store ``blocks``, unless the member is full. Their pins then start again, and wait for room."""
        # Many searches run at once. Together they could pass the floor by far, so they take turns near it.
        async with self._turn if self._account.is_tight() else nullcontext():
            await refresh_if_tight(self._ipfs, self._account)
            if self._account.has_room:
                self._account.check_write()
                await self._ipfs.put_blocks(blocks)

    async def _pull_below(self, nodes: Sequence[Block], search: BlockSearch) -> None:
        with scratch_errors():
            async with aclosing(BlockList(self._scratch)) as blocks:
                # The pins that follow report the errors.
                with suppress_unless_outage(), trio.move_on_after(_SHARED_WALK_S):
                    for node in nodes:
                        await blocks.add(await self._ipfs.links_in(*node))
                    await self._walk(search, blocks, is_recursive=True).run()

    def _walk(self, search: BlockSearch, blocks: BlockList, *, is_recursive: bool) -> DagRepair:
        return DagRepair(
            self._ipfs, self._account, search, blocks, is_recursive=is_recursive, heals=False
        )

    async def _pull(self, cids: list[bytes]) -> None:
        [cid] = cids
        if (pin := self._share.wanted(cid)) is None:
            return
        lost = self._lost.get(cid)
        try:
            async with aclosing(BlockList(self._scratch)) as blocks:
                search = BlockSearch(self._sources, self._ipfs, pin)
                walk = self._walk(search, blocks, is_recursive=bool(pin.max_depth))
                self._walks[cid] = walk
                await blocks.add([lost or cid])
                await walk.run()
                if lost and (walk.lost is None or walk.lost.cid != lost):
                    await blocks.add([cid])
                    await walk.run()
        except NoRoom:
            self._on_arrival(cid, True)  # noqa: FBT003 - The pin starts again, and then waits for room.
            return
        except IPFSUnavailable as error:
            if self._ipfs.is_connected:
                raise
            self._queue.pause(cid)
            self._on_daemon_stop(cid, error)
            return
        finally:
            self._walks.pop(cid, None)
        self._queue.pause(cid)
        self._lost.pop(cid, None)
        if walk.lost:
            self._lost[cid] = walk.lost.cid
            if len(self._lost) > _MAX_PULLS:
                del self._lost[next(iter(self._lost))]
        if walk.stored_count:
            self._helped_at = trio.current_time()
            self._on_arrival(cid, True)  # noqa: FBT003
        elif walk.lost is None and len(self._whole) < _MAX_PULLS:
            self._whole.add(cid)
            self._on_arrival(cid, lost is not None)
