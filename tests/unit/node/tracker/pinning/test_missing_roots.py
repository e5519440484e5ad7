"""Pins that nobody provides delay no others, come to rest, and are stored when their content appears."""

from collections.abc import Iterable

import pytest
import trio
from multiaddr import Multiaddr

from node import limits
from node.errors import IPFSError, IPFSUnavailable
from node.tracker import limits as tracker_limits
from node.tracker.interface import ANY_ERROR
from tests.support.kubo.blocks import split
from tests.support.kubo.stocked import PEER_IDS
from tests.support.long_cases import first_in_ci
from tests.support.node.accounts import account_of
from tests.support.node.healing_rig import Kubo, daemon_of, holder
from tests.support.node.tracker_rig import cid, pin, running
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

DEAD = [pin(f"dead {number}") for number in range(300)]


def blocks_of(names: Iterable[object]) -> dict[bytes, bytes]:
    return {cid(name): str(name).encode() for name in names}


def kubos(count: int) -> list[Kubo]:
    made = [Kubo(number, {}) for number in range(count)]
    for kubo in made:
        kubo.step_s = 0.0001
    return made


async def stored_within(timeout_s: float, kubo: Kubo, cids: Iterable[bytes]) -> None:
    await eventually(
        lambda: set(cids) <= kubo.pins.keys(), within_s=timeout_s, every_s=timeout_s / 50
    )


@pytest.mark.parametrize("count", [1, 40])
@pytest.mark.parametrize(("place", "within_s"), [("own", 0.3), ("connected", 0.8), ("apart", 1.5)])
async def test_live_pins_do_not_wait_while_dead_ones_arrive(
    tmp_path, autojump_clock, place, within_s, count
) -> None:
    (kubo, member), live = kubos(2), blocks_of(range(count))
    (kubo if place == "own" else member).add_blocks(live)
    kubo.peers = [member] if place == "connected" else []
    async with holder(tmp_path, daemon_of(kubo, 120), daemon_of(member), pins=DEAD[20:]) as peer:
        for each in DEAD[:19]:
            peer.consensus.pin(each)
            await trio.sleep(0.11)

        peer.consensus.pin(DEAD[19], *map(pin, range(count)))

        await stored_within(within_s, kubo, live)


@pytest.mark.parametrize("has_go_member", [False, True])
async def test_stream_of_dead_pins_is_rarely_fetched_unless_a_go_member_may_have_them(
    tmp_path, autojump_clock, has_go_member
) -> None:
    (kubo, member), go = kubos(2), [None] * has_go_member
    async with holder(tmp_path, daemon_of(kubo, 120), daemon_of(member), *go, pins=()) as peer:
        for start in range(0, len(DEAD), 5):
            peer.consensus.pin(*DEAD[start : start + 5])
            await trio.sleep(0.15)

        assert has_go_member == (kubo.commands.count("block/put") > 20)
        assert 60 / 2 >= member.commands.count("refs")  # The 60 batches share their searches.


