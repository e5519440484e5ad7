"""The tracker keeps long queues on disk, and lists unusual statuses without reading the pinset."""

from contextlib import aclosing
from itertools import pairwise
from random import Random

import pytest
import trio

from node.tracker import limits
from node.tracker.interface import ANY_ERROR, USUAL, TrackerStatus
from pinstate.pin import PinMode, PinType
from pinstate.state import PinState
from tests.support.kubo.model import KuboPin
from tests.support.kubo.stocked import MALFORMED, stocked_kubo
from tests.support.long_cases import first_in_ci
from tests.support.node.tracker_rig import OTHER, cid, on_other_peer, pin, running

LOST = TrackerStatus.UNEXPECTEDLY_UNPINNED


@pytest.fixture(autouse=True)
def _tiny_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUEUE_MEMORY_PINS", "PAGE_PINS", "BATCH_PINS"):
        monkeypatch.setattr(limits, name, 3)


def _in_memory(peer) -> int:
    return len(peer.tracker._operations._in_memory)


def _delay_lists(peer, delay_s: float) -> None:
    peer.ipfs.script("pin/ls", delay_s=delay_s, only=lambda request: request.flag("stream"))


def _lists(peer) -> int:
    return sum(not request.cids for request in peer.ipfs.requests("pin/ls"))


def _listings(peer) -> int:
    return _lists(peer) // len(PinMode)


# -- queues


@pytest.mark.slow
async def test_backlog_stays_on_disk_and_delays_no_new_pin(tmp_path, autojump_clock) -> None:
    old = [pin(n) for n in range(300)]
    async with running(tmp_path, *old) as peer:
        peer.ipfs.missing = {p.cid for p in old}
        await trio.sleep(10)

        peer.consensus.pin(pin("new"))
        with trio.fail_after(4):
            await peer.until_pinned("new")

        assert _in_memory(peer) < 40
        assert 300 == peer.tracker.queue_length + len(peer.tracker.pinning)
        assert [] == list(tmp_path.glob("*scratch*"))


@pytest.mark.slow
async def test_failed_pins_stay_on_disk_until_they_are_recovered(tmp_path, autojump_clock) -> None:
    pins = [pin(n) for n in range(20)]
    async with running(tmp_path, *pins) as peer:
        peer.ipfs.unpinnable = {p.cid for p in pins}
        await trio.sleep(1)
        assert 0 == _in_memory(peer)
        assert (20, MALFORMED) == peer.tracker.failures
        assert peer.ipfs.unpinnable == (await peer.unusual(ANY_ERROR)).keys()

        peer.ipfs.unpinnable = set()
        assert 20 == len([info async for info in peer.tracker.recover_all()])
        await peer.until_idle()

        assert (20, (0, "")) == (len(peer.ipfs.pinned), peer.tracker.failures)


