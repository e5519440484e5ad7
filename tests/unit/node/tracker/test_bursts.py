"""The tracker takes a burst of writes in batches, and its readers do not wait for these."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from node.tracker.interface import TrackerStatus
from node.work.bursts import PAUSE_S
from raft_over_libp2p.limits import MAX_CHANGE_OPS
from tests.support.node.accounts import account_of
from tests.support.node.healing_rig import BLOCKS, PIN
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
        await trio.sleep(2 * PAUSE_S)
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
        for name in ("failures", "pinning"):
            peer.consensus.pin(pin(name))
            getattr(peer.tracker, name)
            assert cid(name) in peer.tracker._share.state


async def test_pin_of_an_upload_stays_new_in_a_burst(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await _batches_of(peer)

        async with peer.tracker.upload_pins.keep(cid("b")):
            await _write(peer, "a")
            await _write(peer, "b")

        assert peer.tracker.is_newly_pinned(cid("b"))


@pytest.mark.slow
async def test_large_batches_do_not_gather_until_writes_are_missed(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        sizes = await _batches_of(peer)

        for start in range(0, MAX_CHANGE_OPS + 2048, 1024):
            await _write(peer, *range(start, start + 1024))

        assert [1024] * (MAX_CHANGE_OPS // 1024 + 2) == sizes


@pytest.mark.slow
async def test_pins_of_a_slow_stream_share_calls(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await _batches_of(peer)

        for name in range(20):
            peer.consensus.pin(pin(name))
            await trio.sleep(0.06)
        await peer.until_idle()

        assert 20 == len(peer.ipfs.pins)
        assert len(peer.ipfs.requests("pin/add")) <= 5


async def test_question_about_a_pin_ends_its_wait_for_others(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await _batches_of(peer)
        for name in "ab":
            peer.consensus.pin(pin(name))
            await trio.sleep(0.06)
        assert cid("b") not in peer.ipfs.pins

        await peer.status("b")
        await trio.sleep(0.001)

        assert cid("b") in peer.ipfs.pins


@pytest.mark.slow
@pytest.mark.parametrize(("free_bytes", "at_once"), [(2**40, 16), (2**20, 18)])
async def test_moved_pins_of_a_stream_are_released_together_unless_room_is_tight(
    tmp_path, autojump_clock, free_bytes, at_once
) -> None:
    async with running(tmp_path, *map(pin, range(18))) as peer:
        await _batches_of(peer)
        account = account_of(peer.tracker._ipfs)
        account.is_enforced, account.limit_bytes = True, free_bytes

        for name in range(18):
            await _write(peer, name)
            await trio.sleep(0.11)

        assert 18 - at_once == len(peer.ipfs.pins)
        await peer.until(lambda: not peer.ipfs.pins)


async def test_only_raw_blocks_share_a_call_while_room_is_tight(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await _batches_of(peer)
        peer.ipfs.add_blocks(BLOCKS)
        account = account_of(peer.tracker._ipfs)
        account.is_enforced, account.above_floor_bytes = True, 2**20

        peer.consensus.pin(pin("a"), pin("b"), PIN)
        await peer.until_idle()

        calls = {tuple(request.cids) for request in peer.ipfs.requests("pin/add")}
        assert {(cid("a"), cid("b")), (PIN.cid,)} == calls


async def test_collection_sees_a_pin_that_waits_for_its_batch(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await _batches_of(peer)
        await _write(peer, "a")

        peer.consensus.pin(pin("b"))

        assert [cid("b")] == peer.tracker._ipfs.gate.unfinished
