"""How a pin is written under each kind of leader, on real Raft servers."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from itertools import pairwise
from unittest.mock import AsyncMock

import pytest
import trio
from msgpack import packb

from node.consensus import Consensus
from node.consensus.forwarding import Forwarder, RemoteCall, leader_lacks
from node.consensus.go_turns import PAUSE_S, GoTurns
from node.consensus.pin_writes import PinWriter, may_go_lead
from node.consensus.services import consensus_methods
from node.consensus_config import ConsensusConfig
from node.rpc.client import RpcClient
from node.rpc.methods import LOG_IF_UNCHANGED, LOG_PIN
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from pinstate import Pin
from pinstate.state import PinState
from raft_over_libp2p import NoLeader, OutcomeUnknown, ProposalRefused, RaftError
from raft_over_libp2p.core.messages import ForwardRequest
from tests.support.node.cluster_fakes import Member, MetricStore
from tests.support.node.world import PEERS, World, pin, serve, three_peers

A, B = pin("a"), pin("b")


@asynccontextmanager
async def led_by(kind: str) -> AsyncIterator[World]:
    """Three peers in sync. The leader is ``current``, of release ``0.6``, or ``go``."""
    async with three_peers() as world:
        chosen = world.followers[0]
        if kind == "go":
            world.network.speak_only_go(chosen.raft.server_id)
            serve(world, chosen, {LOG_IF_UNCHANGED: None})
        elif kind == "0.6":
            world.network.serves = lambda _, request: type(request) is not ForwardRequest
        await hand_over(world, chosen)
        yield world


async def hand_over(world: World, leader: Consensus) -> None:
    await world.leader.transfer_leadership(leader.peer_id)
    await trio.sleep(2)
    assert all(peer.raft.is_in_sync for peer in world.peers.values())


def add_letter(stored: Pin | None) -> Pin:
    return A.replace(name=(stored.name if stored else "") + "x")


def soon() -> float:
    return trio.current_time() + 20


@pytest.mark.parametrize("kind", ["current", "0.6", "go"])
async def test_only_a_go_leader_counts_as_go_and_only_in_its_term(autojump_clock, kind) -> None:
    async with led_by(kind) as world:
        successor, follower = world.followers
        assert (kind == "go") == may_go_lead(follower)

        await hand_over(world, successor)

        assert [False, False] == [may_go_lead(follower), may_go_lead(successor)]


async def test_go_may_lead_while_a_peer_knows_no_leader(autojump_clock) -> None:
    async with three_peers() as world:
        follower = world.followers[0]
        world.cut_off(follower.peer_id)
        await trio.sleep(5)

        assert may_go_lead(follower)


@pytest.mark.parametrize(("kind", "are_apart"), [("0.6", False), ("go", True)])
async def test_moves_are_committed_together_under_another_python_release(
    autojump_clock, kind, are_apart
) -> None:
    async with led_by(kind) as world:
        member = Member(consensus=world.followers[0], monitor=MetricStore(dict.fromkeys(PEERS, 1)))
        new = [
            each.replace(allocations=(p.multihash,)) for each, p in [(A, PEERS[0]), (B, PEERS[1])]
        ]
        changes = world.leader.changes()
        changes.take()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(member.content().moves.commit, [(None, each) for each in new])
            first = await anext(changes)

        assert (1 if are_apart else 2) == len(first.ops)


@pytest.mark.parametrize(
    ("kind", "is_full_peer", "are_apart"),
    [("go", True, True), ("go", False, False), ("current", True, False)],
)
async def test_writes_of_a_full_peer_for_other_holders_stay_apart_under_a_go_leader(
    autojump_clock, kind, is_full_peer, are_apart
) -> None:
    """Without a pause, a Go member can give a pin the next entry's holders, and unpin its only copy."""

    def held(text: str) -> Pin:
        return pin(text).replace(allocations=(PEERS["ab".index(text[0])].multihash,))

    async def note_commits() -> None:
        async for change in changes:
            commits.extend((trio.current_time(), op.subject.allocations) for op in change.ops)

    async with led_by(kind) as world, trio.open_nursery() as watching:
        follower, commits = world.followers[0], []
        if is_full_peer:
            follower.set_go_turns(GoTurns())
        monitor = MetricStore(dict.fromkeys(PEERS, 1))
        moves = Member(consensus=follower, monitor=monitor).content().moves
        (changes := world.leader.changes()).take()
        watching.start_soon(note_commits)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(follower.log_pin, held("a"))
            nursery.start_soon(follower.log_unpin, held("b"))
            nursery.start_soon(moves.commit, [(None, held("a move"))])
            nursery.start_soon(moves.commit, [(None, held("b move"))])
            listed = [(None, held("a list")), (held("b old"), None), (None, held("b list"))]
            assert [True, False, True] == await follower.log_if_unchanged(listed)
        watching.cancel_scope.cancel()

    gaps_s = [b[0] - a[0] for a, b in pairwise(commits) if a[1] != b[1]]
    assert (6, are_apart) == (len(commits), min(gaps_s) >= PAUSE_S)


