"""``Raft.propose`` and ``Raft.read`` work on every member, and apply an operation at most once."""

import random
from collections import Counter
from contextlib import suppress

import pytest
import trio
import trio.testing

from raft_over_libp2p import limits
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.events import RequestReceived
from raft_over_libp2p.core.messages import ForwardRequest, ForwardResponse
from raft_over_libp2p.errors import (
    ForwardingUnsupported,
    NoLeader,
    OutcomeUnknown,
    ProposalRefused,
    ReadIndexUnsupported,
)
from raft_over_libp2p.raft.request_ids import REQUEST_ID_BYTES, RequestID, frame_request
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.testing import memory_cluster
from raft_over_libp2p.types import CallID, ServerID, Term
from tests.support.long_cases import first_in_ci
from tests.support.raft.counting import Add, AddCodec, Counters
from tests.unit.raft_over_libp2p.raft.cluster import running
from tests.unit.raft_over_libp2p.raft.steps import lose_responses, three


async def test_operation_proposed_on_a_follower_is_applied_there_on_return(autojump_clock) -> None:
    async with three() as (_, leader, follower):
        await leader.raft.propose(b"a")

        assert 1 == await follower.raft.propose(b"b")
        assert [b"a", b"b"] == follower.fsm.applied


async def test_operation_proposed_before_the_first_election_waits_for_a_leader(
    autojump_clock,
) -> None:
    async with running(3) as cluster:
        assert 0 == await cluster.nodes[ServerID("n1")].raft.propose(b"a")


async def test_forwarded_operation_takes_two_round_trips_and_no_commit_timeout(
    autojump_clock,
) -> None:
    async with three() as (_, _, follower):
        began = trio.current_time()

        await follower.raft.propose(b"a")

        assert pytest.approx(0.004) == trio.current_time() - began


async def test_read_on_a_follower_sees_the_last_write_without_a_commit_timeout(
    autojump_clock,
) -> None:
    async with three() as (_, leader, follower):
        await leader.raft.propose(b"a")
        began = trio.current_time()

        assert [b"a"] == await follower.raft.read(lambda: follower.fsm.applied)
        assert trio.current_time() - began < 0.01


async def test_read_waits_for_the_next_leader(autojump_clock) -> None:
    async with three() as (cluster, leader, follower):
        await leader.raft.propose(b"a")
        cluster.network.isolate(leader.server_id)

        assert [b"a"] == await follower.raft.read(lambda: follower.fsm.applied)


async def test_read_under_a_go_leader_is_unsupported(autojump_clock) -> None:
    async with three() as (cluster, leader, follower):
        cluster.network.speak_only_go(leader.server_id)

        with pytest.raises(ReadIndexUnsupported):
            await follower.raft.read(list)


@pytest.mark.slow
@pytest.mark.parametrize("is_read", [True, False])
async def test_silent_leader_that_rejects_the_protocol_is_not_taken_for_a_go_peer(
    autojump_clock, is_read: bool
) -> None:
    async with three() as (cluster, leader, follower):
        cluster.network.speak_only_go(leader.server_id)
        for node in cluster.followers(leader):
            cluster.network.cut(leader.server_id, node.server_id)

        await (follower.raft.read(list) if is_read else follower.raft.propose(b"a"))


@pytest.mark.slow
async def test_both_sides_say_that_a_new_server_does_not_trust_its_leader(autojump_clock) -> None:
    config = RaftConfig(trusted_peers=frozenset())
    async with memory_cluster(1, state_machine=Counters, config=config) as cluster:
        leader, new = await cluster.leader(), await cluster.add_server()

        with pytest.raises(OutcomeUnknown, match="neither a member nor trusted"):
            await leader.raft.join(new.server_id, timeout_s=1)
        with pytest.raises(NoLeader, match=r"n1 claims to lead.*trusted_peers"):
            await new.raft.propose(Add("a", 1), timeout_s=1)


