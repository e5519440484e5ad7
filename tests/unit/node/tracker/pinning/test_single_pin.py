"""A pin that waits for its first block must not replace a pin that the operator makes meanwhile."""

from contextlib import aclosing

import pytest
import trio

from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import pin, running
from tests.unit.node.tracker.steps import (
    A,
    settle,
)


@pytest.mark.parametrize("operator_pins", [True, False])
async def test_late_root_is_pinned_unless_the_operator_has_just_pinned_it(
    tmp_path, autojump_clock, operator_pins
) -> None:
    async def wait_for_root(request):
        await trio.sleep(0.5)
        yield {"Progress": 0}
        await trio.sleep(0.7)
        async with aclosing(peer.ipfs.answer("pin/add", request)) as answers:
            async for answer in answers:
                yield answer

    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/add", wait_for_root)
        peer.consensus.pin(pin("a"))
        await trio.sleep(1)
        if operator_pins:
            peer.ipfs.pins[A] = KuboPin("recursive", "mine")
        await settle()

        assert A in peer.ipfs.pins
        assert operator_pins == (peer.ipfs.names[A] == "mine")


async def test_missing_content_that_the_operator_adds_and_pins_stays_theirs(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.ipfs.missing = {A}
        peer.consensus.pin(pin("a"))
        await settle()
        peer.ipfs.missing, peer.ipfs.pins[A] = set(), KuboPin("recursive", "mine")
        await settle()

        assert {A: "mine"} == peer.ipfs.names
