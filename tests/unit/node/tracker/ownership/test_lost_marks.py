"""After a damaged record was replaced, no copy counts before it is verified."""

from __future__ import annotations

import pytest
import trio

from node.tracker.interface import TrackerStatus
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import OTHER, on_other_peer, pin, running
from tests.unit.node.tracker.steps import (
    A,
    B,
    earlier_run,
    settle,
)


@pytest.mark.parametrize("depth", [-1, 0], ids=["recursive", "direct"])
async def test_bad_copy_that_is_allocated_again_after_the_marks_were_lost_does_not_count(
    tmp_path, autojump_clock, depth
) -> None:
    here = pin("a", max_depth=depth)
    kubo = await earlier_run(tmp_path, here)
    kubo.torn.add(A)
    (tmp_path / "pinned").write_bytes(b"")

    async with running(tmp_path, on_other_peer(here), ipfs=kubo) as peer:
        peer.holders.lacking = {OTHER.multihash}
        await settle()
        peer.consensus.pin(here)

        assert TrackerStatus.PINNED is not await peer.status("a")
        await settle()
        assert TrackerStatus.PIN_ERROR is await peer.status("a")


async def test_bad_blocks_that_are_pinned_after_the_marks_were_lost_do_not_count(
    tmp_path, autojump_clock
) -> None:
    (tmp_path / "pinned").write_bytes(b"")

    async with running(tmp_path, pin("a"), pin("b")) as peer:
        peer.ipfs.torn.add(A)
        await settle()

        assert {A: TrackerStatus.PIN_ERROR, B: TrackerStatus.PINNED} == await peer.statuses()


async def test_lost_marks_are_restored_at_the_first_start_with_a_kubo(
    tmp_path, autojump_clock
) -> None:
    (tmp_path / "pinned").write_bytes(b"")
    async with running(tmp_path, pin("a"), node_multiaddr=""):
        await settle()

    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.torn.add(A)
        await settle()

        assert TrackerStatus.PIN_ERROR is await peer.status("a")


async def test_no_copy_counts_while_lost_marks_wait_for_the_first_sync(
    tmp_path, autojump_clock
) -> None:
    (tmp_path / "pinned").write_bytes(b"")

    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.pins[A], peer.consensus.is_ready = KuboPin("recursive"), trio.Event()
        await settle()

        assert TrackerStatus.CLUSTER_ERROR is await peer.status("a")
