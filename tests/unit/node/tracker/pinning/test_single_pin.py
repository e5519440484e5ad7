"""A pin that waits for its first block must not replace a pin that the operator makes meanwhile."""

from __future__ import annotations

from contextlib import aclosing

import trio

from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import pin, running
from tests.unit.node.tracker.steps import (
    A,
    settle,
)


async def test_pin_that_the_operator_makes_just_after_adding_the_root_stays_theirs(
    tmp_path, autojump_clock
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
        peer.ipfs.pins[A] = KuboPin("recursive", "mine")
        await settle()

        assert {A: "mine"} == peer.ipfs.names
