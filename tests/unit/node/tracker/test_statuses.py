"""The status of many CIDs at once, and of a pin that is written again."""

from dataclasses import replace

import pytest
import trio

from node.tracker.interface import TrackerStatus
from pinstate.pin import PinMode
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import Peer, cid, on_other_peer, pin, running
from tests.unit.node.tracker.steps import answer_late


async def at_once(peer: Peer, *names: object) -> list[TrackerStatus]:
    return [info.status for info in await peer.tracker.statuses_at_once(list(map(cid, names)))]


async def test_stored_pins_cost_one_question_together(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *map(pin, range(20))) as peer:
        await peer.until_pinned(*range(20))
        await peer.until_idle()
        peer.ipfs.commands.clear()

        assert [TrackerStatus.PINNED] * 20 == await at_once(peer, *range(20))
        assert 1 == sum(command.startswith("pin/") for command in peer.ipfs.commands)


@pytest.mark.slow
async def test_statuses_at_once_equal_the_single_ones(tmp_path, autojump_clock) -> None:
    direct = pin("direct", max_depth=0, mode=PinMode.DIRECT)
    stored = ("whole", "lost", "damaged", "weakened")
    async with running(tmp_path, *map(pin, stored), direct, on_other_peer(pin("remote"))) as peer:
        await peer.until_pinned(*stored, "direct")
        await peer.until_idle()
        peer.ipfs.torn.add(cid("damaged"))
        await peer.tracker.verify([cid("damaged")], max_age_s=0, wait_s=60, heals=False)
        peer.ipfs.missing.add(cid("fetched"))
        peer.consensus.pin(pin("fetched"))
        await trio.sleep(1)
        del peer.ipfs.pins[cid("lost")]
        peer.ipfs.pins |= {cid("weakened"): KuboPin("direct"), cid("foreign"): KuboPin("recursive")}

        for names in (
            ("whole", "damaged"),
            (*stored, "direct", "remote", "fetched", "foreign", "x"),
        ):
            found = await peer.tracker.statuses_at_once(list(map(cid, names)))
            single = [await peer.tracker.status(cid(name)) for name in names]
            assert [replace(i, since=0) for i in single] == [replace(i, since=0) for i in found]


@pytest.mark.slow
async def test_tracker_declines_many_statuses_if_its_daemon_fails(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a"), pin("b")) as peer:
        await peer.until_pinned("a", "b")
        await peer.until_idle()
        peer.ipfs.freeze()
        assert [] == await at_once(peer, "a", "b")

        await trio.sleep(15)

        assert [TrackerStatus.CLUSTER_ERROR] * 2 == await at_once(peer, "a", "b")


async def seen_until_idle(peer: Peer, *names: object) -> set[TrackerStatus]:
    """Return each status that a question or a list shows for ``names``, until no operation is left."""
    seen: set[TrackerStatus] = set()

    async def ask() -> None:
        seen.update([await peer.status(names[0]), *await at_once(peer, *names)])

    async with trio.open_nursery() as nursery:
        for _ in range(40):
            nursery.start_soon(ask)
            seen.update((await peer.unusual()).values())
            await trio.sleep(0.03)
    await peer.until_idle()
    return seen


@pytest.mark.parametrize("names", ["a", "abc"], ids=["worker", "batch"])
@pytest.mark.parametrize(
    "change", [{}, {"name": "other"}, {"max_depth": 0, "mode": PinMode.DIRECT}]
)
async def test_repeated_pin_hides_no_copy(tmp_path, autojump_clock, names, change) -> None:
    async with running(tmp_path, *map(pin, names)) as peer:
        await peer.until_idle()
        answer_late(peer.ipfs, "pin/ls", 0.1)

        async def write() -> None:
            for origins in (
                (),
                (),
                (b"\x04\x7f\0\0\1",),
                (),
            ):  # Other origins interrupt the worker.
                await trio.sleep(0.07)
                peer.consensus.pin(
                    *(pin(name).replace(origins=origins, **change) for name in names)
                )

        peer.nursery.start_soon(write)

        assert {TrackerStatus.PINNED} == await seen_until_idle(peer, *names)


@pytest.mark.parametrize("names", ["a", "abc"], ids=["worker", "batch"])
@pytest.mark.parametrize("is_operators", [False, True])
async def test_repeated_pin_finds_and_heals_a_lost_copy(
    tmp_path, autojump_clock, names, is_operators
) -> None:
    async with running(tmp_path) as peer:
        if is_operators:
            peer.ipfs.pins |= {cid(name): KuboPin("recursive") for name in names}
        peer.consensus.pin(*map(pin, names))
        await peer.until_idle()
        peer.ipfs.pins.clear()
        peer.ipfs.missing.update(map(cid, names))

        peer.consensus.pin(*map(pin, names))

        assert TrackerStatus.PINNED not in [await peer.status("a"), *await at_once(peer, *names)]
        for pause_s in (0.2, 30):
            await trio.sleep(pause_s)
            assert set(map(cid, names)) == (await peer.unusual()).keys()
        peer.ipfs.missing.clear()
        await peer.until_pinned(*names)


@pytest.mark.parametrize("is_checked", [False, True])
async def test_direct_copy_does_not_count_for_a_pin_that_became_recursive(
    tmp_path, autojump_clock, is_checked
) -> None:
    direct = pin("a", max_depth=0, mode=PinMode.DIRECT)
    async with running(tmp_path, direct) as peer:
        await peer.until_idle()
        answer_late(peer.ipfs, "pin/ls", 1)
        if is_checked:
            peer.consensus.pin(direct)
            await trio.sleep(0.5)

        peer.consensus.pin(pin("a"))

        assert [cid("a")] == list(await peer.unusual())
        assert TrackerStatus.PINNED is not await peer.status("a")


async def test_repeated_pin_shows_a_damaged_copy(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.ipfs.torn.add(cid("a"))
        await peer.tracker.verify([cid("a")], max_age_s=0, wait_s=60, heals=False)
        answer_late(peer.ipfs, "pin/ls", 0.1)

        peer.consensus.pin(pin("a"))

        assert {TrackerStatus.PIN_ERROR} == await seen_until_idle(peer, "a")


async def test_repeated_pin_does_not_hide_a_copy_that_is_known_as_lost(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.ipfs.pins.clear()
        assert {cid("a"): TrackerStatus.UNEXPECTEDLY_UNPINNED} == await peer.statuses()

        peer.consensus.pin(pin("a"))

        assert [cid("a")] == list(await peer.unusual())