@pytest.mark.parametrize("is_stored", [False, True])
async def test_writes_of_one_pin_that_wait_for_their_turn_lose_no_change(autojump_clock, is_stored):
    async with led_by("go") as world:
        follower = world.followers[0]
        if is_stored:
            await follower.log_pin(A)
        await follower.wait_for_sync()
        follower.set_go_turns(turns := GoTurns())
        writer = PinWriter(follower)

        async with trio.open_nursery() as nursery, turns.turn("other holders", soon()):
            for _ in range(3):
                nursery.start_soon(
                    partial(writer.commit, may_overwrite=True), A.cid, add_letter, soon()
                )
            await trio.sleep(2)

        assert "xxx" == world.leader.state().get(A.cid).name


async def test_failed_call_does_not_count_as_a_missing_method(autojump_clock) -> None:
    calls = []

    async def counted(caller, argument: bytes) -> bytes:
        calls.append(argument)
        return await consensus_methods(leader)[str(LOG_IF_UNCHANGED)](caller, argument)

    async with three_peers() as world:
        leader, follower = world.leader, world.followers[0]
        serve(world, leader, {LOG_IF_UNCHANGED: counted})
        world.swarm.down.add(leader.peer_id)
        with pytest.raises(RaftError):
            await follower.log_if_unchanged([(None, A), (None, B)], timeout_s=3)
        world.swarm.down.clear()

        assert [True, True] == await follower.log_if_unchanged([(None, A), (None, B)])
        assert 1 == len(calls)


@pytest.mark.parametrize("kind", ["current", "0.6"])
async def test_concurrent_decisions_on_all_peers_lose_no_write(autojump_clock, kind) -> None:
    async def write(writer: PinWriter) -> None:
        await writer.commit(A.cid, add_letter, soon())

    async with led_by(kind) as world:
        async with trio.open_nursery() as nursery:
            for writer in [*map(PinWriter, world.peers.values())] * 3:
                nursery.start_soon(write, writer)

        assert "x" * 9 == world.leader.state().get(A.cid).name


@pytest.mark.parametrize("kind", ["current", "0.6", "go"])
@pytest.mark.parametrize("is_known", [False, True])
async def test_decision_builds_on_a_write_that_this_peer_has_not_applied(
    autojump_clock, kind, is_known
) -> None:
    async with led_by(kind) as world:
        follower = world.followers[0]
        await world.leader.log_pin(A if is_known else B)
        await trio.sleep(1)
        await world.leader.log_pin(A.replace(name="late "))

        _, new = await PinWriter(follower).commit(A.cid, add_letter, soon())

        assert "late x" == new.name == world.leader.state().get(A.cid).name


