"""The tracker records a size only for content that Kubo has pinned."""

import pytest
import trio

from pinstate.pin import PinMode
from tests.support.node.healing_rig import BLOCKS, PIN, ROOT, Kubo, daemon_of, holder
from tests.support.node.tracker_rig import on_other_peer, pin
from tests.unit.node.tracker.steps import A, B, settle, until_command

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

        # An upload can report the size of content that Kubo has not pinned.
        peer.tracker.sizes.note_size(ROOT, SIZE)
        await trio.sleep(15)

        assert peer.tracker.owned_pins.is_recorded(ROOT)
        assert (SIZE if is_made else 0) == peer.tracker.sizes.totals.pinned_bytes


@pytest.mark.parametrize(("failure", "size_bytes"), [("error", 0), ("outage", 2)])
async def test_failed_question_about_a_measured_pin_is_repeated_only_after_an_outage(
    autojump_clock, tmp_path, failure: str, size_bytes: int
) -> None:
    """Before the tracker records the size of a moved copy, it asks whether Kubo has the pin."""
    kubo, pins = Kubo(0, {A: b"a", B: b"b"}), (pin("a"), pin("b"))
    kubo.has_drop = False  # Kubo then reports no size for a new pin.
    async with holder(tmp_path, daemon_of(kubo), pins=()) as peer:
        await settle()
        peer.consensus.pin(*pins)
        await trio.sleep(1)
        peer.consensus.pin(*map(on_other_peer, pins))
        kubo.script("pin/ls", delay_s=1, error="too many open files")
        await until_command(kubo, "pin/ls")
        kubo.script("pin/ls")
        if failure == "outage":
            kubo.restart()
        await trio.sleep(10)

        assert size_bytes == peer.tracker.sizes.totals.pinned_bytes


async def test_whole_size_does_not_count_while_kubo_has_only_a_direct_pin(
    autojump_clock, tmp_path
) -> None:
    kubo, direct = Kubo(0, {ROOT: BLOCKS[ROOT]}), PIN.replace(mode=PinMode.DIRECT, max_depth=0)
    async with holder(tmp_path, daemon_of(kubo), pins=(direct,)) as peer:
        await trio.sleep(15)
        peer.consensus.pin(PIN)

        peer.tracker.sizes.note_size(ROOT, SIZE)
        await trio.sleep(15)

        assert len(BLOCKS[ROOT]) == peer.tracker.sizes.totals.pinned_bytes
