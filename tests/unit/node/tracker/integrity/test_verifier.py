"""Tests of verifying, and of the status of a damaged copy."""

import pytest
import trio

from node.tracker.interface import TrackerStatus
from node.tracker.verification import DAMAGED, Finding, Verifies
from pinstate.pin import PinMode
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import Peer, cid, on_other_peer, pin, running


async def finding(
    peer: Peer, name: object, *, max_age_s: float = 0, wait_s: float = 600
) -> Finding:
    found = await peer.tracker.verify([cid(name)], max_age_s=max_age_s, wait_s=wait_s, heals=False)
    return found[cid(name)].finding


async def until_measured(peer: Peer) -> None:
    """Wait for the read that finds the size of the only copy, and leave it out of :func:`reads`."""
    await peer.until_idle()
    await peer.until(lambda: peer.tracker.sizes.totals.sized_pins)
    peer.ipfs.commands.clear()


def delay_reads(peer: Peer, delay_s: float, *cids: bytes) -> None:
    peer.ipfs.script("block/get", delay_s=delay_s, only=lambda request: request.cids[0] in cids)


def reads(peer: Peer) -> int:
    return peer.ipfs.commands.count("block/get")


async def assert_damaged_everywhere(peer: Peer, name: object) -> None:
    info = await peer.tracker.status(cid(name))
    assert TrackerStatus.PIN_ERROR == info.status
    assert info.error.startswith(DAMAGED)
    expected = {cid(name): TrackerStatus.PIN_ERROR}
    assert expected == await peer.statuses(TrackerStatus.PIN_ERROR) == await peer.unusual()
    assert cid(name) not in await peer.statuses(TrackerStatus.PINNED)
    assert (1, info.error) == peer.tracker.failures


