"""Makes every copy a suspect after a damaged record was replaced, because any of them may have had a mark."""

from __future__ import annotations

from contextlib import aclosing
from typing import Final

import trio

from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.pinset.stored_state import pages_of
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.share import Share
from pinstate.pin import PinMode
from raft_over_libp2p.errors import StorageError

MARKS_LOST: Final = "the record of pins was damaged, so this peer must verify its copies again"
"""The error that the tracker reports until :func:`restore_marks` has returned."""


async def restore_marks(owned_pins: OwnedPins, share: Share, ipfs: IPFSDaemon) -> None:
    """Mark all copies if the record has lost its marks. Call this in sync. Raises ``StorageError``."""
    record = owned_pins.histories.record
    if not (record.has_lost_marks and ipfs.is_configured):
        return
    try:
        for mode in PinMode:  # A copy outside the share may be allocated to this peer again.
            async with aclosing(ipfs.pin_pages(mode)) as pages:
                async for listed in pages:
                    await owned_pins.note_lost([cid for cid, _ in listed])
    except IPFSError as error:
        raise StorageError(f"{MARKS_LOST}, but cannot list them: {error}") from error
    async for page in pages_of(share.catch_up()):  # The daemon may have no pin of a damaged copy.
        await owned_pins.note_lost(list(share.of_page(page)))
        await trio.lowlevel.checkpoint()
    await record.end_lost_marks()
