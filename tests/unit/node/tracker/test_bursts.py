"""The tracker takes a burst of writes in batches, and its readers do not wait for these."""

from __future__ import annotations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from node.tracker.interface import TrackerStatus
from raft_over_libp2p.limits import MAX_CHANGE_OPS
from tests.support.node.tracker_rig import Peer, cid, on_other_peer, pin, running


async def _batches_of(peer: Peer) -> list[int | None]:
    """Wait for a quiet time. Return a list that gets the size of each batch that the tracker takes."""
    await peer.until_idle()
    await trio.sleep(1)
    sizes: list[int | None] = []
    peer.tracker._share.changed.listen(lambda _before, ops: sizes.append(ops and len(ops)))
    return sizes


async def _write(peer: Peer, *names: object) -> None:
    peer.consensus.pin(*(on_other_peer(pin(name)) for name in names))
    await wait_all_tasks_blocked()


async def test_first_write_is_taken_at_once_and_the_next_ones_together(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        sizes = await _batches_of(peer)

        for name in "abcd":
            await _write(peer, name)

        assert [1] == sizes
        await trio.sleep(0.1)
        assert [1, 3] == sizes


async def test_readers_see_a_write_that_the_tracker_has_not_taken(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await _batches_of(peer)
        await _write(peer, "a")

        await _write(peer, "b")
        assert TrackerStatus.REMOTE == await peer.status("b")
        peer.consensus.pin(pin("c"))
        assert 1 == peer.tracker.queue_length
        peer.consensus.pin(pin("d"))
        assert peer.tracker.hurry([cid("d")])


async def test_pin_of_an_upload_stays_new_in_a_burst(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await _batches_of(peer)

        async with peer.tracker.owned_pins.keep(cid("b")):
            await _write(peer, "a")
            await _write(peer, "b")

        assert peer.tracker.has_made(cid("b"))


@pytest.mark.slow
async def test_large_batches_do_not_gather_until_writes_are_missed(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        sizes = await _batches_of(peer)

        for start in range(0, MAX_CHANGE_OPS + 2048, 1024):
            await _write(peer, *range(start, start + 1024))

        assert {1024} == set(sizes)
