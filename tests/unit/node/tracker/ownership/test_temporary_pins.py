"""A peer that is not a holder of a new pin keeps the content pinned until the holders store it."""

import math

import pytest
import trio

from node.tracker.ownership.temporary_pins import TemporaryPins
from node.work.task import run_all
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from tests.support.node.healing_rig import BLOCKS, PIN, ROOT, daemon_of
from tests.support.node.tracker_rig import OTHER, Peer, on_other_peer, pin, running
from tests.unit.node.tracker.steps import (
    A,
    settle,
)


async def keep_for_others(peer: Peer, *pins: Pin) -> None:
    """Ask the peer to keep ``pins`` for their holders. Return when the peer would answer the user."""
    peer.holders.lacking = {OTHER.multihash}
    temporary = TemporaryPins(peer.consensus, peer.tracker.owned_pins, daemon_of(peer.ipfs))
    peer.nursery.start_soon(run_all, temporary.tasks)
    async with trio.open_nursery() as requests:
        for each in pins:
            requests.start_soon(temporary.keep, each, math.inf)


@pytest.mark.parametrize("is_applied", [True, False])
@pytest.mark.parametrize("pins", [[PIN], [PIN, pin("a")]], ids=["alone", "batch"])
async def test_content_for_other_holders_is_pinned_before_the_response(
    tmp_path, autojump_clock, pins, is_applied
) -> None:
    pins = list(map(on_other_peer, pins))
    async with running(tmp_path, *pins * is_applied) as peer:
        await peer.until_idle()
        peer.ipfs.add_blocks(BLOCKS)
        peer.consensus.unseen = [] if is_applied else list(map(LogOp.pin, pins))

        await keep_for_others(peer, *pins)

        assert {each.cid for each in pins} == peer.ipfs.pins.keys()
        await settle()
        assert {each.cid for each in pins} == peer.ipfs.pins.keys()


async def test_incomplete_content_is_not_fetched_for_other_holders(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, on_other_peer(PIN)) as peer:
        peer.ipfs.add_blocks({ROOT: BLOCKS[ROOT]})

        await keep_for_others(peer, on_other_peer(PIN))

        assert [] == peer.ipfs.requests("pin/add")


async def test_content_for_other_holders_is_pinned_when_kubo_is_back(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, on_other_peer(pin("a"))) as peer:
        await peer.until_idle()
        peer.ipfs.stop()
        await keep_for_others(peer, on_other_peer(pin("a")))
        peer.ipfs.start()
        await settle()

        assert A in peer.ipfs.pins
