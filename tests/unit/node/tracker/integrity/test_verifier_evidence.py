"""Another member gives up its copy if this one is found whole, so that finding must be true."""

from __future__ import annotations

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
        assert not peer.tracker.has_made(A)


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


async def test_copy_is_not_new_after_a_snapshot(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        assert peer.tracker.has_made(A)
        install_snapshot(peer, pin("a"))

        assert not peer.tracker.has_made(A)


async def test_direct_pin_is_not_reported_as_a_recursive_copy(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.ipfs.pins[A] = KuboPin("direct")

        assert TrackerStatus.UNEXPECTEDLY_UNPINNED is await peer.status("a")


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
