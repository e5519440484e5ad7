"""Makes one pin, whose content the IPFS daemon may have to search for."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from node import limits
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon, NoProviderError
from node.tracker.ownership.owned_pins import OwnedPins
from pinstate.pin import Pin


async def fetch_and_pin(
    owned_pins: OwnedPins, ipfs: IPFSDaemon, pin: Pin, progress: Callable[[int], None]
) -> None:
    """Fetch and pin the content of ``pin``, unless the daemon holds it.

    If nobody provides the content, the operator may add it. A waiting pin would then replace the
    operator's. So this waits for the first block without a pin, and then looks again.
    """
    if ipfs.is_store:  # A store reports no blocks.
        return await owned_pins.pin(pin, progress)
    started = trio.current_time()

    def report(blocks: int) -> None:
        progress(blocks)
        if not blocks and trio.current_time() - started >= limits.FIRST_BLOCK_S:
            attempt.cancel()

    with trio.CancelScope() as attempt:
        return await owned_pins.pin(pin, report)
    started = max(started, trio.current_time() - ipfs.gate.open_for_s)  # A pause does not count.
    await _wait_for_root(ipfs, pin.cid, progress, started + ipfs.pin_timeout_s)
    await trio.sleep(limits.OPERATOR_PIN_S)
    return await owned_pins.pin(pin, progress)


async def _wait_for_root(
    ipfs: IPFSDaemon, cid: bytes, progress: Callable[[int], None], deadline: float
) -> None:
    async def fetch() -> None:
        with suppress(IPFSError):  # The pin that follows reports the error.
            await ipfs.fetch_block(cid)
        nursery.cancel_scope.cancel()

    with trio.move_on_at(deadline) as waiting:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fetch)
            while True:
                await trio.sleep(limits.OPERATOR_PIN_S)
                progress(0)
    if waiting.cancelled_caught:
        ipfs.activity.pin_failed()
        raise NoProviderError("no connected IPFS peer provides it")