@pytest.mark.slow
async def test_damage_is_an_error_until_the_copy_verifies_whole(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        assert isinstance(peer.tracker, Verifies)
        await peer.until_pinned("a", "b")
        peer.ipfs.torn.add(cid("a"))
        assert [Finding.DAMAGED, Finding.WHOLE] == [await finding(peer, name) for name in "ab"]
        await assert_damaged_everywhere(peer, "a")
        peer.consensus.pin(pin("a"))
        await peer.until_idle()
        await assert_damaged_everywhere(peer, "a")
    async with running(tmp_path, pin("a"), pin("b"), ipfs=peer.ipfs) as peer:
        peer.consensus.is_ready = trio.Event()
        await trio.sleep(0.01)
        await assert_damaged_everywhere(peer, "a")
        peer.ipfs.torn.clear()
        peer.consensus.is_ready.set()
        assert Finding.HEALED == await finding(peer, "a")
        assert TrackerStatus.PINNED == await peer.status("a")
        assert (0, 1) == (peer.tracker.damage.damaged_count, peer.tracker.damage.healed_count)


async def test_damaged_pin_of_the_operator_is_no_copy(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pins[cid("a")] = KuboPin("recursive")
        peer.ipfs.torn.add(cid("a"))
        peer.consensus.pin(pin("a"))
        await trio.sleep(1)
        assert Finding.DAMAGED == await finding(peer, "a")
        await assert_damaged_everywhere(peer, "a")


@pytest.mark.slow
async def test_damage_goes_when_the_copy_is_given_up(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        peer.ipfs.torn.add(cid("a"))
        assert Finding.DAMAGED == await finding(peer, "a")
        peer.holders.lacking = set(on_other_peer(pin("a")).allocations)
        peer.consensus.pin(on_other_peer(pin("a")))
        await trio.sleep(60)
        assert cid("a") in peer.ipfs.pinned
        peer.holders.lacking = set()
        await peer.until_idle()
        assert cid("a") not in peer.ipfs.pinned
        assert (0, "") == peer.tracker.failures


async def test_pin_that_is_removed_during_its_verification_is_not_damaged(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        delay_reads(peer, 5, cid("a"))
        assert Finding.PENDING == await finding(peer, "a", wait_s=2)
        del peer.ipfs.pins[cid("a")]
        peer.ipfs.missing.add(cid("a"))
        assert Finding.NOT_CHECKED == await finding(peer, "a", max_age_s=2.1)
        assert 0 == peer.tracker.damage.damaged_count


@pytest.mark.slow
async def test_callers_share_a_verification_only_if_it_is_young_enough(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        await until_measured(peer)
        delay_reads(peer, 10, cid("a"))
        assert Finding.PENDING == await finding(peer, "a", wait_s=3)
        assert Finding.WHOLE == await finding(peer, "a", max_age_s=3.1)
        assert Finding.WHOLE == await finding(peer, "a", max_age_s=60, wait_s=0)
        assert 1 == reads(peer)
        assert Finding.PENDING == await finding(peer, "a", wait_s=3)
        assert Finding.WHOLE == await finding(peer, "a", max_age_s=1)
        assert 3 == reads(peer)


@pytest.mark.slow
async def test_stop_of_the_daemon_voids_results_and_is_no_damage(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_pinned("a", "b")
        assert Finding.WHOLE == await finding(peer, "a")
        delay_reads(peer, 10, cid("b"))
        assert Finding.PENDING == await finding(peer, "b", wait_s=3)
        peer.ipfs.stop()
        assert Finding.NOT_CHECKED == await finding(peer, "b", max_age_s=3.1)
        peer.ipfs.torn.add(cid("a"))
        peer.ipfs.start()
        await trio.sleep(10)
        assert Finding.DAMAGED == await finding(peer, "a", max_age_s=3600)


@pytest.mark.slow
async def test_large_copies_delay_no_small_one(tmp_path, autojump_clock) -> None:
    large = [pin(number) for number in range(20)]
    async with running(tmp_path, pin("small"), *large) as peer:
        await peer.until_pinned("small", *range(20))
        await peer.until_idle()
        cids = [each.cid for each in large]
        delay_reads(peer, 20, *cids)
        await peer.tracker.verify(cids, max_age_s=0, wait_s=0.5)
        assert Finding.WHOLE == await finding(peer, "small", wait_s=2)
        found = await peer.tracker.verify(cids, max_age_s=3, wait_s=600)
        assert {Finding.WHOLE} == {verification.finding for verification in found.values()}


@pytest.mark.slow
async def test_batch_gets_a_result_for_each_of_its_pins(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *map(pin, "abcd")) as peer:
        await peer.until_pinned(*"abcd")
        await peer.until_idle()
        peer.ipfs.torn.add(cid("b"))
        peer.ipfs.missing.add(cid("c"))
        for names, expected in (("abcd", "WDDW"), ("axd", "WNW")):
            await trio.sleep(1)
            cids = [cid(name) for name in names]
            found = await peer.tracker.verify(cids, max_age_s=0, wait_s=60, heals=False)
            assert expected == "".join(found[each].finding.name[0] for each in cids)


@pytest.mark.slow
async def test_direct_pin_is_verified_by_its_root_alone(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a", max_depth=0, mode=PinMode.DIRECT)) as peer:
        await peer.until_pinned("a")
        assert Finding.WHOLE == await finding(peer, "a")
        assert 1 == reads(peer)
        peer.consensus.pin(pin("a"))
        await trio.sleep(1)
        assert Finding.WHOLE == await finding(peer, "a", max_age_s=60)
        assert 2 == reads(peer)


async def test_copy_is_newly_pinned_only_until_the_pin_is_written_again(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.consensus.pin(pin("a"))
        await trio.sleep(1)
        assert peer.tracker.is_newly_pinned(cid("a"))
        peer.consensus.pin(pin("a"))
        assert not peer.tracker.is_newly_pinned(cid("a"))
        await trio.sleep(1)
        assert not peer.tracker.is_newly_pinned(cid("a"))


async def test_root_that_had_a_direct_pin_is_not_new(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.ipfs.pins[cid("a")] = KuboPin("direct")
        peer.consensus.pin(pin("a"))
        await trio.sleep(1)
        assert PinMode.RECURSIVE == peer.ipfs.pinned[cid("a")]
        assert not peer.tracker.is_newly_pinned(cid("a"))


@pytest.mark.slow
async def test_nobody_waits_for_a_daemon_that_hangs(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        peer.ipfs.freeze()
        await trio.sleep(15)
        assert Finding.NOT_CHECKED == await finding(peer, "a", wait_s=1)


async def test_nobody_waits_for_a_peer_that_was_never_in_sync(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        peer.consensus.is_ready = trio.Event()
        await trio.sleep(1)
        assert Finding.NOT_CHECKED == await finding(peer, "a", wait_s=1)


@pytest.mark.slow
async def test_suspect_copy_counts_if_its_store_turns_out_unable_to_verify(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await until_measured(peer)
        await peer.tracker.verdicts.note_lost([cid("a")])
        peer.tracker._ipfs.can_verify = False
        await trio.sleep(5)
        assert (TrackerStatus.PINNED, 0) == (await peer.status("a"), reads(peer))
