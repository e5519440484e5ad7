"""Test steps that act on a tracker from ``tracker_rig``, as users and other members would."""

import math
from contextlib import suppress
from pathlib import Path

import trio

from node.consensus.history import History
from node.tracker.verification import Finding
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import OutcomeUnknown
from tests.support.kubo.stocked import cid
from tests.support.node.tracker_rig import Peer, running
from tests.support.waiting import eventually

A, B = cid("a"), cid("b")
NEW_HISTORY = History(log_id="new log", cluster_id="new cluster", opened_index=5)
OLD_KUBO = "0.30.0"
"""A version of Kubo that does not report the names of pins."""


async def settle() -> None:
    """Give the tracker enough time to finish a pin or an unpin, including one retry."""
    await trio.sleep(3)


async def earlier_run(folder: Path, *pins: Pin):
    """Return a Kubo on which a tracker has made ``pins``."""
    async with running(folder, *pins) as peer:
        await peer.until_idle()
    return peer.ipfs


def install_snapshot(peer: Peer, *pins: Pin) -> None:
    peer.consensus.pins = PinState(pins)
    peer.consensus.apply(None)


async def until_command(kubo, command: str) -> None:
    """Wait until the next ``command`` has reached Kubo."""
    count = len(kubo.requests(command))
    await eventually(lambda: kubo.requests(command)[count:])


def answer_late(kubo, command: str, delay_s: float) -> None:
    """Make Kubo run ``command`` at once, but delay the answers by ``delay_s``."""

    async def late(request):
        answers = [answer async for answer in kubo.answer(command, request)]
        await trio.sleep(delay_s)
        for answer in answers:
            yield answer

    kubo.script(command, late)


async def finding(peer: Peer, root: bytes = A, *, max_age_s: float = 0) -> Finding:
    """Ask the tracker to verify its copy of ``root`` without healing, and return the finding."""
    found = await peer.tracker.verify([root], max_age_s=max_age_s, wait_s=20, heals=False)
    return found[root].finding


async def upload(
    peer: Peer, error: type[Exception], commit_s: float = 0, *, is_batched: bool = False
) -> None:
    """Upload ``A``. The commit of its pin ends with ``error`` after ``commit_s``."""
    upload_pins = peer.tracker.upload_pins

    async def pin_in_batch(root: bytes) -> bool:
        return all(await upload_pins.pin_uploads([root]))

    with suppress(error):
        async with upload_pins.keep(A, pin_in_batch if is_batched else None):
            await trio.sleep(commit_s)
            raise error("the commit has failed")


def start_upload(peer: Peer) -> None:
    """Begin an upload of ``A`` whose commit never ends."""
    peer.nursery.start_soon(upload, peer, OutcomeUnknown, math.inf)


def adopting(peer: Peer, wanted: Pin):
    return peer.tracker.owned_pins.adopting(wanted, trio.current_time() + 3)


async def adopt(peer: Peer, wanted: Pin) -> None:
    async with adopting(peer, wanted) as finish:
        peer.consensus.pin(wanted)
        assert await finish()


async def remove_leftover(peer: Peer) -> None:
    await peer.tracker.owned_pins.remove_leftover(A)