async def test_write_that_others_keep_overtaking_never_loses_its_condition(autojump_clock) -> None:
    member = Member()
    consensus, others = member.consensus, iter("abcdefgh")

    def decide(stored: Pin | None) -> Pin:
        if letter := next(others, None):
            consensus.unseen = PinState([A.replace(name=letter)])
        return add_letter(stored)

    _, new = await PinWriter(consensus).commit(A.cid, decide, soon(), may_overwrite=True)

    assert "hx" == new.name


@pytest.mark.parametrize(("may_overwrite", "seconds"), [(True, 0), (False, 1)])
async def test_only_a_write_that_may_overwrite_needs_no_sync_for_a_stored_pin(
    autojump_clock, may_overwrite, seconds
) -> None:
    consensus = Member().consensus
    consensus.pins, consensus.sync_s, consensus.commit_s = PinState([A]), 1, 0
    began = trio.current_time()

    await PinWriter(consensus).commit(A.cid, add_letter, soon(), may_overwrite=may_overwrite)

    assert seconds == trio.current_time() - began
    assert A.name + "x" == consensus.pins.get(A.cid).name


async def test_refused_unpin_finds_a_pin_that_was_removed_and_added_again(autojump_clock) -> None:
    """A lagging peer must sync after the leader refuses its unpin. Otherwise it misses the new pin."""
    consensus, again = Member().consensus, A.replace(name="again")
    consensus.pins, consensus.unseen = PinState([A]), PinState([again])

    def remove(_stored: Pin | None) -> None:
        if consensus.unseen is not None:  # This peer applies the removal, but not yet the new pin.
            consensus.pins = PinState()

    removed, _ = await PinWriter(consensus).commit(A.cid, remove, soon(), may_overwrite=True)

    assert [A.cid] == consensus.unpinned
    assert "again" == removed.name


async def test_decision_never_sees_a_pin_that_was_removed_before_the_call(autojump_clock) -> None:
    async with three_peers() as world:
        follower = world.followers[0]
        await follower.log_pin(A)
        await world.leader.log_unpin(A)

        found = await PinWriter(follower).change(A.cid, lambda stored: stored, soon())

        assert (None, None) == found


async def test_write_gives_up_behind_a_slow_write_of_the_same_cid(autojump_clock) -> None:
    async with three_peers() as world, trio.open_nursery() as nursery:
        follower = world.followers[0]
        writer = PinWriter(follower)
        world.network.set_delay(follower.raft.server_id, world.leader.raft.server_id, 0.2)
        nursery.start_soon(writer.change, A.cid, add_letter, soon())
        await trio.sleep(0.01)

        with pytest.raises(ProposalRefused, match="earlier writes"):
            await writer.change(A.cid, add_letter, trio.current_time() + 0.05)


@pytest.mark.parametrize("kind", ["current", "go"])
async def test_removal_reaches_the_leader(autojump_clock, kind) -> None:
    async with led_by(kind) as world:
        await world.leader.log_pin(A)

        await PinWriter(world.followers[0]).write(A, None, soon())

        assert A.cid not in world.leader.state()


async def test_new_cid_needs_no_sync_with_a_go_leader(autojump_clock) -> None:
    async with led_by("go") as world:
        follower = world.followers[0]
        await follower.log_pin(B)  # The first write finds out that the leader takes only RPCs.
        began = trio.current_time()

        await PinWriter(follower).commit(A.cid, add_letter, soon())

        assert trio.current_time() - began < 0.01


async def test_peer_with_a_full_disk_learns_the_outcome_of_its_writes(autojump_clock) -> None:
    async with three_peers() as world:
        follower = world.followers[0]
        disk = world.disks[follower.peer_id]
        disk.full_writes = range(disk.writes, disk.writes + 10**6)
        await world.leader.log_pin(A)
        await trio.sleep(0.5)

        await follower.log_pin(B, timeout_s=1)
        assert [True] == await follower.log_if_unchanged([(A, None)], timeout_s=1)

        assert [B.cid] == [each.cid for each in world.leader.state().list()]


