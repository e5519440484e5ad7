"""Pins uploaded content on this peer's Kubo, so that no garbage collection takes it before its commit."""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

import trio

from node import limits
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.tracker.limits import BATCH_S
from node.tracker.ownership.owned_pins import OwnedPins
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import OutcomeUnknown, StorageError


@dataclass(eq=False, repr=False)
class UploadPins:
    """The pins of this peer's uploads, and the early pins for those of other members."""

    _owned_pins: OwnedPins
    _ipfs: IPFSDaemon
    _pinset: Callable[[], PinState]
    _review: Callable[[bytes], None]
    """Called with a CID whose pin may not be needed any more."""

    def __post_init__(self) -> None:
        self.holds, self.is_recorded = self._owned_pins.holds, self._owned_pins.is_recorded

    @asynccontextmanager
    async def keep(
        self, cid: bytes, pin_together: Callable[[bytes], Awaitable[bool]] | None = None
    ) -> AsyncIterator[None]:
        """Pin uploaded content without fetching any of it, and keep the pin during the block.

        Afterwards the pin is treated like any other. But if the block ends by ``OutcomeUnknown``, a
        cancellation or a crash, the commit gets ``UPLOAD_IN_DOUBT_S`` to arrive.

        ``pin_together`` is tried first. It passes ``cid`` to :meth:`pin_uploads`, perhaps in another task.

        Raises:
            IPFSError: blocks are missing, for example after a garbage collection.
            ProposalRefused: this peer was never in sync.

        """
        owned, holds = self._owned_pins, self.holds
        await owned.histories.wait_until_entered()
        if cid not in holds.running and owned.is_kept(cid):
            # The end of this upload must not end the wait for the commit of an earlier one.
            holds.in_doubt_until.setdefault(cid, holds.earlier_until)
        holds.running[cid] += 1
        try:
            if not (pin_together and await pin_together(cid)):
                await owned.pin(Pin.of(cid), lambda _blocks: None, is_offline=True, is_upload=True)
            yield
        except OutcomeUnknown, trio.Cancelled, BaseExceptionGroup:
            if cid not in self._pinset() and self.is_recorded(cid):
                holds.in_doubt_until[cid] = trio.current_time() + limits.UPLOAD_IN_DOUBT_S
            raise
        finally:
            # This notes the upload's own write while the upload runs, so its copy stays newly pinned.
            self._pinset()
            holds.running -= Counter([cid])
            if cid not in holds.running and cid not in holds.in_doubt_until:
                with trio.CancelScope(shield=True), suppress(StorageError):
                    await owned.tables.record.set_upload(cid, is_upload=False)
            self._review(cid)

    async def pin_uploads(self, cids: Sequence[bytes]) -> list[bool]:
        """Pin small content for :meth:`keep` in one call, and tell for each CID whether that is done.

        The batch leaves out a CID that is pinned or busy, and is given up after ``BATCH_S``.
        """
        pinned: set[bytes] = set()
        if self._ipfs.tells_names and not self._ipfs.is_store:
            with suppress(IPFSError, StorageError), trio.move_on_after(BATCH_S):
                pins = [Pin.of(cid) for cid in cids]
                await self._owned_pins.pin_present(pins, pinned.add, is_upload=True)
        return [cid in pinned for cid in cids]
