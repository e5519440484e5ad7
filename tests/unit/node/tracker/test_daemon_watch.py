"""An IPFS daemon that restarts quickly, returns with an old repository, loses a pin or refuses a CID."""

import pytest
import trio

from node.limits import SLOW_PINS
from node.tracker.interface import TrackerStatus
from pinstate.pin import PinMode
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import cid, on_other_peer, pin, running


async def restart(peer, pins):
    """Put another repository in place, between two checks of the tracker."""
    peer.ipfs.stop()
    peer.ipfs.pins = pins
    peer.ipfs.start()
    await trio.sleep(5)
    await peer.until_idle()


@pytest.mark.slow
async def test_restart_between_two_checks_is_noticed(tmp_path, autojump_clock):
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        await peer.until_idle()
        await restart(peer, {})
        assert cid("a") in peer.ipfs.pinned


@pytest.mark.slow
async def test_cancelled_pin_is_no_restart(tmp_path, autojump_clock):
    async with running(tmp_path) as peer:
        await peer.until_idle()
        stops = []
        peer.tracker.daemon.stopped.listen(lambda: stops.append(trio.current_time()))
        peer.ipfs.missing.add(cid("a"))
        peer.consensus.pin(pin("a"))
        await trio.sleep(10)
        peer.consensus.unpin(pin("a"))
        await trio.sleep(10)
        assert stops == []


@pytest.mark.slow
async def test_proxy_that_closes_idle_connections_causes_no_endless_comparisons(
    tmp_path, autojump_clock
):
    async with running(tmp_path) as peer:
        await peer.until_idle()
        await trio.sleep(0.25)
        for second in range(60):
            if second == 30:
                peer.ipfs.commands.clear()
            peer.ipfs.stop()
            peer.ipfs.start()
            await trio.sleep(1)
        assert set(peer.ipfs.commands) == {"id"}


@pytest.mark.slow
async def test_own_pins_in_a_restored_repository_are_found(tmp_path, autojump_clock):
    async with running(tmp_path, pin("removed"), pin("moved"), pin("taken")) as peer:
        await peer.until_pinned("removed", "moved", "taken")
        await peer.until_idle()
        pins = dict(peer.ipfs.pins)
        peer.consensus.unpin(pin("removed"), pin("taken"))
        peer.consensus.pin(on_other_peer(pin("moved")))
        await peer.until(lambda: not peer.ipfs.pinned)
        await peer.until_idle()
        pins[cid("taken")] = KuboPin("recursive", "the operator's")
        # `ipfs pin update` gives the operator's pin the name of the peer's.
        pins[cid("updated")] = pins[cid("removed")]
        await restart(peer, pins)
        assert peer.ipfs.pinned.keys() == {cid("removed"), cid("taken"), cid("updated")}
        assert peer.tracker.owned_pins.leftover_count == 1
        leftovers = [each async for page in peer.tracker.owned_pins.leftovers() for each in page]
        assert leftovers == [(cid("removed"), PinMode.RECURSIVE)]


@pytest.mark.slow
async def test_lost_pin_that_a_count_finds_is_pinned_at_once(tmp_path, autojump_clock):
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_pinned("a")
        await peer.until_idle()
        peer.ipfs.pins.clear()
        assert await peer.unusual(is_fresh=True) == {cid("a"): TrackerStatus.UNEXPECTEDLY_UNPINNED}
        await trio.sleep(1)
        assert cid("a") in peer.ipfs.pinned


async def test_refused_cid_is_an_error_of_that_pin_only(tmp_path, autojump_clock):
    async with running(tmp_path, pin("blocked"), pin("b")) as peer:
        await peer.until_pinned("blocked", "b")
        await peer.until_idle()
        error = "blocked and cannot be provided"
        peer.ipfs.script("pin/ls", error=error, only=lambda r: cid("blocked") in r.cids)

        info = await peer.tracker.status(cid("blocked"))
        assert (info.status, info.error) == (TrackerStatus.PIN_ERROR, error)
        assert (await peer.status("b"), peer.tracker.outage) == (TrackerStatus.PINNED, "")


@pytest.mark.slow
async def test_proxy_that_closes_connections_after_some_idle_seconds_causes_few_comparisons(
    tmp_path, autojump_clock
):
    async with running(tmp_path) as peer:
        await peer.until_idle()
        stops, idle_s = [], 0
        peer.tracker.daemon.stopped.listen(lambda: stops.append(trio.current_time()))
        for _ in range(170):
            peer.ipfs.commands.clear()
            await trio.sleep(1)
            idle_s = 0 if peer.ipfs.commands else idle_s + 1
            if idle_s == 3:
                peer.ipfs.stop()
                peer.ipfs.start()
        assert len(stops) == 2


async def test_stop_of_an_idle_daemon_is_noticed_at_the_next_check(tmp_path, autojump_clock):
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.ipfs.commands.clear()
        await peer.until(lambda: "id" in peer.ipfs.commands)
        await trio.sleep(0.2)
        peer.ipfs.stop()
        await trio.sleep(2)
        assert peer.tracker.outage


@pytest.mark.slow
@pytest.mark.parametrize(("is_configured", "failing"), [(True, ["ipfs-watch"]), (False, [])])
async def test_long_outage_fails_one_task_unless_the_peer_has_no_daemon(
    tmp_path, autojump_clock, is_configured, failing
):
    async with running(tmp_path) as peer:
        peer.tracker._ipfs.is_configured = is_configured
        peer.ipfs.stop()
        await trio.sleep(1)
        peer.consensus.pin(pin("a"))
        await trio.sleep(130)
        tasks = peer.tracker.tasks
        assert failing == [task.name for task in tasks if task.is_failing]
        assert is_configured == sum(task.queue_length or 0 for task in tasks)
        assert len(tasks) == len({task.name for task in tasks})


@pytest.mark.slow
async def test_all_workers_resume_after_an_outage(tmp_path, autojump_clock):
    async with running(tmp_path) as peer:
        peer.ipfs.missing = set(map(cid, range(30)))
        peer.consensus.pin(*map(pin, range(30)))
        await trio.sleep(130)
        assert SLOW_PINS == len(peer.tracker.pinning)
        peer.ipfs.stop()
        await trio.sleep(5)
        peer.ipfs.start()
        await trio.sleep(10)
        assert SLOW_PINS == len(peer.tracker.pinning)
