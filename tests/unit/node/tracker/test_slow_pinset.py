"""A tracker reads a pinset on a slow disk in threads, so that the event loop can send Raft's heartbeats."""

# ruff: noqa: F811 - the fixture ``disk`` is imported

import math

import pytest
import trio

from node.tracker.interface import TrackerStatus
from node.tracker.pinning import pin_batches
from pinstate.pin import PinMode
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import cid, pin, running
from tests.unit.node.pinset.slow_disk import CIDS, disk  # noqa: F401


@pytest.mark.slow
@pytest.mark.parametrize("is_pinned", [True, False], ids=["operator's pins", "backlog"])
async def test_start_reads_no_pin_on_the_event_loop(tmp_path, disk, is_pinned) -> None:
    disk.state.reader._slow_until = math.inf
    async with running(tmp_path) as peer:
        peer.consensus.pins = disk.state
        peer.ipfs.pins = dict.fromkeys(CIDS if is_pinned else (), KuboPin("recursive"))

        await peer.tracker.status(CIDS[0])
        await peer.until_idle()

        assert await peer.statuses() == dict.fromkeys(CIDS, TrackerStatus.PINNED)
    assert disk.loop_queries == 0


@pytest.mark.slow
async def test_verification_reads_no_pin_on_the_event_loop(tmp_path, disk) -> None:
    disk.state.reader._slow_until = math.inf
    async with running(tmp_path) as peer:
        peer.consensus.pins = disk.state
        await peer.until_idle()
        disk.state.lookups._layers = ({},)

        assert len(await peer.tracker.verify(CIDS[:20], max_age_s=0, wait_s=30, heals=False)) == 20

    assert disk.loop_queries == 0


async def test_pins_may_change_during_the_lookup_of_their_batch(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    async def look_up_slowly(_state, cids) -> None:
        await trio.sleep(5 if cids else 0)

    monkeypatch.setattr(pin_batches, "look_up", look_up_slowly)
    async with running(tmp_path, pin("kept"), pin("changed"), pin("removed")) as peer:
        await peer.until(lambda: len(peer.tracker._operations.running()) == 3)

        peer.consensus.unpin(pin("removed"))
        peer.consensus.pin(pin("changed", max_depth=0, mode=PinMode.DIRECT))
        await peer.until_idle()

        expected = {cid("kept"): PinMode.RECURSIVE, cid("changed"): PinMode.DIRECT}
        assert (peer.ipfs.pinned, peer.tracker.queue_length) == (expected, 0)
