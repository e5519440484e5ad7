"""Makes one pin, whose content the IPFS daemon may have to search for."""

from __future__ import annotations

from collections.abc import Callable

import trio

from node import limits
from node.ipfs.daemon import IPFSDaemon
from node.tracker.ownership.owned_pins import OwnedPins
from pinstate.pin import Pin


async def fetch_and_pin(
    owned_pins: OwnedPins, ipfs: IPFSDaemon, pin: Pin, progress: Callable[[int], None]
) -> bool:
    """Fetch and pin the content of ``pin``, unless the daemon holds it. Return False if its root is missing.

    If nobody provides the content, the operator may add it. A waiting pin would then replace the
    operator's. So no pin waits for its first block.
    """
    if ipfs.is_store:  # A store reports no blocks.
        await owned_pins.pin(pin, progress)
        return True
    # ``absent_among`` reads the root block, and a damaged block can crash the daemon.
    # So a CID that is pinned already skips that call.
    if pin.pin_update and not await ipfs.held(pin.cid) and await ipfs.absent_among([pin.cid]):
        return False  # An update would read the old version in vain, and report no progress.
    started = trio.current_time()

    def report(blocks: int) -> None:
        progress(blocks)
        if not blocks and trio.current_time() - started >= limits.FIRST_BLOCK_S:
            attempt.cancel()

    with trio.CancelScope() as attempt:
        await owned_pins.pin(pin, report)
        return True
    if await ipfs.absent_among([pin.cid]):
        return False
    await trio.sleep(limits.OPERATOR_PIN_S)
    await owned_pins.pin(pin, progress)
    return True
