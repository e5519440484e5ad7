"""Since when the holders of a moved pin must have verified it before this peer unpins."""

import pytest
import trio

from node import limits
from node.tracker import limits as tracker_limits
from tests.support.node.tracker_rig import OTHER, cid, on_other_peer, pin, running


async def test_later_move_and_restart_each_need_a_new_verification(
    tmp_path, autojump_clock
) -> None:
    moved = on_other_peer(pin("a"))
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.holders.lacking = {OTHER.multihash}
        for version in (moved, moved.replace(name="written again")):
            moved_at, peer.holders.began = trio.current_time(), []
            peer.consensus.pin(version)
            await trio.sleep(100)
            assert len(peer.holders.began) > 1
            assert {moved_at} == set(peer.holders.began)

    restarted_at = trio.current_time()
    async with running(tmp_path, moved, ipfs=peer.ipfs) as peer:
        await peer.until_idle()
        assert min(peer.holders.began) >= restarted_at
        assert {} == peer.ipfs.pinned


@pytest.mark.slow
async def test_verification_survives_a_status_that_became_too_old(tmp_path, autojump_clock) -> None:
    others = [pin(number) for number in range(limits.CONCURRENT_UNPINS)]
    async with running(tmp_path, pin("a"), *others) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=30, outlives_client=True)
        peer.consensus.unpin(*others)
        await trio.sleep(1)
        peer.consensus.pin(on_other_peer(pin("a")))
        await trio.sleep(100)

        assert ({}, 2, 1) == (
            peer.ipfs.pinned,
            len(peer.holders.began),
            len(set(peer.holders.began)),
        )


@pytest.mark.slow
async def test_unpin_that_waits_on_disk_keeps_the_start_of_its_move(
    tmp_path, autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tracker_limits, "QUEUE_MEMORY_PINS", 2)
    pins = [pin(number) for number in range(8)]
    async with running(tmp_path, *pins) as peer:
        await peer.until_idle()
        peer.holders.lacking, moved_at = {OTHER.multihash}, trio.current_time()
        peer.consensus.pin(*map(on_other_peer, pins))
        await trio.sleep(5)

        assert len(peer.holders.began) > len(pins)
        assert {moved_at} == set(peer.holders.began)


async def test_temporary_pin_of_an_upload_waits_for_a_verification(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        peer.holders.lacking = {OTHER.multihash}
        async with peer.tracker.upload_pins.keep(cid("a")):
            peer.consensus.pin(on_other_peer(pin("a")))
            await trio.sleep(10)
            assert [] == peer.holders.began
        await trio.sleep(100)
        assert peer.holders.began
        assert {cid("a")} == peer.ipfs.pinned.keys()

        peer.holders.lacking.clear()
        await peer.until_idle()
        assert {} == peer.ipfs.pinned


@pytest.mark.slow
async def test_unconfirmed_pins_that_do_not_fit_in_memory_slow_down(
    tmp_path, autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tracker_limits, "QUEUE_MEMORY_PINS", 2)
    pins = [pin(number) for number in range(8)]
    async with running(tmp_path, *pins) as peer:
        await peer.until_idle()
        peer.holders.lacking = {OTHER.multihash}
        peer.consensus.pin(*map(on_other_peer, pins))
        await trio.sleep(300)
        peer.holders.began.clear()
        await trio.sleep(120)
        assert 0 < len(peer.holders.began) <= 2 * 120 / 30

        peer.holders.lacking.clear()
        await trio.sleep(32)
        assert {} == peer.ipfs.pinned
