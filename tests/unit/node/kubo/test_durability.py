"""A seeded simulation of the syncs of a managed Kubo: no caller returns before its blocks are durable."""

import random
from contextlib import aclosing, asynccontextmanager, suppress

import pytest
import trio
import trio.testing

from node.errors import IPFSUnavailable
from node.kubo import durability as module
from node.kubo.durability import Durability
from pinstate.cid import raw_sha256_cid
from tests.support.node.healing_rig import Kubo, daemon_of
from tests.unit.node.kubo.fakes import Files


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch):
    async def call(work):
        await trio.lowlevel.checkpoint_if_cancelled()
        with trio.CancelScope(shield=True):
            await work()

    monkeypatch.setattr(module, "run_in_thread", call)


@asynccontextmanager
async def running(files):
    durability = Durability()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(durability.run)
        await trio.testing.wait_all_tasks_blocked()
        durability.begin(files)
        yield durability
        nursery.cancel_scope.cancel()
    await durability.end()


@pytest.mark.parametrize("seed", range(10))
async def test_call_that_returns_has_durable_blocks_whatever_fails(autojump_clock, seed):
    dice, outcomes, ended = random.Random(seed), [], []
    runs = [Files(lambda: dice.choice([0, 0.01, 3]))]

    async def pin(number):
        await trio.sleep(dice.random() * 60)
        if runs[-1] in ended:
            return
        with suppress(IPFSUnavailable), trio.move_on_after(dice.choice([0.5, 100, 100])):
            async with durability.covering():
                (files := runs[-1]).write(number)
                await trio.sleep(dice.choice([0, 0, 0.1, 4]))
            outcomes.append(number in files.durable)

    async def supervise():
        for _ in range(6):
            await trio.sleep(dice.random() * 10)
            runs[-1].fails = dice.random() < 0.5
            await trio.sleep(2)
            ended.append(runs[-1])
            await durability.end()
            assert runs[-1].was_synced == (not durability.error)
            runs.append(Files(runs[0].sync_s))
            durability.begin(runs[-1])

    async with running(runs[0]) as durability:
        with trio.fail_after(100):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(supervise)
                for number in range(100):
                    nursery.start_soon(pin, number)

    assert all(outcomes)
    assert len(outcomes) > 10


async def test_stream_of_blocks_is_synced_without_a_request_and_with_pauses(autojump_clock):
    async with running(files := Files(lambda: 0.02)):
        for number in range(1000):
            await trio.sleep(0.01)
            files.write(number)
            assert number < 50 or number - 50 in files.durable

    assert 20 < len(files.syncs) < 50


async def test_small_pin_overlaps_with_its_sync_and_an_idle_kubo_costs_none(autojump_clock):
    async with running(files := Files()) as durability:
        await trio.sleep(100)
        async with durability.covering():
            files.write("block")
            await trio.sleep(1)
        async with durability.covering():
            pass
        assert 101 == trio.current_time()
        await trio.sleep(100)

    assert ([100], True) == (files.syncs, files.was_synced)


async def test_stop_syncs_the_last_blocks_even_if_it_is_cancelled(autojump_clock):
    durability = Durability()
    durability.begin(files := Files())
    files.write("block")

    with trio.move_on_after(0):
        await durability.end()

    assert ({"block"}, True) == (files.durable, files.was_synced)


async def test_nothing_counts_after_a_failure_until_the_next_start(autojump_clock):
    async with running(files := Files()) as durability:
        files.fails = True
        files.write("lost")
        await trio.sleep(10)
        with pytest.raises(IPFSUnavailable, match=r"cannot be synced: .*Input/output error"):
            async with durability.covering():
                pass
        with pytest.raises(IPFSUnavailable, match="Input/output error"):
            await durability.pace(1)
        with pytest.raises(IPFSUnavailable, match="restarted"):
            async with durability.covering():  # It may have read a block that the start removes.
                durability.begin(Files())
        async with durability.covering():
            pass

    assert files.was_synced is False


@pytest.mark.parametrize("asks_at", [0.5, 1.1], ids=["during a sync", "during the pause"])
async def test_waiting_pin_ends_the_pause_between_two_syncs(autojump_clock, asks_at):
    async with running(files := Files()) as durability:
        await trio.testing.wait_all_tasks_blocked()
        files.write("first")
        await trio.sleep(0.1)
        async with durability.covering():
            files.write("second")
            await trio.sleep_until(asks_at)

    assert [0, max(1, asks_at)] == files.syncs


@pytest.mark.parametrize("command", ["block/put", "add"])
async def test_writes_wait_for_a_disk_that_falls_behind(autojump_clock, monkeypatch, command):
    async def body():
        for number in range(100):
            files.write(number)
            assert len(files.durable) > number - 25
            yield bytes([number]) * 10

    async def upload(_command, _query, pieces, *_, **__):
        async for _ in pieces:
            yield {}

    monkeypatch.setattr(module, "PACE_BYTES", 100)
    ipfs = daemon_of(Kubo(0, {}))
    ipfs._http.upload = upload
    async with running(files := Files()) as ipfs.durability, aclosing(body()) as pieces:
        if command == "add":
            assert 100 == len([answer async for answer in ipfs.add(pieces, "", {})])
        else:
            async for data in pieces:
                await ipfs.put_blocks([(raw_sha256_cid(data), data)])

    assert len(files.syncs) < 25
