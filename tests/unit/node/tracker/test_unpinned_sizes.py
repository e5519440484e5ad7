"""A recorded pin has a size only if Kubo has made it."""

from __future__ import annotations

import pytest
import trio

from tests.support.node.healing_rig import BLOCKS, PIN, ROOT, Kubo, daemon_of, holder
from tests.support.node.tracker_rig import on_other_peer

SIZE = sum(map(len, BLOCKS.values()))


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize("is_made", [False, True])
async def test_told_size_counts_only_for_a_pin_that_was_made(
    autojump_clock, tmp_path, is_made: bool, is_moved: bool
) -> None:
    kubo = Kubo(0, BLOCKS if is_made else {ROOT: BLOCKS[ROOT]})
    async with holder(tmp_path, daemon_of(kubo)) as peer:
        await trio.sleep(1)
        if is_moved:
            peer.consensus.pin(on_other_peer(PIN))

        peer.tracker.sizes.note_size(ROOT, SIZE)  # An upload or an earlier copy had all blocks.
        await trio.sleep(15)

        assert peer.tracker.owned_pins.is_recorded(ROOT)
        assert (SIZE if is_made else 0) == peer.tracker.sizes.totals.pinned_bytes