@pytest.mark.long
async def test_idle_work_does_not_grow_with_the_dead_pins(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setattr(tracker_limits, "PAGE_PINS", 8)
    kubo, member = kubos(2)
    async with holder(tmp_path, daemon_of(kubo, 120), daemon_of(member), pins=DEAD) as peer:
        await trio.sleep(510)  # Each pin has had its first wait.
        kubo.commands.clear()
        member.commands.clear()
        await trio.sleep(120)

        assert len(DEAD) == peer.tracker.failures[0]
        assert len(DEAD) == len([info async for info in peer.tracker.status_all(ANY_ERROR)])
        assert limits.SLOW_PINS == kubo.commands.count("block/get")
        assert 120 / 3 >= kubo.commands.count("refs")  # Two members allow a page every 4 s.
        assert 120 >= len(member.commands)
        assert "pin/add" not in kubo.commands


async def test_timeouts_of_a_stream_of_dead_pins_share_their_calls(tmp_path, autojump_clock):
    [kubo] = kubos(1)
    async with holder(tmp_path, daemon_of(kubo, 120), pins=()) as peer:
        for start in range(0, len(DEAD), 5):
            peer.consensus.pin(*DEAD[start : start + 5])
            await trio.sleep(0.15)
        await trio.sleep(110)
        assert 0 == peer.tracker.failures[0]
        kubo.commands.clear()

        await trio.sleep(15)

        assert len(DEAD) == peer.tracker.failures[0]
        assert 10 >= kubo.commands.count("repo/stat")  # The pins arrived within 9 s.


@pytest.mark.parametrize(("is_recovered", "within_s"), [(False, 70), (True, 2)])
@pytest.mark.parametrize("place", ["own", "member"])
async def test_dead_pins_are_stored_when_their_content_appears(
    tmp_path, autojump_clock, place, is_recovered, within_s
) -> None:
    (kubo, member), found = kubos(2), blocks_of(each.name for each in DEAD[::10])
    async with holder(tmp_path, daemon_of(kubo, 120), daemon_of(member), pins=DEAD) as peer:
        await trio.sleep(200)

        (kubo if place == "own" else member).add_blocks(found)
        if is_recovered:
            assert [info async for info in peer.tracker.recover_all()]

        await stored_within(within_s, kubo, found)
        await trio.sleep(1)
        assert len(DEAD) - len(found) == peer.tracker.failures[0]


async def test_each_dead_pin_gets_its_turn_at_the_network(tmp_path, autojump_clock) -> None:
    (kubo, stranger), pins = kubos(2), DEAD[:40]
    kubo.peers = [stranger]
    async with holder(tmp_path, daemon_of(kubo, 20), pins=pins):
        await trio.sleep(60)

        stranger.add_blocks(found := blocks_of(each.name for each in pins[::4]))

        await stored_within(70, kubo, found)


@pytest.mark.parametrize(
    ("count", "pause_s", "within_s"), first_in_ci(1, [(32, 0, 25), (60, 0.3, 40)])
)
async def test_new_pins_with_slow_providers_do_not_wait_for_old_dead_ones(
    tmp_path, autojump_clock, count, pause_s, within_s
) -> None:
    (kubo, stranger), live = kubos(2), blocks_of(range(count))
    stranger.add_blocks(live)

    async def find_provider(request):
        [root] = request.cids
        if root in live and not request.flag("offline"):
            await trio.sleep(8 if root[-1] % 2 else 1)
            kubo.add_blocks({root: live[root]})
        async for block in kubo.answer("block/get", request):
            yield block

    kubo.script("block/get", find_provider)
    async with holder(tmp_path, daemon_of(kubo, 120), pins=DEAD) as peer:
        await trio.sleep(200)

        for number in range(count):
            peer.consensus.pin(pin(number))
            if pause_s:
                await trio.sleep(pause_s)

        await stored_within(within_s, kubo, live)


@pytest.mark.parametrize("error", [IPFSError, IPFSUnavailable])
async def test_proxy_that_ends_a_silent_wait_causes_no_outage(tmp_path, autojump_clock, error):
    (kubo, stranger), found = kubos(2), blocks_of([DEAD[0].name])
    kubo.peers = [stranger]

    async def end_after_a_minute(request):
        with trio.move_on_after(60) as silence:
            blocks = [block async for block in kubo.answer("block/get", request)]
        if silence.cancelled_caught:
            raise error("the proxy has ended the request")
        for block in blocks:
            yield block

    kubo.script("block/get", end_after_a_minute)
    async with holder(tmp_path, daemon_of(kubo, 120), pins=DEAD[:1]) as peer:
        await trio.sleep(10)
        kubo.commands.clear()
        await trio.sleep(200)
        assert "pin/ls" not in kubo.commands  # A comparison follows each outage.
        assert (await peer.tracker.status(DEAD[0].cid)).error.startswith("no block arrived")

        stranger.add_blocks(found)

        await stored_within(5, kubo, found)


@pytest.mark.long
async def test_error_admits_that_a_pin_has_had_no_search(tmp_path, autojump_clock) -> None:
    [kubo] = kubos(1)
    async with holder(tmp_path, daemon_of(kubo, 120), pins=DEAD) as peer:
        await trio.sleep(130)

        infos = [info async for info in peer.tracker.status_all(ANY_ERROR)]

        admits = [info for info in infos if "has not searched" in info.error]
        assert 0 < len(admits) < len(infos)
        assert all(info.attempts for info in infos if info not in admits)

        await trio.sleep(400)  # Each pin has had its first wait.

        errors = [info.error async for info in peer.tracker.status_all(ANY_ERROR)]
        assert len(DEAD) == len(errors)
        assert not [error for error in errors if "has not searched" in error]


async def test_full_disk_after_a_slow_search_is_named(tmp_path, autojump_clock) -> None:
    [kubo] = kubos(1)

    kubo.script("block/get", delay_s=60, error="write blocks/.temp: no space left on device")
    async with holder(tmp_path, daemon_of(kubo, 120), pins=DEAD[:1]) as peer:
        await trio.sleep(70)

        assert "no space left" in (await peer.tracker.status(DEAD[0].cid)).error


async def test_refused_root_does_not_hold_up_those_that_are_present(tmp_path, autojump_clock):
    (kubo, member), found = kubos(2), blocks_of(each.name for each in DEAD[:100:9])
    refused, store = blocks_of([DEAD[50].name]), kubo._store

    def refuse(block_cid, data):
        if block_cid in refused:
            raise IPFSError("the block is too large")
        store(block_cid, data)

    kubo._store = refuse
    async with holder(tmp_path, daemon_of(kubo, 120), daemon_of(member), pins=DEAD[:100]):
        await trio.sleep(150)

        member.add_blocks(refused)
        kubo.add_blocks(found)

        await stored_within(70, kubo, found)


async def test_new_pin_is_asked_for_again_before_the_old_ones(
    tmp_path, autojump_clock, monkeypatch
):
    monkeypatch.setattr(tracker_limits, "PAGE_PINS", 8)
    (kubo, member), live = kubos(2), blocks_of(["late"])
    async with holder(tmp_path, daemon_of(kubo, 120), daemon_of(member), pins=DEAD) as peer:
        await trio.sleep(70)
        peer.consensus.pin(pin("late"))
        await trio.sleep(2)

        member.add_blocks(live)

        await stored_within(5, kubo, live)


async def test_silent_member_and_dead_pins_do_not_hold_up_a_search(tmp_path, autojump_clock):
    async def silent(*_):
        await trio.sleep_forever()

    (kubo, member), live = kubos(2), blocks_of(["live"])
    member.add_blocks(live)
    async with holder(tmp_path, daemon_of(kubo, 120), silent, daemon_of(member), pins=()) as peer:
        for each in DEAD[:25]:
            peer.consensus.pin(each)
            await trio.sleep(1)

        peer.consensus.pin(pin("live"))

        await stored_within(2, kubo, live)


async def test_old_pins_without_leaves_leave_new_pins_their_batches(tmp_path, autojump_clock):
    [kubo], files = kubos(1), dict(split(b"file %3d " % n * 3) for n in range(200))
    kubo.add_blocks({root: blocks[root] for root, blocks in files.items()})
    kubo.add_blocks(live := blocks_of(range(20)))
    old = [pin("file").replace(cid=root) for root in files]
    async with holder(tmp_path, daemon_of(kubo, 120), pins=old) as peer:
        await trio.sleep(4)

        peer.consensus.pin(*map(pin, range(20)))

        await stored_within(0.5, kubo, live)


async def test_small_dags_of_a_member_that_is_apart_arrive_together(tmp_path, autojump_clock):
    (kubo, member), files = kubos(2), dict(split(b"file %3d " % n * 3) for n in range(100))
    for blocks in files.values():
        member.add_blocks(blocks)
    async with holder(tmp_path, daemon_of(kubo, 120), daemon_of(member), pins=()) as peer:
        peer.consensus.pin(*(pin("file").replace(cid=root) for root in files))

        await stored_within(2, kubo, files)
        assert member.blocks.items() <= kubo.blocks.items()


async def test_direct_pin_pulls_only_its_root(tmp_path, autojump_clock) -> None:
    (kubo, member), (root, blocks) = kubos(2), split(bytes(range(80)))
    member.add_blocks(blocks)
    pins = [pin("direct", max_depth=0).replace(cid=root)]
    async with holder(tmp_path, daemon_of(kubo), daemon_of(member), pins=pins):
        await stored_within(3, kubo, [root])

        assert [root] == list(kubo.blocks)


async def test_origins_are_dialled_while_a_pin_waits_for_its_root(tmp_path, autojump_clock):
    origin = Multiaddr(f"/ip4/10.0.0.2/tcp/4001/p2p/{PEER_IDS[1]}").to_bytes()
    async with running(tmp_path) as peer:
        await peer.until_idle()

        async def connect_slowly(_request):
            await trio.sleep(2)
            peer.ipfs.missing.clear()
            yield {}

        peer.ipfs.missing = {cid("a")}
        peer.ipfs.script("swarm/connect", connect_slowly)
        peer.consensus.pin(pin("a", origins=(origin,)))

        with trio.fail_after(5):
            await peer.until_pinned("a")


async def test_restarts_of_the_daemon_are_not_blamed_on_a_dead_pin(tmp_path, autojump_clock):
    async with running(tmp_path, pin("a")) as peer:
        peer.ipfs.missing.add(cid("a"))
        for _ in range(4):
            await trio.sleep(10)
            peer.ipfs.stop()
            await trio.sleep(3)
            peer.ipfs.start()

        peer.ipfs.missing.clear()

        with trio.fail_after(10):
            await peer.until_pinned("a")


@pytest.mark.parametrize("update", [None, cid("old")])
async def test_wait_for_a_root_is_one_attempt_that_reads_no_old_version(
    tmp_path, autojump_clock, update
) -> None:
    async with running(tmp_path, pin("old")) as peer:
        await peer.until_idle()
        peer.ipfs.missing.add(cid("new"))

        peer.consensus.pin(pin("new", pin_update=update))
        await trio.sleep(30)

        assert 1 == (await peer.tracker.status(cid("new"))).attempts
        assert "pin/update" not in peer.ipfs.commands


async def test_denied_cid_does_not_hide_the_absent_ones(autojump_clock) -> None:
    [kubo], denied = kubos(1), DEAD[3].cid
    kubo.script(
        "refs", error="it is blocked and cannot be provided", only=lambda r: denied in r.cids
    )
    cids = {each.cid for each in DEAD}

    assert cids - {denied} == await daemon_of(kubo).absent_among(sorted(cids))


async def test_dead_pins_occupy_no_worker_of_a_nearly_full_member(tmp_path, autojump_clock) -> None:
    (kubo, member), live = kubos(2), blocks_of(["live"])
    kubo.add_blocks(live)
    ipfs, kubo.limit_bytes = daemon_of(kubo, 120), 10**8
    account_of(ipfs).is_enforced = True
    await ipfs.repo_stat()
    async with holder(tmp_path, ipfs, daemon_of(member), pins=()) as peer:
        await trio.sleep(1)
        peer.consensus.pin(*DEAD[:100], pin("live"))

        await stored_within(1, kubo, live)
