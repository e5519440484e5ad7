"""A failed pin shows its error until its next attempt begins, and no longer."""

import pytest
import trio

from node.limits import SLOW_PINS
from node.tracker.interface import TrackerStatus
from tests.support.kubo.model import KuboPin
from tests.support.kubo.stocked import MALFORMED
from tests.support.node.tracker_rig import Peer, pin, running

PINS = [pin(n) for n in range(3 * SLOW_PINS)]


async def fail_all(peer: Peer) -> None:
    """Let the daemon refuse each pin once. The next attempts succeed, but take half a minute."""
    peer.ipfs.unpinnable = {each.cid for each in PINS}
    await peer.until(lambda: peer.tracker.failures[0] == len(PINS))
    peer.ipfs.unpinnable, peer.ipfs.pin_s = set(), 30


async def retry(peer: Peer) -> None:
    assert len([info async for info in peer.tracker.retry_failed()]) == len(PINS)


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["interval", "comparison"])
async def test_pins_that_wait_for_a_retry_show_their_error(tmp_path, autojump_clock, cause) -> None:
    async with running(tmp_path, *PINS) as peer:
        await fail_all(peer)

        await (retry(peer) if cause == "interval" else peer.tracker._comparisons.repair())
        await trio.sleep(0.1)

        assert len(await peer.statuses(TrackerStatus.PINNING)) == SLOW_PINS
        assert len(await peer.statuses(TrackerStatus.PIN_ERROR)) == 2 * SLOW_PINS
        assert peer.tracker.failures == (2 * SLOW_PINS, MALFORMED)
        peer.ipfs.pin_s = 0
        await peer.until_idle()
        assert (len(peer.ipfs.pinned), peer.tracker.failures) == (len(PINS), (0, ""))


@pytest.mark.slow
@pytest.mark.parametrize("command", ["recover", "recover all"])
async def test_recover_drops_the_error_and_delays_no_new_pin(
    tmp_path, autojump_clock, command
) -> None:
    async with running(tmp_path, *PINS) as peer:
        await fail_all(peer)
        await retry(peer)
        await trio.sleep(0.1)

        if command == "recover":
            waiting = await peer.statuses(TrackerStatus.PIN_ERROR)
            answers = [await peer.tracker.recover(cid) for cid in waiting]
        else:
            answers = [info async for info in peer.tracker.recover_all()]
        peer.consensus.pin(pin("new"))
        await trio.sleep(10)

        assert [info.status for info in answers] == [TrackerStatus.PIN_QUEUED] * 2 * SLOW_PINS
        assert await peer.status("new") is TrackerStatus.PINNING


@pytest.mark.slow
@pytest.mark.parametrize("is_queued", [True, False])
async def test_error_ends_when_the_daemon_lists_the_pin(
    tmp_path, autojump_clock, is_queued
) -> None:
    async with running(tmp_path, *PINS) as peer:
        await fail_all(peer)
        if is_queued:
            await retry(peer)
            await trio.sleep(0.1)
        held = list(await peer.statuses(TrackerStatus.PIN_ERROR))[SLOW_PINS]
        peer.ipfs.pins[held] = KuboPin("recursive")

        await peer.tracker._comparisons.repair()

        assert (await peer.tracker.status(held)).status is TrackerStatus.PINNED


@pytest.mark.slow
async def test_error_of_a_full_disk_ends_when_a_batch_retries_the_pin(
    tmp_path, autojump_clock
) -> None:
    error = "write /ipfs/blocks/temp: no space left on device"
    async with running(tmp_path, *PINS) as peer:
        peer.ipfs.missing = {each.cid for each in PINS}
        peer.ipfs.script("block/get", error=error, only=lambda r: not r.flag("offline"))
        await peer.until(lambda: peer.tracker.failures[0] == len(PINS))
        assert "no space left" in peer.tracker.failures[1]
        peer.ipfs.script("block/get")

        await retry(peer)
        await trio.sleep(10)

        assert peer.tracker.failures == (0, "")
