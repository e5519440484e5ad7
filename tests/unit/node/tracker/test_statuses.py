"""The status of many CIDs at once."""

from dataclasses import replace

import pytest
import trio

from node.tracker.interface import TrackerStatus
from pinstate.pin import PinMode
from tests.support.kubo.model import KuboPin
from tests.support.node.tracker_rig import Peer, cid, on_other_peer, pin, running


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
