"""Finds the altered or unreadable block that keeps the IPFS daemon from pinning a CID.

The verifier reads only finished pins. The daemon never fetches a block that it already stores, so a pin
with a bad block would fail at each retry.
"""

import logging
import math
from collections.abc import Callable
from contextlib import aclosing, suppress
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import Final

import trio

from node.blocks.dag_repair import find_altered_node, may_have_links
from node.errors import Cause, IPFSError
from node.ipfs.block_list import BlockList
from node.ipfs.checked_reads import Fault, Flaw
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.walk import Leaves
from node.tracker.integrity.verifier import Verifier
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.pinning.operation_queue import Operations
from node.tracker.share import Share
from node.tracker.verification import DAMAGED
from node.work.backoff import Backoff
from node.work.queue import WorkQueue
from pinstate.cid import cid_text

logger = logging.getLogger(__name__)

_MAX_PINS: Final = 16_384
_RETRY: Final = Backoff(60.0, 24 * 3600.0)
"""The pauses between the checks of one pin are long, because most failed pins just lack a provider."""
_REST_FACTOR: Final = 10
_REMOVAL_S: Final = 5.0
"""The timeout for removing a block. All pins and uploads of this member wait during the removal."""
_REMOVAL_REST_FACTOR: Final = 100
"""After a removal has failed, no block is removed for this many times its duration."""


@dataclass(eq=False, repr=False)
class FailedPinChecks:
    """Marks a failed pin as damaged if one of its stored blocks is bad."""

    _ipfs: IPFSDaemon
    _share: Share
    _verifier: Verifier
    _operations: Operations
    _damage: DamageMarks
    _scratch: Path
    _: KW_ONLY
    retry_pin: Callable[[bytes], None]
    heal: Callable[[bytes], None]

    def __post_init__(self) -> None:
        self._next_removal_at = -math.inf
        self.queue = WorkQueue[bytes](
            "failed-pin-checks",
            self._check,
            max_keys=_MAX_PINS,
            retry=_RETRY,
            rest_factor=_REST_FACTOR,
        )
        self._operations.pin_failed.listen(self._note_failure)

    def _note_failure(self, cid: bytes) -> None:
        """Queue a check of ``cid``, if a bad block can be the reason why its pin has failed."""
        if not self._ipfs.is_store and (may_have_links(cid) or self._has_io_error(cid)):
            self.queue.add(cid)

    def _has_io_error(self, cid: bytes) -> bool:
        operation = self._operations.get(cid)
        return bool(operation and Cause.IO_ERROR in operation.causes)

    async def _check(self, cids: list[bytes]) -> None:
        [cid], fault = cids, None
        if self._share.wanted(cid) is None or self._operations.get(cid) is None:
            return  # The pin was removed or stored during its pause.
        with suppress(IPFSError):  # The pin's status shows an error already.
            async with self._verifier.guard.reading(cid):
                fault = await self._find_obstacle(cid)
            if not self._damage.get(cid):
                await self._damage.deaths.forget(cid)
        self.queue.pause(cid)
        if fault is None or self._share.wanted(cid) is None or self._damage.is_full:
            return
        if has_changed := not self._damage.error_of(cid):
            self._verifier.forget(cid)
            await self._damage.mark(cid, f"{DAMAGED}: {fault}")
        if fault.flaw is Flaw.ALTERED and await self._remove(fault.cid):
            has_changed = True
            self.queue.end_pause(cid)  # The next altered block may lie below this one.
            self._verifier.forget(cid)
            self.retry_pin(cid)
        if has_changed:
            self.heal(cid)

    async def _remove(self, block: bytes) -> bool:
        """Remove an altered block, so that the daemon can fetch it again. Tell whether it is gone.

        Kubo first reads the nodes of all its pins. That hangs for every block if one pin lacks a node, so
        all pins share one rest. The healer can still replace the block, without pausing any pin.
        """
        began_at = trio.current_time()
        if began_at < self._next_removal_at:
            return False
        try:
            await self._ipfs.remove_if_altered(block, timeout_s=_REMOVAL_S)
        except IPFSError as error:
            logger.warning("cannot remove the altered block %s: %s", cid_text(block), error)
            now = trio.current_time()
            self._next_removal_at = now + _REMOVAL_REST_FACTOR * (now - began_at)
            return False
        return True

    async def _find_obstacle(self, root: bytes) -> Fault | None:
        """Return the block at which the pin of ``root`` fails. Leaves are read only after an I/O error."""
        if self._has_io_error(root):
            async with aclosing(self._ipfs.walk(root, Leaves.CHECK)) as visits:
                async for cid, found in visits:
                    if found is Flaw.UNREADABLE:
                        return Fault(cid, found)
            return None
        async with aclosing(BlockList(self._scratch)) as blocks:
            await blocks.add([root])
            return await find_altered_node(self._ipfs, blocks)