async def test_failed_pin_that_a_snapshot_removes_is_no_failure(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.tracker._scheduler.plan(cid("a"), pin("a"))
        failed = peer.tracker._operations.get(cid("a"))
        peer.tracker._scheduler.pin_batches.queue.discard(failed)
        failed.fail("it was never recorded")
        peer.tracker._scheduler._end(failed)

        peer.consensus.apply(None)
        await trio.sleep(5)

        assert (0, "") == peer.tracker.failures


@pytest.mark.slow
async def test_moved_pins_that_wait_forever_block_no_other_unpin(tmp_path, autojump_clock) -> None:
    pins = [pin(n) for n in range(30)]
    stuck = [on_other_peer(p).replace(allocations=(b"c",)) for p in pins[:20]]
    async with running(tmp_path, *pins) as peer:
        await peer.until_idle()
        peer.holders.lacking = {b"c"}

        peer.consensus.pin(*stuck, *map(on_other_peer, pins[20:25]))
        peer.consensus.unpin(*pins[25:])
        await trio.sleep(5)

        assert {p.cid for p in stuck} == peer.ipfs.pinned.keys()
        assert _in_memory(peer) <= 6


@pytest.mark.slow
async def test_work_is_found_again_after_the_scratch_disk_was_full(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.tracker._operations._scratch.run("PRAGMA max_page_count = 1")
        pins = [pin(n) for n in range(120)]

        peer.consensus.pin(*pins)
        unusual = await peer.unusual()
        assert "disk is full" in peer.tracker.outage
        assert {p.cid for p in pins} == unusual.keys()
        await peer.until_idle()

        assert (120, "") == (len(peer.ipfs.pinned), peer.tracker.outage)


# -- unusual statuses


@pytest.mark.slow
async def test_cached_statuses_need_neither_the_daemon_nor_the_pinset(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    async with running(tmp_path, *map(pin, range(9))) as peer:
        await peer.until_idle()
        del peer.ipfs.pins[cid(4)]
        assert {} == await peer.unusual()
        assert {cid(4): LOST} == await peer.statuses(LOST)
        monkeypatch.delattr(PinState, "pages")
        _delay_lists(peer, 100)

        async with aclosing(peer.tracker.unusual(is_fresh=True)) as other_listing:
            await anext(other_listing)
            with trio.fail_after(0.1):
                assert {cid(4): LOST} == await peer.unusual()
                assert {} == await peer.unusual(ANY_ERROR, is_fresh=True)

        await peer.until_idle()
        assert {} == await peer.unusual()


@pytest.mark.slow
async def test_first_comparison_delays_only_statuses_that_depend_on_it(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("held"), pin("missing")) as peer:
        peer.ipfs.pins[cid("held")], peer.ipfs.missing = KuboPin("recursive"), {cid("missing")}
        _delay_lists(peer, 50)
        await trio.sleep(1)
        peer.consensus.pin(pin("new"))

        with trio.fail_after(0.5):
            await peer.until_pinned("new")
            assert {} == await peer.unusual(ANY_ERROR, is_fresh=True)
        times, found = [trio.current_time()], []
        async for page in peer.tracker.unusual(is_fresh=False):
            times.append(trio.current_time())
            found += [info.cid for info in page]

        assert [cid("missing")] == found
        assert max(b - a for a, b in pairwise(times)) <= 1
        assert 1 == _listings(peer)


async def test_peer_that_was_never_in_sync_calls_no_missing_pin_usual(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("held"), pin("missing")) as peer:
        peer.consensus.is_ready = trio.Event()
        peer.ipfs.pins[cid("held")] = KuboPin("recursive")

        assert {cid("missing"): TrackerStatus.PIN_QUEUED} == await peer.unusual()


@pytest.mark.slow
async def test_each_pin_of_this_peer_is_unusual_during_an_outage(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *map(pin, range(9)), on_other_peer(pin("remote"))) as peer:
        await peer.until_idle()
        errors = dict.fromkeys(peer.ipfs.pinned, TrackerStatus.CLUSTER_ERROR)

        peer.ipfs.stop()
        assert errors == await peer.unusual(is_fresh=True)
        await trio.sleep(5)
        assert errors == await peer.unusual(ANY_ERROR)

    assert errors == await peer.unusual(is_fresh=True)


@pytest.mark.slow
async def test_fresh_calls_share_a_listing_that_begins_after_them(tmp_path, autojump_clock) -> None:
    async def expect(lacking) -> None:
        assert lacking == (await peer.unusual(is_fresh=True)).keys()

    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        _delay_lists(peer, 10)
        peer.ipfs.commands.clear()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(expect, set())
            await trio.sleep(15)
            peer.ipfs.pins.clear()
            for _ in range(5):
                nursery.start_soon(expect, {cid("a")})

        assert 2 == _listings(peer)


@pytest.mark.slow
async def test_listing_stops_when_its_caller_leaves(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        _delay_lists(peer, 10)
        peer.ipfs.commands.clear()

        with trio.move_on_after(5):
            await peer.statuses()
        await trio.sleep(30)

        assert 1 == _lists(peer)


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(2, range(4)))
async def test_listing_calls_only_held_pins_usual_while_everything_changes(
    tmp_path, autojump_clock, seed
) -> None:
    rng = Random(seed)
    kinds = [{}, {}, {"max_depth": 0}, {"type": PinType.META}, {"replication_factor_min": 1}]
    pins = [pin(n, allocations=(OTHER.multihash,), **rng.choice(kinds)) for n in range(40)]
    steady, changing = pins[:25], pins[25:]
    async with running(tmp_path, *pins) as peer:
        peer.ipfs.pin_s = 1
        _delay_lists(peer, 0.4)
        peer.ipfs.unpinnable = {p.cid for p in rng.sample(pins, 6)}
        peer.ipfs.missing = {p.cid for p in rng.sample(pins, 6)}
        for _ in range(6):
            unusual = []
            async for page in peer.tracker.unusual(is_fresh=rng.random() < 0.5):
                unusual += [info.cid for info in page if info.status != LOST]
                rng.choice([peer.consensus.pin, peer.consensus.unpin])(*rng.sample(changing, 4))
                await peer.tracker.recover(rng.choice(pins).cid)
                await trio.sleep(rng.random() / 4)

            assert len(unusual) == len(set(unusual))
            for usual in (p for p in steady if p.cid not in unusual):
                is_held = usual.cid in peer.ipfs.pinned
                assert is_held == (peer.tracker.usual(usual).status is TrackerStatus.PINNED)
        every = await peer.statuses()
        assert {p.cid for p in peer.consensus.pins.list()} <= every.keys()
        assert not any(
            every[p.cid] & USUAL
            for p in steady
            if p.cid in peer.ipfs.missing and p.is_everywhere and p.type != PinType.META
        )


async def test_list_of_the_daemon_may_mix_all_forms_of_cids(autojump_clock) -> None:
    prefixes = [b"", b"\1\x55", b"\1\x70", b"\1\x71", b"\1\xa9\2"]
    cids = [prefixes[n % 5] + cid(n)[2:] for n in range(300)]
    async with stocked_kubo() as (fake, ipfs):
        fake.pins = dict.fromkeys(cids, KuboPin("recursive"))

        assert cids == [c async for page in ipfs.pin_pages(PinMode.RECURSIVE) for c, _ in page]


# -- pins that change while their operation is under way


@pytest.mark.slow
async def test_pin_that_a_snapshot_brings_back_during_its_unpin_is_made_again(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=8, outlives_client=True)
        _delay_lists(peer, 10)
        peer.consensus.unpin(pin("a"))
        await peer.until(lambda: peer.ipfs.commands[-1] == "pin/rm")

        peer.consensus.pins = PinState([pin("a")])
        peer.consensus.apply(None)
        await trio.sleep(60)

        assert ({}, {cid("a")}) == (await peer.unusual(), peer.ipfs.pinned.keys())


async def test_queued_pin_that_becomes_recursive_is_not_held_by_its_direct_pin(
    tmp_path, autojump_clock
) -> None:
    direct = pin("a", mode=PinMode.DIRECT, max_depth=0)
    async with running(tmp_path, direct) as peer:
        await peer.until_pinned("a")
        await peer.until_idle()
        peer.tracker._scheduler.resume = lambda **_: None
        peer.tracker._scheduler.pause()
        peer.consensus.pin(direct)
        assert {} == await peer.unusual(is_fresh=True)

        peer.consensus.pin(pin("a"))

        assert {cid("a"): TrackerStatus.PIN_QUEUED} == await peer.unusual()
