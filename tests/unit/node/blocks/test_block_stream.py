"""A Go member keeps no copy of an upload, so the receiver keeps the blocks until the upload is pinned."""

from __future__ import annotations

import pytest
import trio

from node.blocks.block_stream import store_blocks
from node.ipfs.repo_info import encode_block
from tests.support.node.healing_rig import BLOCKS, PIN, Kubo, daemon_of, holder
from tests.support.node.tracker_rig import OTHER


async def stream():
    for block in BLOCKS.items():
        yield encode_block(*block)


@pytest.mark.parametrize("go_sender", [OTHER, None], ids=["Go", "Python"])
async def test_blocks_from_a_go_member_are_awaited_until_their_pin_arrives(
    tmp_path, autojump_clock, go_sender
) -> None:
    ipfs = daemon_of(kubo := Kubo(0, {}))
    async with holder(tmp_path, ipfs, pins=()) as peer:
        await store_blocks(ipfs, stream(), go_sender=go_sender)
        peer.consensus.unpin(PIN)
        await trio.sleep(1)
        assert BLOCKS == kubo.blocks
        assert bool(go_sender) == bool(ipfs.gate.awaited_pins.uploads())

        peer.consensus.pin(PIN)
        await trio.sleep(1)

        assert [] == ipfs.gate.awaited_pins.uploads()
