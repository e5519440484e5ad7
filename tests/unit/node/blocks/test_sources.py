"""Reads, pulls and healings share what they know about the members."""

import math
from unittest.mock import patch

import pytest
import trio

from node.blocks.sources import BlockSearch
from node.rpc.blocks import READ_BLOCKS, BlocksReply
from node.rpc.errors import CallOutcomeUnknown
from tests.unit.node.content.transfer.reads_rig import BLOCKS, CIDS, OTHERS, PIN, World, read


class OneLink(World):
    """Only one member has blocks. Its calls share the bandwidth, and each returns one block."""

    def __init__(self, block_s: dict[bytes, float]) -> None:
        super().__init__()
        self.block_s, self.calls = block_s, 0

    async def call(self, peer, _method, argument, *, timeout_s, **_) -> bytes:
        cid = READ_BLOCKS.argument.decode(argument).cids[0]
        if peer != OTHERS[0]:
            return READ_BLOCKS.reply.encode(BlocksReply([False]))
        left_s = self.block_s.get(cid, 0.2)
        self.calls += 1
        try:
            with trio.move_on_after(timeout_s):
                while left_s > 0:
                    await trio.sleep(0.2)
                    left_s -= 0.2 / self.calls
                return READ_BLOCKS.reply.encode(BlocksReply([BLOCKS[cid]]))
        finally:
            self.calls -= 1
        raise CallOutcomeUnknown("no answer in time")


async def find(world: World, cids: list[bytes]) -> dict[bytes, bytes]:
    search = BlockSearch(world.sources, world.ipfs, PIN)
    return {cid: data async for blocks in search.find(cids) for cid, data in blocks}


@pytest.mark.slow
async def test_many_healings_finish_over_a_slow_link(autojump_clock) -> None:
    world = OneLink(dict.fromkeys(CIDS, 10))

    async def heal() -> None:
        assert CIDS[:2] == list(await find(world, CIDS[:2]))

    async with world.running(), trio.open_nursery() as nursery:
        for _ in range(16):
            nursery.start_soon(heal)


async def test_replies_without_blocks_do_not_raise_the_calls_to_a_member(autojump_clock) -> None:
    world = OneLink({})
    async with world.running():
        with patch.object(
            world, "call", return_value=READ_BLOCKS.reply.encode(BlocksReply([False]))
        ):
            assert {} == await find(world, CIDS[:8])

        async with trio.open_nursery() as nursery:
            for _ in range(8):
                nursery.start_soon(find, world, CIDS[:1])
            await trio.sleep(0.1)
            assert 2 == world.calls


@pytest.mark.slow
async def test_hanging_pulls_neither_delay_nor_fail_reads(autojump_clock) -> None:
    world = OneLink({CIDS[-1]: math.inf})

    async def keep_reading() -> None:
        while trio.current_time() < 40:
            with trio.fail_after(2.5):
                assert [b"0"] == await read(held, CIDS[:1])

    async with world.running() as held, trio.open_nursery() as nursery:
        for _ in range(16):
            nursery.start_soon(find, world, CIDS[-1:])
        for _ in range(3):
            nursery.start_soon(keep_reading)


async def test_pull_avoids_the_member_that_was_silent_for_a_read(autojump_clock) -> None:
    world = World()
    world.faults[OTHERS[0]] = "silent"
    async with world.running() as held:
        await read(held, CIDS[:1])
        with trio.fail_after(1):
            assert {CIDS[0]: b"0"} == await find(world, CIDS[:1])


async def test_search_tells_silent_and_unable_members_from_those_without_the_block(
    autojump_clock,
) -> None:
    world = World()
    dead, go, altered, _empty = OTHERS
    world.faults, world.copies[altered] = {dead: "dead", go: "go"}, {CIDS[0]: b"bad"}
    async with world.running():
        search = BlockSearch(world.sources, world.ipfs, PIN)
        assert not any([blocks async for blocks in search.find(CIDS[:1])])
    assert ({dead, altered}, {go}) == (search.unsure, search.unable)
