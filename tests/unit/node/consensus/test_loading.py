"""A peer that lacks the pins of its own log, or of the cluster that it joins, does not call them absent."""

import pytest
import trio

from node.consensus.loading import may_lack_pins, until_loaded
from node.rpc.pin_status import CLOCK_CID, READY_CID
from raft_over_libp2p.errors import NoState, NotReady
from tests.support.node.world import PEERS, a_world, pin


async def test_restarted_peer_without_a_leader_does_not_deny_a_pin_in_its_log(
    autojump_clock, monkeypatch
) -> None:
    async def no_snapshot(*_: object) -> None:
        """Stop as after a crash."""

    monkeypatch.setattr("node.consensus.Consensus._prepare_shutdown", no_snapshot)
    async with a_world() as world:
        async with world.peer(PEERS[0]) as peer, world.peer(PEERS[1]):
            await peer.log_pin(pin("logged"))
        async with world.peer(PEERS[0]) as peer:
            with pytest.raises(NotReady, match="still loading"):
                await until_loaded(peer, [pin("logged").cid])
            assert not may_lack_pins(peer, [pin("never").cid])
            assert not may_lack_pins(peer)


@pytest.mark.slow
async def test_joining_peer_lacks_pins_until_it_has_applied_the_leaders_log(autojump_clock) -> None:
    async with (
        a_world() as world,
        world.peer(PEERS[0], []) as leader,
        world.peer(PEERS[1], None) as new,
        trio.open_nursery() as nursery,
    ):
        for number in range(200):
            await leader.log_pin(pin(str(number)))
        nursery.start_soon(leader.add_peer, new.peer_id)
        await new.raft.wait_for_leader(timeout_s=30)

        assert may_lack_pins(new)
        assert not may_lack_pins(new, [CLOCK_CID, READY_CID])
        await until_loaded(new)
        assert len(new.state()) == 200


async def test_peer_that_loads_its_first_pinset_says_so(autojump_clock, monkeypatch) -> None:
    async with a_world() as world, world.peer(PEERS[0], None) as new:
        with pytest.raises(NoState, match="no operation was committed"):
            new.state()
        monkeypatch.setattr("raft_over_libp2p.Raft.is_loading", True)
        with pytest.raises(NotReady, match="still loading"):
            new.state()


@pytest.mark.slow
async def test_member_that_restarts_in_an_idle_cluster_hears_the_leader(autojump_clock) -> None:
    async with a_world() as world, world.peer(PEERS[0], []) as leader:
        async with world.peer(PEERS[1], None) as member:
            await leader.add_non_voter(member.peer_id)
            await leader.log_pin(pin("logged"))
            await trio.sleep(5)
        async with world.peer(PEERS[1], None) as member:
            assert not member.status().core.has_heard_leader
            await trio.sleep(2)
            assert member.status().core.has_heard_leader
