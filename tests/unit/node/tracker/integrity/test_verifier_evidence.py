"""A peer reports a copy as stored or whole only if Kubo has pinned it and no damage is known.

Other members rely on these reports when they unpin their own copies.
"""

import pytest
import trio

from node.tracker.interface import TrackerStatus
from node.tracker.verification import Finding
from tests.support.kubo.model import KuboPin
from tests.support.node.healing_rig import BLOCKS, PIN, ROOT
from tests.support.node.tracker_rig import pin, running
from tests.unit.node.tracker.steps import (
    A,
    B,
    answer_late,
    finding,
    install_snapshot,
    settle,
)


@pytest.mark.parametrize("left", [None, KuboPin("direct")], ids=["no pin", "direct pin"])
@pytest.mark.parametrize("roots", [[A], [A, B]], ids=["alone", "batch"])
async def test_blocks_that_no_pin_covers_are_no_whole_copy(
    tmp_path, autojump_clock, roots, left
) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_idle()
        peer.ipfs.set_pin(A, left)

        found = await peer.tracker.verify(roots, max_age_s=0, wait_s=5)

        assert Finding.NOT_CHECKED is found[A].finding


async def test_direct_pin_that_kubo_has_lost_is_no_whole_copy(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a", max_depth=0)) as peer:
        await peer.until_idle()
        del peer.ipfs.pins[A]

        assert Finding.NOT_CHECKED is await finding(peer)


async def test_healed_blocks_without_a_pin_are_no_whole_copy(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.ipfs.torn.add(A)
        assert Finding.DAMAGED is await finding(peer)
        await trio.sleep(1)
        peer.ipfs.torn.clear()
        del peer.ipfs.pins[A]

        assert Finding.NOT_CHECKED is await finding(peer)


@pytest.mark.parametrize("read_s", [0, 0.5], ids=["finished", "running"])
@pytest.mark.parametrize("roots", [[A], [A, B]], ids=["alone", "batch"])
async def test_unpin_voids_a_verification(tmp_path, autojump_clock, roots, read_s) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await settle()
        answer_late(peer.ipfs, "block/get", read_s)
        await peer.tracker.verify(roots, max_age_s=0, wait_s=0.1)
        peer.consensus.unpin(pin("a"))
        await settle()

        assert Finding.NOT_CHECKED is await finding(peer, max_age_s=60)
        assert not peer.tracker.is_newly_pinned(A)


async def test_unpin_voids_the_confirmation_of_a_pin_that_arrives_late(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await settle()
        answer_late(peer.ipfs, "pin/ls", 1)
        await peer.tracker.verify([A, B], max_age_s=0, wait_s=0.1)
        peer.ipfs.script("pin/ls")
        peer.consensus.unpin(pin("a"))

        assert Finding.NOT_CHECKED is await finding(peer, max_age_s=60)


async def test_verification_of_a_root_does_not_count_for_its_dag(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, PIN.replace(max_depth=0)) as peer:
        peer.ipfs.add_blocks({ROOT: BLOCKS[ROOT]})
        await peer.until_idle()
        assert Finding.WHOLE is await finding(peer, ROOT)
        peer.consensus.pin(PIN)

        assert Finding.NOT_CHECKED is await finding(peer, ROOT, max_age_s=60)


async def test_new_damage_voids_older_verifications_of_other_pins(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_idle()
        assert Finding.WHOLE is await finding(peer, A)
        await trio.sleep(11)
        peer.ipfs.torn |= {A, B}

        assert Finding.DAMAGED is await finding(peer, B)
        assert Finding.DAMAGED is await finding(peer, A, max_age_s=60)


async def test_new_damage_voids_the_older_result_of_a_healed_pin(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_idle()
        peer.ipfs.torn.add(A)
        assert Finding.DAMAGED is await finding(peer, A)
        await trio.sleep(1)
        peer.ipfs.torn.clear()
        assert Finding.HEALED is await finding(peer, A)
        await trio.sleep(11)
        peer.ipfs.torn |= {A, B}

        assert Finding.DAMAGED is await finding(peer, B)
        assert Finding.DAMAGED is await finding(peer, A, max_age_s=60)


async def test_copy_is_not_new_after_a_snapshot(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        assert peer.tracker.is_newly_pinned(A)
        install_snapshot(peer, pin("a"))

        assert not peer.tracker.is_newly_pinned(A)


@pytest.mark.parametrize(
    ("depth", "left"), [(-1, KuboPin("direct")), (0, None)], ids=["only direct", "direct and lost"]
)
async def test_content_that_no_pin_covers_is_reported_as_lost(
    tmp_path, autojump_clock, depth, left
) -> None:
    async with running(tmp_path, pin("a", max_depth=depth)) as peer:
        await peer.until_idle()
        peer.ipfs.set_pin(A, left)

        lost = TrackerStatus.UNEXPECTEDLY_UNPINNED
        assert lost is await peer.status("a")
        assert [lost] == [info.status for info in await peer.tracker.statuses_at_once([A])]
        assert {A: lost} == await peer.unusual(is_fresh=True)


async def test_verification_from_before_a_pin_was_lost_does_not_count(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        assert Finding.WHOLE is await finding(peer)
        del peer.ipfs.pins[A]
        peer.ipfs.torn.add(A)
        peer.ipfs.script("block/get", delay_s=2)
        peer.consensus.pin(pin("a"))
        await trio.sleep(1)

        assert Finding.DAMAGED is await finding(peer, max_age_s=60)


async def test_verification_that_began_before_a_pin_was_lost_leaves_the_copy_suspect(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        answer_late(peer.ipfs, "block/get", 0.5)
        await peer.tracker.verify([A], max_age_s=0, wait_s=0.1)
        del peer.ipfs.pins[A]
        peer.ipfs.torn.add(A)
        peer.ipfs.script("block/get", delay_s=2)
        peer.consensus.pin(pin("a"))
        await trio.sleep(1)

        assert TrackerStatus.PINNING is await peer.status("a")


async def test_damaged_copy_is_found_in_a_batch_with_a_whole_one(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_idle()
        peer.ipfs.torn.add(A)

        found = await peer.tracker.verify([A, B], max_age_s=0, wait_s=5, heals=False)

        assert (Finding.DAMAGED, Finding.WHOLE) == (found[A].finding, found[B].finding)


async def test_restart_of_kubo_voids_a_verification(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        assert Finding.WHOLE is await finding(peer)
        peer.ipfs.stop()
        peer.ipfs.torn.add(A)
        await settle()
        peer.ipfs.start()
        await settle()

        assert not peer.tracker.is_newly_pinned(A)
        assert Finding.DAMAGED is await finding(peer, max_age_s=60)


async def test_new_pin_in_a_snapshot_does_not_count_before_it_is_made(
    tmp_path, autojump_clock
) -> None:
    """Members count each pin that ``unusual`` leaves out as stored."""
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.ipfs.missing.add(A)
        install_snapshot(peer, pin("a"))

        assert A in await peer.unusual()
