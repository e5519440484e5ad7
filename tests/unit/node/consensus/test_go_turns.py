"""Writes with different holders take turns."""

import random
from itertools import combinations

import pytest
import trio

from node.consensus.go_turns import PAUSE_S, GoTurns
from raft_over_libp2p.errors import ProposalRefused


async def test_writes_with_the_same_holders_share_a_turn(autojump_clock) -> None:
    turns, began = GoTurns(), {}

    async def write(number: int, key: str) -> None:
        await trio.sleep(number / 100)
        async with turns.turn(key, 10):
            began[number] = trio.current_time()
            await trio.sleep(1)

    async with trio.open_nursery() as nursery:
        for number, key in enumerate("aababa"):
            nursery.start_soon(write, number, key)

    assert pytest.approx({0: 0, 1: 0.01, 2: 1.11, 4: 1.11, 3: 2.21, 5: 2.21}) == began


@pytest.mark.parametrize("seed", range(10))
async def test_other_holders_never_follow_at_once_whichever_writes_give_up(
    autojump_clock, seed
) -> None:
    rng, turns, spans, refused = random.Random(seed), GoTurns(), [], []

    async def write(key: int, start: float, patience_s: float, length_s: float) -> None:
        await trio.sleep_until(start)
        try:
            async with turns.turn(key, start + patience_s):
                began = trio.current_time()
                await trio.sleep(length_s)
                spans.append((began, trio.current_time(), key))
        except ProposalRefused:
            refused.append(patience_s)

    async with trio.open_nursery() as nursery:
        for _ in range(60):
            times = rng.uniform(0, 4), rng.choice([0.05, 0.2, 1.5]), rng.uniform(0, 0.2)
            nursery.start_soon(write, rng.randrange(3), *times)

    # A write waits for at most one turn of each key, so none with the longest patience is refused.
    assert 0 < max(refused) < 1.5
    for (_, ended, key), (began, _, next_key) in combinations(sorted(spans), 2):
        assert key == next_key or began >= ended + PAUSE_S
