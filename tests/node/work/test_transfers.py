"""Tests of the queue of pulls and pushes."""

from __future__ import annotations

from itertools import pairwise

import trio
import trio.testing

from node.work.transfers import Transfers


async def test_endless_transfers_let_a_short_one_pass(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    done = []

    async def transfer(key: int) -> None:
        await trio.sleep(3600 if key else 1)
        done.append(key)

    transfers = Transfers(transfer)
    nursery.start_soon(transfers.run)
    for key in range(1, 17):
        transfers.request(key)
    await trio.sleep(20)

    transfers.request(0)
    await trio.sleep(2)

    assert [0] == done


async def test_pauses_between_transfers_double_up_to_a_minute(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    times = []

    async def transfer(_key: str) -> None:
        times.append(trio.current_time())

    transfers = Transfers(transfer)
    nursery.start_soon(transfers.run)
    for _ in range(200):
        transfers.request("key")
        await trio.sleep(1)

    assert [2, 4, 8, 16, 32, 60, 60] == [later - earlier for earlier, later in pairwise(times)]


async def test_discarded_transfers_stop_or_never_begin(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    done = []

    async def transfer(key: int) -> None:
        await trio.sleep(2)
        done.append(key)

    transfers = Transfers(transfer)
    nursery.start_soon(transfers.run)
    for key in range(20):
        transfers.request(key)
    await trio.sleep(1)

    for key in range(1, 20):
        transfers.discard(key)
    await trio.sleep(20)

    assert [0] == done