@pytest.mark.slow
async def test_each_caller_of_a_forwarded_batch_gets_its_own_result(autojump_clock) -> None:
    async def propose(data: bytes) -> None:
        assert data == follower.fsm.applied[await follower.raft.propose(data)]

    async with three() as (_, _, follower), trio.open_nursery() as nursery:
        for number in range(2 * limits.MAX_APPEND_ENTRIES + 1):
            nursery.start_soon(propose, b"%d" % number)


@pytest.mark.parametrize("is_leader", [True, False])
async def test_operation_that_a_lost_leader_did_not_commit_goes_to_the_next_one(
    autojump_clock,
    is_leader: bool,
) -> None:
    async with three() as (cluster, leader, follower):
        cluster.network.isolate(leader.server_id)
        async with trio.open_nursery() as nursery:
            for data in (b"a", b"b", b"c"):
                nursery.start_soon((leader if is_leader else follower).raft.propose, data)
            await follower.raft.read(list)
            cluster.network.heal()

        assert [b"a", b"b", b"c"] == await follower.raft.read(lambda: sorted(follower.fsm.applied))


@pytest.mark.slow
@pytest.mark.parametrize("is_leader", [True, False])
async def test_operation_that_the_next_leader_commits_is_not_sent_again(
    autojump_clock, is_leader: bool
) -> None:
    async with three() as (cluster, leader, follower):
        last = follower.raft.last_index
        async with trio.open_nursery() as nursery:
            nursery.start_soon((leader if is_leader else follower).raft.propose, b"a")
            while follower.raft.last_index == last:  # noqa: ASYNC110 - an append is no event
                await trio.sleep(0.0004)
            cluster.network.isolate(leader.server_id)
            await follower.raft.read(list)
            cluster.network.heal()

        assert [b"a"] == await follower.raft.read(lambda: follower.fsm.applied)


async def test_batch_that_is_sent_again_is_appended_once(
    autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three() as (cluster, leader, follower):
        for node in cluster.followers(leader):
            cluster.network.set_delay(node.server_id, leader.server_id, 0.1)
        lose_responses(follower, monkeypatch, count=1)

        await follower.raft.propose(b"a")
        await follower.raft.propose(b"b")

        assert [b"a", b"b"] == follower.fsm.applied


async def test_operation_that_was_lost_on_the_way_is_sent_to_the_same_leader_again(
    autojump_clock,
) -> None:
    async with three() as (cluster, leader, follower):
        cluster.network.cut(follower.server_id, leader.server_id)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follower.raft.propose, b"a")
            for _ in range(2):
                await leader.raft.barrier()
            cluster.network.heal()

        assert ([b"a"], True) == (follower.fsm.applied, leader.raft.is_leader)


