"""Three components in memory: agreeing on pins from any peer, forwarding, and what fails how."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing

from keys.identity import Identity
from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.component import first_configuration, is_in_sync
from node.consensus_config import ConsensusConfig
from node.rpc.limits import MAX_CONCURRENT_CALLS_OUT
from node.rpc.server import RpcServer
from node.rpc.wire import EMPTY_STRUCT, PROTOCOL_ID
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import (
    ForwardingUnsupported,
    LocalProtocolError,
    NoLeader,
    NoState,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
    ReadIndexUnsupported,
)
from raft_over_libp2p.host.host import open_swarm
from raft_over_libp2p.transport.streams import PeerUnreachable
from raft_over_libp2p.types import Index, ServerID
from tests.support.node.memory_streams import MemoryStream
from tests.support.node.world import PEERS, World, a_world, pin, three_peers


async def leaderless(peer: Consensus) -> None:
    """Return when ``peer`` knows of no leader any more."""
    with trio.fail_after(60), contextlib.suppress(NoLeader):
        while peer.leader():
            await peer._running_oplog().raft.changed()


async def lead_like_go(world: World) -> None:
    """Make the leader reject the protocols of Python peers, and let the followers notice."""
    world.network.speak_only_go(ServerID(str(world.leader.peer_id)))
    for follower in world.followers:
        with pytest.raises(ForwardingUnsupported):
            await follower.raft.propose(b"")


async def test_ready_may_be_awaited_many_times(autojump_clock) -> None:
    async with three_peers() as three:
        await three.leader.ready(timeout_s=1)
        await three.leader.ready(timeout_s=1)

        assert three.leader.peer_id == three.leader.leader()


@pytest.mark.slow
async def test_peer_that_has_applied_only_its_snapshot_is_not_in_sync(autojump_clock) -> None:
    """After a restart, the commit index is that of the snapshot until the leader sends another."""
    async with three_peers() as three:
        await three.leader.log_pin(pin("a"))
        core = three.leader.status().core
    restarted = replace(core, applied_index=Index(1), commit_index=Index(1))

    assert (True, False) == (
        is_in_sync(core, core.last_index),
        is_in_sync(restarted, core.last_index),
    )


async def test_all_peers_name_the_same_leader_and_members(autojump_clock) -> None:
    async with three_peers() as three:
        assert {three.leader.peer_id} == {peer.leader() for peer in three.peers.values()}
        assert [sorted(PEERS)] * 3 == [peer.peers() for peer in three.peers.values()]


async def test_a_pin_logged_at_any_peer_is_in_every_state(autojump_clock) -> None:
    async with three_peers() as three:
        for number, peer in enumerate(three.peers.values()):
            await peer.log_pin(pin(str(number)))
        for peer in three.peers.values():
            await peer.wait_for_sync()

        expected = sorted(pin(str(number)).cid for number in range(3))
        with trio.fail_after(30):
            for peer in three.peers.values():
                while len(peer.state()) < 3:
                    await peer._running_oplog().raft.changed()

        assert [expected] * 3 == [
            [p.cid for p in peer.state().list()] for peer in three.peers.values()
        ]


async def test_an_unpin_at_a_follower_removes_the_pin(autojump_clock) -> None:
    async with three_peers() as three:
        follower = three.followers[0]
        await follower.log_pin(pin("a"))

        await follower.log_unpin(pin("a"))

        assert 0 == len(three.leader.state())


async def test_before_the_first_pin_there_is_no_state(autojump_clock) -> None:
    async with three_peers() as three:
        with pytest.raises(NoState):
            three.leader.state()


@pytest.mark.slow
async def test_a_linearizable_state_holds_what_was_acknowledged_before(autojump_clock) -> None:
    async with three_peers() as three:
        await three.followers[0].log_pin(pin("a"))

        assert pin("a").cid in await three.leader.linearizable_state()


async def test_a_follower_gives_a_linearizable_state_too(autojump_clock) -> None:
    async with three_peers() as three:
        await three.leader.log_pin(pin("a"))

        for follower in three.followers:
            assert pin("a").cid in await follower.linearizable_state()


async def test_a_follower_of_a_cut_off_leader_confirms_no_read(autojump_clock) -> None:
    async with three_peers() as three:
        follower = three.followers[0]
        await three.leader.log_pin(pin("a"))
        three.network.isolate(ServerID(str(three.leader.peer_id)))

        with pytest.raises((ProposalRefused, NotLeader)):
            await follower.linearizable_state(timeout_s=0.4)


async def test_a_follower_of_a_go_leader_says_that_it_cannot_read(autojump_clock) -> None:
    async with three_peers() as three:
        three.network.speak_only_go(ServerID(str(three.leader.peer_id)))

        with pytest.raises(ReadIndexUnsupported) as caught:
            await three.followers[0].linearizable_state()

        assert str(three.leader.peer_id) == caught.value.leader


async def test_a_write_goes_on_when_its_leader_dies(autojump_clock) -> None:
    async with three_peers() as three:
        dead, follower = three.leader, three.followers[0]
        three.cut_off(dead.peer_id)

        await follower.log_pin(pin("a"))

        assert pin("a").cid in three.peers[follower.leader()].state()


async def test_a_write_at_a_go_leader_that_hangs_is_unknown_once_another_one_leads(
    autojump_clock,
) -> None:
    async with three_peers() as three:
        await lead_like_go(three)
        hung, follower = three.leader, three.followers[0]
        three.network.isolate(ServerID(str(hung.peer_id)))
        is_over = trio.Event()

        async def hang(_stream: object, _peer: PeerID) -> None:
            await is_over.wait()

        three.swarm.host(hung.peer_id).serve(PROTOCOL_ID, hang)
        started = trio.current_time()

        with pytest.raises(OutcomeUnknown, match="another peer leads now"):
            await follower.log_pin(pin("a"))

        is_over.set()
        assert trio.current_time() - started < 4


async def test_a_write_that_waits_for_a_go_leader_that_hangs_goes_to_the_next_one(
    autojump_clock,
) -> None:
    """As many calls as one peer may get hang already, so the write was not sent."""
    async with three_peers() as three, trio.open_nursery() as nursery:
        await lead_like_go(three)
        hung, follower = three.leader, three.followers[0]
        is_over = trio.Event()

        async def hang(_stream: object, _peer: PeerID) -> None:
            await is_over.wait()

        three.swarm.host(hung.peer_id).serve(PROTOCOL_ID, hang)
        for number in range(MAX_CONCURRENT_CALLS_OUT):
            nursery.start_soon(_suppressed, partial(follower.log_pin, pin(str(number))))
        await trio.testing.wait_all_tasks_blocked()
        three.network.isolate(ServerID(str(hung.peer_id)))

        await follower.log_pin(pin("a"))

        is_over.set()
        assert pin("a").cid in three.peers[follower.leader()].state()


async def _suppressed(call: Callable[[], Awaitable[None]]) -> None:
    with contextlib.suppress(OutcomeUnknown):
        await call()


@pytest.mark.parametrize("is_leader", [True, False])
async def test_a_write_during_a_transfer_of_leadership_is_done_by_the_new_leader(
    autojump_clock, *, is_leader: bool
) -> None:
    async with three_peers() as three, trio.open_nursery() as nursery:
        old, target, follower = three.leader, *three.followers
        nursery.start_soon(old.transfer_leadership, target.peer_id)
        while old.status().core.transfer_target is None:
            await trio.lowlevel.checkpoint()

        await (old if is_leader else follower).log_pin(pin("a"))

        assert target.peer_id == follower.leader()
        assert pin("a").cid in target.state()


async def test_a_write_through_a_follower_succeeds_while_the_leader_stops(autojump_clock) -> None:
    async with three_peers() as three, trio.open_nursery() as nursery:
        stopping, follower = three.leader, three.followers[0]
        nursery.start_soon(stopping.shutdown)
        while stopping.status().core.transfer_target is None:
            await trio.lowlevel.checkpoint()

        await follower.log_pin(pin("a"))

        assert stopping.peer_id != follower.leader()


async def test_a_write_without_a_quorum_names_the_unreachable_voters_in_time(
    autojump_clock,
) -> None:
    async with three_peers() as three:
        survivor = three.followers[0]
        others = {str(peer) for peer in PEERS if peer != survivor.peer_id}
        for peer in PEERS:
            if peer != survivor.peer_id:
                three.cut_off(peer)
        await leaderless(survivor)
        started = trio.current_time()

        with pytest.raises(NoLeader) as caught:
            await survivor.log_pin(pin("a"), timeout_s=8)

        assert trio.current_time() - started < 8.1
        assert others == set(caught.value.unreachable)


async def test_a_leader_that_lost_its_quorum_answers_unknown(autojump_clock) -> None:
    async with three_peers() as three:
        leader = three.leader
        three.cut_off(leader.peer_id)

        with pytest.raises(OutcomeUnknown):
            await leader.log_pin(pin("a"), timeout_s=8)


@pytest.mark.parametrize("is_leader", [True, False])
async def test_write_without_a_quorum_ends_within_the_timeout_of_its_caller(
    autojump_clock, *, is_leader: bool
) -> None:
    async with three_peers() as three:
        peer = three.leader if is_leader else three.followers[0]
        three.network.partition(*([ServerID(str(each))] for each in PEERS))
        started = trio.current_time()

        with pytest.raises(OutcomeUnknown):
            await peer.log_pin(pin("a"), timeout_s=0.1)

        assert trio.current_time() - started < 0.2


@pytest.mark.slow
async def test_256_pins_at_once_are_all_forwarded_by_a_follower(autojump_clock) -> None:
    """A Go leader resets the streams above its limit, by default 64 for one peer and protocol."""
    async with three_peers() as three:
        await lead_like_go(three)
        follower, host = three.followers[0], three.swarm.host(three.leader.peer_id)
        serve = three.swarm.handlers[three.leader.peer_id, PROTOCOL_ID]
        slots = trio.Semaphore(64)

        async def serve_up_to_the_limit(stream: MemoryStream, caller: PeerID) -> None:
            try:
                slots.acquire_nowait()
            except trio.WouldBlock:
                await stream.reset()
                return
            await serve(stream, caller)
            slots.release()

        host.serve(PROTOCOL_ID, serve_up_to_the_limit)
        async with trio.open_nursery() as nursery:
            for number in range(256):
                nursery.start_soon(follower.log_pin, pin(str(number)))

        assert 256 == len(three.leader.state())


async def test_follower_needs_an_rpc_client_only_for_a_go_leader(autojump_clock) -> None:
    async with a_world() as world, AsyncExitStack() as stack:
        for peer in PEERS:
            await stack.enter_async_context(world.peer(peer))
        for consensus in world.peers.values():
            await consensus.ready(timeout_s=30)
        follower = world.followers[0]
        follower._forwarder.client = None
        await follower.log_pin(pin("a"))
        await lead_like_go(world)

        with pytest.raises(ProposalRefused, match="RPC client"):
            await follower.log_pin(pin("a"))


async def test_pin_without_expiry_is_forwarded_with_one_in_1970(autojump_clock) -> None:
    """A Go leader would log the expiry of an earlier pin if the field was missing."""
    async with three_peers() as three:
        await lead_like_go(three)
        follower, received = three.followers[0], []

        async def log_pin(_caller: PeerID, argument: bytes) -> bytes:
            received.append(argument)
            return EMPTY_STRUCT

        server = RpcServer({"Consensus.LogPin": log_pin})
        three.swarm.host(three.leader.peer_id).serve(PROTOCOL_ID, server.handle)
        await follower.log_pin(pin("a"))

    assert bytes.fromhex("a165a400000000") in received[0]


async def test_forwarded_call_is_not_forwarded_back_to_its_sender(autojump_clock) -> None:
    async with three_peers() as three:
        follower = three.followers[0]

        with pytest.raises(NoLeader):
            await follower.log_pin(pin("a"), timeout_s=1, forwarded_by=three.leader.peer_id)


async def test_shutdown_is_permanent_and_may_be_repeated(autojump_clock) -> None:
    async with three_peers() as three:
        follower = three.followers[0]
        await follower.shutdown()
        await follower.shutdown()

        with pytest.raises(ProposalRefused, match="shut down"):
            await follower.log_pin(pin("a"))
        with pytest.raises(ProposalRefused, match="shut down"):
            follower.state()


async def test_the_others_go_on_after_one_shuts_down(autojump_clock) -> None:
    async with three_peers() as three:
        gone, rest = three.followers[0], [three.leader, three.followers[1]]
        await gone.shutdown()

        await rest[1].log_pin(pin("a"))

        assert pin("a").cid in rest[0].state()


async def test_a_restarted_peer_has_the_agreed_state_again(autojump_clock) -> None:
    async with a_world() as world, AsyncExitStack() as stack:
        for peer in PEERS[:2]:
            await stack.enter_async_context(world.peer(peer))
        async with world.peer(PEERS[2]) as third:
            await third.ready(timeout_s=30)
            await third.log_pin(pin("a"))
        await world.peers[PEERS[0]].log_pin(pin("b"))

        async with world.peer(PEERS[2]) as third:
            await third.ready(timeout_s=30)

            assert {pin("a").cid, pin("b").cid} == {p.cid for p in third.state().list()}


def test_first_configuration_has_the_given_peers_and_then_this_one() -> None:
    a, b, c = PEERS

    assert (str(a), str(b), str(c)) == first_configuration([a, b], c).ids
    assert (str(a), str(b), str(c)) == first_configuration([a, b, c], b).ids
    assert (str(a),) == first_configuration([], a).ids


async def test_no_more_snapshots_are_kept_than_configured(autojump_clock) -> None:
    async with a_world() as world, world.peer(PEERS[0], [], raft_max_snapshots=1) as peer:
        await peer.ready(timeout_s=30)
        for text in ("a", "b", "c"):
            await peer.log_pin(pin(text))
            await peer.raft.snapshot(timeout_s=5)

        assert 1 == len(world.disks[PEERS[0]].listdir("/peer/raft/snapshots"))


async def test_a_dial_may_take_as_long_as_configured(tmp_path: Path) -> None:
    timeouts_s: set[float] = set()
    dialled = trio.Event()

    async def dial(_peer: ServerID, timeout_s: float) -> None:
        timeouts_s.add(timeout_s)
        dialled.set()
        raise PeerUnreachable("nobody is there")

    config = ConsensusConfig(dial_timeout_s=0.7)
    async with (
        open_swarm(Identity.generate()) as swarm,
        Consensus.open(PEERS, swarm.host, tmp_path / "raft", config=config, dial=dial),
    ):
        with trio.fail_after(30):
            await dialled.wait()

    assert {0.7} == timeouts_s


@pytest.mark.parametrize(
    "knobs",
    [
        {"commit_retries": 0},
        {"raft_max_snapshots": 0},
        {"leader_timeout_s": 0},
        {"dial_timeout_s": 0},
    ],
)
def test_a_knob_out_of_range_is_refused_by_name(knobs: dict[str, int]) -> None:
    with pytest.raises(LocalProtocolError, match=next(iter(knobs))):
        ConsensusConfig(**knobs)


async def test_a_pin_that_does_not_decode_is_refused_and_no_state_is_lost(autojump_clock) -> None:
    async with three_peers() as three:
        await three.leader.log_pin(pin("a"))

        for peer in (three.leader, three.followers[0]):
            with pytest.raises(ValueError, match="is not a CID"):
                await peer.log_pin(Pin(cid=b"no CID"))

        await three.leader.log_pin(pin("b"))
        assert 2 == len(three.leader.state())


async def test_calls_from_asyncio_are_refused_and_change_nothing(autojump_clock) -> None:
    address = f"/ip4/127.0.0.1/tcp/9096/p2p/{PEERS[1]}"
    async with a_world() as world, world.peer(PEERS[0], []) as alone:
        await alone.ready(timeout_s=30)
        last = alone.status().core.last_index

        for call in (
            lambda: alone.add_peer(PEERS[1]),
            alone.linearizable_state,
            lambda: alone.log_add_peer(address),
            lambda: alone.log_pin(pin("a")),
            lambda: alone.log_rm_peer(PEERS[0]),
            lambda: alone.log_unpin(pin("a")),
            lambda: alone.rm_peer(PEERS[0]),
            lambda: alone.rollback(PinState()),
            alone.shutdown,
            alone.transfer_leadership,
            alone.wait_for_sync,
        ):
            with pytest.raises(LocalProtocolError, match="outside the trio run"):
                await trio.to_thread.run_sync(lambda call=call: asyncio.run(call()))

        assert last == alone.status().core.last_index


async def test_a_committed_name_that_is_not_utf_8_keeps_the_pinset_readable(autojump_clock) -> None:
    async with three_peers() as three:
        await three.leader.raft.apply(LogOp.pin(pin("a").replace(name="caf\udce9")).encode())

        assert ["caf\ufffd"] == [each.name for each in three.leader.state().list()]


async def test_leader_refuses_a_forwarded_pin_that_no_state_can_hold(autojump_clock) -> None:
    unstorable = LogOp.pin(pin("a").replace(name="\udcff")).encode()
    async with three_peers() as three:
        with pytest.raises(ProposalRefused, match="cannot be stored"):
            await three.followers[0].raft.propose(unstorable)