async def test_follower_does_not_compare_for_a_leader_that_was_replaced(autojump_clock) -> None:
    """The new leader gets the conditions, although the old one answers that it lacks the method."""
    calls = []

    async def counted(caller, argument: bytes) -> bytes:
        calls.append(argument)
        return await consensus_methods(successor)[str(LOG_IF_UNCHANGED)](caller, argument)

    async def answer_late(*arguments) -> None:
        await old.transfer_leadership(successor.peer_id)
        await trio.sleep(0.1)
        await RpcServer({str(LOG_PIN): consensus_methods(old)[str(LOG_PIN)]}).handle(*arguments)

    async with three_peers() as world:
        old, (successor, follower) = world.leader, world.followers
        serve(world, successor, {LOG_IF_UNCHANGED: counted})
        world.swarm.host(old.peer_id).serve(PROTOCOL_ID, answer_late)

        assert [True, True] == await follower.log_if_unchanged([(None, A), (None, B)])
        assert 1 == len(calls)


async def test_method_that_a_replaced_leader_lacks_is_not_missing_at_its_successor(
    autojump_clock,
) -> None:
    async with three_peers() as world:
        successor, follower = world.followers
        serve(world, world.leader, {LOG_PIN: None})
        forwarder = Forwarder(ConsensusConfig(), lambda: follower.raft)
        forwarder.client = RpcClient(world.swarm.host(follower.peer_id))
        fallback = AsyncMock()

        await forwarder.run_at_leader(
            AsyncMock(),
            RemoteCall(LOG_PIN, A),
            at_go_leader=fallback,
            before_call=lambda _left_s: hand_over(world, successor),
            timeout_s=20,
            forwarded_by=None,
        )

        assert fallback.called
        assert not leader_lacks(follower.raft, LOG_PIN)


async def test_outcome_is_unknown_if_one_write_is_refused_and_another_is_unanswered(
    autojump_clock,
) -> None:
    refusals = [ProposalRefused("too many wait")]

    async def refuse_first(_caller, _argument) -> bytes:
        if refusals:
            raise refusals.pop()
        await trio.sleep(3)
        return b""

    async with three_peers() as world:
        serve(world, world.leader, {LOG_IF_UNCHANGED: None, LOG_PIN: refuse_first})

        with pytest.raises(OutcomeUnknown):
            await world.followers[0].log_if_unchanged([(None, A), (None, B)], timeout_s=2)


async def test_outcome_is_unknown_if_the_reply_lacks_a_change(autojump_clock) -> None:
    async def reply_for_one(_caller, _argument) -> bytes:
        return packb([True])

    async with three_peers() as world:
        serve(world, world.leader, {LOG_IF_UNCHANGED: reply_for_one})

        with pytest.raises(OutcomeUnknown, match="malformed"):
            await world.followers[0].log_if_unchanged([(None, A), (None, B)])


async def test_outcome_is_unknown_if_this_peer_stops_during_a_request(autojump_clock) -> None:
    async def stop_the_caller(_caller, _argument) -> bytes:
        await follower.shutdown()
        return packb([True])

    async with led_by("0.6") as world:
        follower = world.followers[0]
        serve(world, world.leader, {LOG_IF_UNCHANGED: stop_the_caller})

        with pytest.raises(OutcomeUnknown, match="shut down"):
            await follower.log_if_unchanged([(None, A)])


async def test_write_whose_time_runs_out_without_a_leader_does_not_stop_the_peer(
    autojump_clock,
) -> None:
    """An expired write must fail with a ``RaftError``. Any other error in its task stops the peer."""
    async with three_peers() as world:
        follower = world.followers[0]
        Member(consensus=follower, monitor=MetricStore(dict.fromkeys(PEERS, 1))).content()
        world.cut_off(follower.peer_id)
        await trio.sleep(5)
        autojump_clock.rate = 1  # On a clock that only jumps, no step begins after its deadline.

        async def write(new: Pin, timeout_s: float) -> None:
            with pytest.raises(NoLeader):
                await follower.log_if_unchanged([(None, new)], timeout_s=timeout_s)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write, A, 3)
            await trio.sleep(1)
            await write(B, 0.01)
