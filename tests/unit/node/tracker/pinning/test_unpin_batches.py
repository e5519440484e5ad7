"""The tracker unpins many CIDs in one call, and makes the same safety checks as for a single CID."""

from contextlib import suppress

import pytest
import trio

from node.errors import IPFSError
from node.tracker.interface import TrackerStatus
from node.work.batches import BatchSize
from pinstate.pin import PinMode
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import cid, on_other_peer, pin, running

PINS = [pin(n) for n in range(10)]


def _sizes(peer, command: str) -> list[int]:
    return [len(request.cids) for request in peer.ipfs.requests(command) if request.cids]


async def test_unpins_share_one_question_and_one_call(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *PINS) as peer:
        await peer.until_idle()
        peer.ipfs.commands.clear()

        peer.consensus.unpin(*PINS)
        await trio.sleep(1)

        assert ([10], [10]) == (_sizes(peer, "pin/ls"), _sizes(peer, "pin/rm"))
        assert not peer.ipfs.pinned
        assert not any(peer.tracker.owned_pins.is_recorded(p.cid) for p in PINS)


async def test_batch_of_unpins_spares_the_pins_of_the_operator(tmp_path, autojump_clock) -> None:
    direct = pin("direct", max_depth=0)
    async with running(tmp_path, *PINS, direct) as peer:
        await peer.until_idle()
        peer.ipfs.pins |= {cid(3): KuboPin("recursive"), cid(6): KuboPin("recursive", "mine")}
        del peer.ipfs.pins[cid(8)]

        peer.consensus.unpin(*PINS, direct)
        await trio.sleep(1)

        assert dict.fromkeys([cid(3), cid(6)], PinMode.RECURSIVE) == peer.ipfs.pinned
        assert [8] == _sizes(peer, "pin/rm")


async def test_error_in_a_batch_of_unpins_concerns_only_its_own_pin(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, *PINS) as peer:
        await peer.until_idle()

        async def refuse_one(request):
            for each in request.cids:
                if each == cid(5):
                    raise IPFSError("it is blocked")
                del peer.ipfs.pins[each]
            yield {}

        peer.ipfs.script("pin/rm", refuse_one)
        peer.consensus.unpin(*PINS)
        await trio.sleep(1)

        assert {cid(5)} == peer.ipfs.pinned.keys() == (await peer.unusual()).keys()
        assert TrackerStatus.UNPIN_ERROR is (await peer.tracker.status(cid(5))).status


@pytest.mark.slow
@pytest.mark.parametrize("command", ["pin/ls", "pin/rm"])
async def test_pin_that_returns_during_a_batch_of_unpins_is_stored(
    tmp_path, autojump_clock, command
) -> None:
    async with running(tmp_path, *PINS) as peer:
        await peer.until_idle()

        def pin_again(request):
            peer.ipfs.script(command)
            peer.consensus.pin(PINS[5])
            return peer.ipfs.answer(command, request)

        peer.ipfs.script(command, pin_again)
        peer.consensus.unpin(*PINS)
        await trio.sleep(1)

        assert {cid(5)} == peer.ipfs.pinned.keys()
        assert [9 if command == "pin/ls" else 10] == _sizes(peer, "pin/rm")


@pytest.mark.slow
async def test_cid_that_another_task_works_on_delays_no_other_unpin(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, *PINS) as peer:
        await peer.until_idle()

        async with peer.tracker.owned_pins._lock(cid(5)):
            peer.consensus.unpin(*PINS)
            await trio.sleep(1)
            assert {cid(5)} == peer.ipfs.pinned.keys()
        await trio.sleep(1)

        assert not peer.ipfs.pinned


@pytest.mark.slow
async def test_batches_of_unpins_get_smaller_on_a_slow_daemon(tmp_path, autojump_clock) -> None:
    pins = [pin(n) for n in range(112)]
    async with running(tmp_path, *pins) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=1, outlives_client=True)

        peer.consensus.unpin(*pins)
        await trio.sleep(5)

        assert [64, 32, 16] == _sizes(peer, "pin/rm")


async def test_burst_of_moved_pins_is_released_later_and_in_small_calls(
    tmp_path, autojump_clock
) -> None:
    pins = [pin(n) for n in range(40)]
    async with running(tmp_path, *pins) as peer:
        await peer.until_idle()

        peer.consensus.pin(*map(on_other_peer, pins))
        await trio.sleep(4)
        assert [8, 8] == _sizes(peer, "pin/rm")

        await trio.sleep(3)
        assert ([8] * 5, {}) == (_sizes(peer, "pin/rm"), peer.ipfs.pinned)


async def test_batch_that_fails_late_is_followed_by_a_smaller_one(autojump_clock) -> None:
    size = BatchSize(64, usual_s=0.5)

    with suppress(trio.TooSlowError), size.adapting(64), trio.fail_after(1):
        await trio.sleep_forever()

    assert 32 == size.pins
