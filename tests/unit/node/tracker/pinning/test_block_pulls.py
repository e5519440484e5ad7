"""Pulls that fail."""

import pytest
import trio

from node.tracker.interface import TrackerStatus
from tests.support.node.healing_rig import ROOT, Kubo, daemon_of, holder
from tests.support.node.tracker_rig import cid, pin


@pytest.mark.slow
async def test_full_disk_does_not_make_all_waiting_pins_pull_again_and_again(
    tmp_path, autojump_clock
) -> None:
    blocks = {cid(number): b"%d" % number for number in range(150)}
    kubo, source = Kubo(0, {}), Kubo(1, blocks)
    kubo.max_bytes = 0
    daemon, pins = daemon_of(kubo, pin_timeout_s=120), [*map(pin, range(150))]
    async with holder(tmp_path, daemon, daemon_of(source), pins=pins) as peer:
        await trio.sleep(250)
        source.commands.clear()
        await trio.sleep(120)
        assert len(source.commands) < len(pins)
        assert ["root-searches"] == [task.name for task in peer.tracker.tasks if task.is_failing]


@pytest.mark.slow
async def test_pull_is_not_retried_for_a_pin_that_has_failed(tmp_path, autojump_clock) -> None:
    kubo = Kubo(0, {})
    kubo.max_bytes = 0
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        await trio.sleep(8)
        kubo.blocks[ROOT], kubo.unreadable = b"", {ROOT}
        await trio.sleep(200)
        assert TrackerStatus.PIN_ERROR == (await peer.tracker.status(ROOT)).status
        assert [] == [t.name for t in peer.tracker.tasks if t.is_failing or t.queue_length]
