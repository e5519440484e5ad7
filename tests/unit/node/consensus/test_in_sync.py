"""``ready``, ``wait_for_sync`` and ``/health/ready`` do not succeed while a peer catches up."""

from contextlib import AsyncExitStack

import pytest
import trio

from node.http.rest.ready import find_obstacle
from raft_over_libp2p import RaftConfig
from tests.support.node.world import PEERS, a_world, pin

SLOW = RaftConfig(max_append_entries=1, max_inflight_appends=1)


async def probe(peer) -> None:
    while await find_obstacle(peer, is_removed=False, is_disk_full=False):  # noqa: ASYNC110
        await trio.sleep(0.01)


@pytest.mark.slow
@pytest.mark.parametrize("wait", [lambda p: p.ready(), lambda p: p.wait_for_sync(), probe])
@pytest.mark.parametrize("absence", ["restart", "partition"])
async def test_peer_has_all_earlier_pins_when_it_says_so(autojump_clock, wait, absence) -> None:
    async with a_world() as world, AsyncExitStack() as stack:
        for peer in PEERS:
            await stack.enter_async_context(world.peer(peer, raft=SLOW))
        for consensus in world.peers.values():
            await consensus.ready(timeout_s=30)
        leader, late = world.leader, world.followers[0]
        world.cut_off(late.peer_id)
        for number in range(50):
            await leader.log_pin(pin(str(number)))
        await trio.sleep(5)
        if absence == "restart":
            await late.shutdown()
            late = await stack.enter_async_context(world.peer(late.peer_id, raft=SLOW))
        world.network.set_delay(str(leader.peer_id), str(late.peer_id), 0.05)
        world.network.heal()
        await late.raft.wait_for_leader()

        await wait(late)

        assert 50 == len(late.state())
