"""The first comparison with the IPFS daemon gives way to the build of the search indexes."""

import pytest
import trio

from node.pinset import limits
from node.tracker.interface import TrackerStatus
from raft_over_libp2p.errors import DiskFull
from tests.support.node.tracker_rig import cid, pin, running


async def test_new_pin_is_stored_and_old_pin_is_queued_during_the_index_build(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("old")) as peer:
        peer.consensus.index.begin()
        await trio.sleep(3)
        peer.consensus.pin(pin("new"))
        await trio.sleep(1)

        expected = {cid("old"): TrackerStatus.PIN_QUEUED, cid("new"): TrackerStatus.PINNED}
        assert expected == await peer.statuses()
        assert await peer.status("old") == TrackerStatus.PIN_QUEUED


async def test_new_pin_is_stored_after_an_outage_during_the_index_build(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("old")) as peer:
        peer.consensus.index.begin()
        await trio.sleep(1)
        peer.ipfs.stop()
        peer.consensus.pin(pin("new"))
        await peer.until(lambda: bool(peer.tracker.outage))
        peer.ipfs.start()
        await peer.until_pinned("new")

        assert cid("old") not in peer.ipfs.pins


@pytest.mark.parametrize("build", ["ends", "fails", "hangs"])
async def test_old_pin_is_fetched_however_the_index_build_goes(
    tmp_path, autojump_clock, monkeypatch, build
) -> None:
    monkeypatch.setattr(limits, "MAX_SCAN_DELAY_S", 4 if build == "hangs" else 1000)
    async with running(tmp_path, pin("old")) as peer:
        index = peer.consensus.index
        index.begin()
        await trio.sleep(3)
        assert cid("old") not in peer.ipfs.pins

        if build == "fails":
            index.fail(DiskFull("no space"))
        (index.end if build == "ends" else index.begin)()
        await trio.sleep(0.5 if build == "ends" else 3)

        assert cid("old") in peer.ipfs.pins
