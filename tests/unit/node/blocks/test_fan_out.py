"""A shared read under seeded pauses, errors and readers that leave."""

import random
from contextlib import aclosing

import pytest
import trio

from node.blocks.fan_out import MAX_LAG_S, FanOut
from node.blocks.upload_content import Block
from node.errors import IPFSError
from tests.support.long_cases import first_in_ci

BLOCKS = [Block(bytes([number]), (0, 0), b"") for number in range(12)]


class Source:
    def __init__(self, fails_at=None, is_unordered=False):
        self.reads, self.fails_at, self.is_unordered = 0, fails_at, is_unordered

    async def read(self):
        self.reads += 1
        is_first = self.reads == 1
        for place, block in enumerate(BLOCKS[:: -1 if self.is_unordered and not is_first else 1]):
            await trio.lowlevel.checkpoint()
            if is_first and place == self.fails_at:
                raise IPFSError("the export broke")
            yield [block]


async def read_with_pauses(source, pauses):
    """Return the blocks and the time of each reader that has finished. A pause of None ends a reader."""
    shared, finished = FanOut(source.read, range(len(pauses))), {}

    async def read(reader):
        blocks = []
        async with aclosing(shared.batches(reader)) as batches:
            async for batch in batches:
                if not batch:
                    continue
                if (pause_s := pauses[reader].get(len(blocks), 0)) is None:
                    return
                await trio.sleep(pause_s)
                blocks += batch
        finished[reader] = sorted(blocks), trio.current_time()

    with trio.fail_after(1000):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(shared.run)
            for reader in range(len(pauses)):
                nursery.start_soon(read, reader)
    return finished


async def test_only_a_late_reader_reads_again_and_it_delays_the_others_once(autojump_clock):
    source = Source()

    finished = await read_with_pauses(source, [{2: 100, 7: 100}, {}, {}, {4: None}])

    assert finished == {0: (BLOCKS, 200), 1: (BLOCKS, MAX_LAG_S), 2: (BLOCKS, MAX_LAG_S)}
    assert source.reads == 2


async def test_only_reader_may_take_any_time(autojump_clock):
    source = Source()

    assert await read_with_pauses(source, [{2: 100}]) == {0: (BLOCKS, 100)}
    assert source.reads == 1


async def test_reader_shows_its_progress_while_it_skips_batches():
    shared = FanOut(Source(fails_at=5).read, ["holder"])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(shared.run)
        sizes = [len(batch) async for batch in shared.batches("holder")]

    assert sizes == [1] * 5 + [0] * 5 + [1] * 7


@pytest.mark.parametrize("seed", first_in_ci(10, range(40)))
async def test_each_reader_that_stays_gets_each_block_once(seed, autojump_clock):
    dice = random.Random(seed)
    source = Source(dice.randrange(2 * len(BLOCKS)), is_unordered=dice.random() < 0.5)
    choices = [None, 0.1, MAX_LAG_S, MAX_LAG_S, 3, 60]
    pauses = [
        {dice.randrange(len(BLOCKS)): dice.choice(choices) for _ in range(dice.randrange(4))}
        for _ in range(3)
    ]

    finished = await read_with_pauses(source, pauses)

    staying = [reader for reader, own in enumerate(pauses) if None not in own.values()]
    assert {reader: got for reader, (got, _) in finished.items()} == dict.fromkeys(staying, BLOCKS)
