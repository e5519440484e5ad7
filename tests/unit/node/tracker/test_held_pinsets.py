"""Without its IPFS daemon, a tracker holds no old pinset. The database would keep all rows of it."""

import gc
import weakref

import pytest
import trio

from node.consensus.history import History
from node.errors import IPFSError
from pinstate.state import PinState
from tests.support.node.tracker_rig import cid, pin, running


class TracedState(PinState):
    """Allows weak references."""


@pytest.fixture(autouse=True)
def no_collector():
    """A daemon collects cycles of old objects very rarely."""
    gc.disable()
    yield
    gc.enable()


async def refuse_lists(*_, **__):
    await trio.lowlevel.checkpoint()
    raise IPFSError("the list failed")
    yield


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["is_down", "is_hanging", "cannot list"])
async def test_tracker_lets_go_of_its_first_pinset_during_an_outage(
    tmp_path, autojump_clock, fault
) -> None:
    async with running(tmp_path) as peer:
        peer.consensus.pins = TracedState([pin("a")])
        first = weakref.ref(peer.consensus.pins)
        if fault == "cannot list":
            peer.tracker._ipfs.pin_pages = refuse_lists
        else:
            peer.ipfs.is_up, peer.ipfs.is_frozen = False, fault == "is_hanging"
        await trio.sleep(1)
        peer.consensus.pin(pin("b"))
        await trio.sleep(60)

        assert peer.tracker.outage
        assert first() is None


@pytest.mark.slow
async def test_pin_of_a_new_history_that_is_removed_during_an_outage_is_released(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("removed"), pin("lost")) as before:
        await before.until_pinned("removed", "lost")
        await before.until_idle()
    history = History(log_id="new log", cluster_id="new cluster", opened_index=5)

    async with running(tmp_path, pin("removed"), ipfs=before.ipfs, history=history) as peer:
        peer.ipfs.stop()
        await trio.sleep(30)
        peer.consensus.unpin(pin("removed"))
        await trio.sleep(30)
        peer.ipfs.start()
        await peer.until_idle()

        assert peer.ipfs.pinned.keys() == {cid("lost")}