@pytest.mark.slow
async def test_refusal_after_a_lost_response_does_not_count_as_not_done(
    autojump_clock,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with three() as (_, leader, follower):
        refusal = ForwardResponse(error="busy")
        monkeypatch.setattr(leader.raft._driver._forwarded, "append", lambda *_: refusal)
        with pytest.raises(NoLeader, match=f"{leader.server_id} did not take the operation: busy"):
            await follower.raft.propose(b"a", timeout_s=1)
        lose_responses(follower, monkeypatch, count=1)

        with pytest.raises(OutcomeUnknown):
            await follower.raft.propose(b"a", timeout_s=1)


@pytest.mark.slow
async def test_operation_for_a_stopped_leader_is_not_done_without_a_quorum(autojump_clock) -> None:
    async with three() as (cluster, _, follower):
        for node in cluster.followers(follower):
            await node.raft.shutdown()

        with pytest.raises(NoLeader) as caught:
            await follower.raft.propose(b"a")

        assert 2 == len(caught.value.unreachable)


async def test_outcome_is_unknown_if_a_snapshot_covers_the_forwarded_operation(
    autojump_clock,
) -> None:
    async with three(RaftConfig(trailing_logs=0)) as (cluster, leader, follower):

        async def compact() -> None:
            while not leader.fsm.applied:
                await leader.raft.changed()
            await leader.raft.snapshot()
            cluster.network.heal()

        cluster.network.cut(leader.server_id, follower.server_id)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(compact)
            with pytest.raises(OutcomeUnknown, match="got a snapshot"):
                await follower.raft.propose(b"a")


async def test_follower_of_a_go_leader_says_that_it_cannot_forward(autojump_clock) -> None:
    async with three() as (cluster, leader, follower):
        cluster.network.speak_only_go(leader.server_id)

        with pytest.raises(ForwardingUnsupported) as caught:
            await follower.raft.propose(b"a")

        assert leader.server_id == caught.value.leader


async def test_operation_that_the_leader_cannot_decode_fails_alone(autojump_clock) -> None:
    async with three() as (_, leader, follower):
        leader.raft._driver._forwarded._check = int

        async def propose_invalid() -> None:
            with pytest.raises(ProposalRefused, match="cannot decode"):
                await follower.raft.propose(b"no number")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(follower.raft.propose, b"1")
            nursery.start_soon(propose_invalid)
            nursery.start_soon(follower.raft.propose, b"2")

        assert [b"1", b"2"] == sorted(follower.fsm.applied)


@pytest.mark.slow
async def test_size_limit_of_a_proposal_leaves_room_for_the_request_id(autojump_clock) -> None:
    largest = bytes(limits.MAX_ENTRY_DATA_BYTES - REQUEST_ID_BYTES)
    async with three() as (_, _, follower):
        await follower.raft.propose(largest)

        with pytest.raises(ProposalRefused, match="exceeds the limit"):
            await follower.raft.propose(largest + b"x")


@pytest.mark.parametrize(
    ("is_member", "term_offset", "applied"), [(True, 0, [b"a"]), (False, 0, []), (True, -1, [])]
)
async def test_leader_appends_only_batches_of_members_for_its_own_term(
    autojump_clock, is_member: bool, term_offset: int, applied: list[bytes]
) -> None:
    async with three() as (_, leader, follower):
        request = ForwardRequest(
            term=Term(leader.raft.current_term + term_offset),
            extensions=frame_request(RequestID.new(leader.raft.commit_index), b""),
            data=(b"a",),
        )
        sender = follower.server_id if is_member else ServerID("stranger")

        leader.raft._driver.inbox.deliver(RequestReceived(CallID(10**6), sender, request))
        await leader.raft.barrier()

        assert applied == leader.fsm.applied


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(1, range(6)))
async def test_outcomes_of_proposals_are_true_under_random_faults(
    autojump_clock, seed: int
) -> None:
    rng = random.Random(seed)
    allowed: dict[str, set[int]] = {}
    config = RaftConfig(trailing_logs=20, snapshot_threshold=30, snapshot_interval_s=2)

    async def write() -> None:
        while True:
            await trio.sleep(rng.uniform(0, 0.1))
            name = str(len(allowed))
            allowed[name] = {0, 1}
            raft = rng.choice(cluster.running).raft
            try:
                with suppress(OutcomeUnknown):
                    assert 1 == await raft.propose(Add(name, 1), timeout_s=rng.choice([0.5, 10]))
                    allowed[name] = {1}
            except NoLeader, ProposalRefused:
                allowed[name] = {0}

    async with memory_cluster(
        3, state_machine=Counters, codec=AddCodec(), config=config, seed=seed, delay_s=0.03
    ) as cluster:
        with single_error():
            async with trio.open_nursery() as nursery:
                for _ in range(6):
                    nursery.start_soon(write)
                for _ in range(12):
                    one, other = rng.sample(cluster.running, 2)
                    match rng.randrange(3):
                        case 0:
                            await cluster.restart(one)
                        case 1:
                            cluster.isolate(one)
                        case _:
                            cluster.network.cut(one.server_id, other.server_id)
                    await trio.sleep(rng.choice([0.1, 3]))
                    cluster.heal()
                    await trio.sleep(1)
                nursery.cancel_scope.cancel()
        server = cluster.running[0]
        counts = await server.raft.read(lambda: Counter(server.state_machine.counts))

    assert [] == [name for name, counted in allowed.items() if counts[name] not in counted]
    assert {1} in allowed.values()
