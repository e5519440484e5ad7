"""The leader's responses to forwarded operations, and the conditions that travel with them."""

import pytest
import trio

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.events import RequestReceived
from raft_over_libp2p.core.messages import ForwardRequest, ForwardResponse
from raft_over_libp2p.errors import DiskFull, NotLeader, OutcomeUnknown, ProposalRefused
from raft_over_libp2p.raft.request_ids import RequestID, frame_request
from raft_over_libp2p.types import CallID, LogPosition
from tests.unit.raft_over_libp2p.raft.cluster import Node, running, wait_until_equal
from tests.unit.raft_over_libp2p.raft.steps import lose_responses, record, three


def responses_at(node: Node, monkeypatch: pytest.MonkeyPatch) -> list[ForwardResponse]:
    """Return a list that collects the leader's responses to ``node``."""
    forwarder, found = node.raft._driver._forwarder, []
    handle = forwarder.handle

    def collect(event, now: float) -> None:
        found.append(getattr(event, "response", event))
        handle(event, now)

    monkeypatch.setattr(forwarder, "handle", collect)
    return found


def expect_count(leader: Node) -> None:
    """Let each condition name the number of operations before its own."""

    def judge(unapplied, _ops, conditions) -> bool:
        return [b"%d" % (len(leader.fsm.applied) + len(unapplied))] == list(conditions)

    leader.raft.judge_conditions_by(judge)


async def test_response_reports_the_commit(autojump_clock, monkeypatch) -> None:
    async with three() as (_, leader, follower):
        responses = responses_at(follower, monkeypatch)

        await follower.raft.propose(b"a")

        assert [ForwardResponse(committed=leader.raft.last_index)] == responses


async def test_response_does_not_wait_for_a_slow_commit(autojump_clock, monkeypatch) -> None:
    async with running(5) as cluster:
        leader = await cluster.leader()
        follower, *others = cluster.followers(leader)
        await follower.raft.read_index()
        for node in others:
            for delay_s in (0.2, 0.4, 0.6):  # Small steps keep the lease.
                cluster.network.set_delay(node.server_id, leader.server_id, delay_s)
                await trio.sleep(1)
        responses = responses_at(follower, monkeypatch)

        await follower.raft.propose(b"a")

        assert [ForwardResponse()] == responses


async def test_deposed_leader_reports_no_commit_of_another_entry(autojump_clock) -> None:
    async with three() as (cluster, leader, follower), trio.open_nursery() as nursery:
        driver = leader.raft._driver
        for node in cluster.followers(leader):
            cluster.network.cut(leader.server_id, node.server_id)
        nursery.start_soon(follower.raft.propose, b"a")
        await trio.sleep(0.01)
        [held] = driver._forwarded.held
        await follower.raft.read(list)
        cluster.network.heal()
        await leader.raft.wait_applied(held.last_index)

        driver._forwarded.held.append(held)  # As if all this had happened within one turn.
        [reply] = driver._forwarded.release(driver.core, trio.current_time())
        assert ForwardResponse() == reply.response


async def test_follower_commits_only_the_reported_entry(autojump_clock) -> None:
    async with three() as (cluster, leader, follower), trio.open_nursery() as nursery:
        for node in cluster.followers(leader):
            cluster.network.cut(node.server_id, leader.server_id)
        nursery.start_soon(leader.raft.propose, b"a")
        await trio.sleep(0.01)
        core = follower.raft._driver.core
        term, index = core.term, core.last_index

        for term_offset, index_offset in [(-1, 0), (1, 0), (0, 1)]:
            core.learn_commit(LogPosition(term + term_offset, index + index_offset))

        assert index - 1 == core.commit_index
        cluster.network.heal()


async def test_full_disk_does_not_refuse_a_batch_that_was_sent_on(autojump_clock) -> None:
    async with three() as (_, leader, follower):
        leader.fs.capacity_bytes = 0

        await follower.raft.propose(bytes(200_000))

        assert 1 == len(await follower.raft.read(lambda: follower.fsm.applied))


async def test_leader_of_an_earlier_release_takes_operations_without_conditions(
    autojump_clock, monkeypatch
) -> None:
    async with three() as (cluster, leader, follower):
        expect_count(leader)
        monkeypatch.setattr(cluster.network, "serves", lambda _, r: type(r) is not ForwardRequest)
        responses = responses_at(follower, monkeypatch)

        assert [0, 1] == [await follower.raft.propose(data) for data in (b"a", b"b")]
        with pytest.raises(NotLeader):
            await follower.raft.propose_if(b"c", b"2", timeout_s=1, apply_s=1)

        rejection, *later = responses
        assert (True, [ForwardResponse()] * 2) == (rejection.is_unsupported, later)


@pytest.mark.parametrize("is_leader", [True, False])
async def test_operation_is_appended_only_if_its_condition_holds(autojump_clock, is_leader) -> None:
    async with three() as (_, leader, follower):
        raft, outcomes = (leader if is_leader else follower).raft, []
        expect_count(leader)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(raft.propose, b"plain")
            await trio.sleep(0.0001)
            nursery.start_soon(raft.propose, b"plain")
            nursery.start_soon(
                record, outcomes, lambda: raft.propose_if(b"x", b"0", timeout_s=1, apply_s=1)
            )

        assert [ProposalRefused] == outcomes
        await raft.propose_if(b"y", b"2", timeout_s=1, apply_s=1)
        assert [b"plain", b"plain", b"y"] == leader.fsm.applied


@pytest.mark.parametrize(("silence_s", "error"), [(0, OutcomeUnknown), (0.25, ProposalRefused)])
async def test_leader_without_recent_contact_appends_no_conditional_operation(
    autojump_clock, silence_s: float, error: type[Exception]
) -> None:
    async with three() as (cluster, leader, _):
        expect_count(leader)
        cluster.network.isolate(leader.server_id)
        await trio.sleep(silence_s)
        assert leader.raft.is_leader

        with pytest.raises(error):
            await leader.raft.propose_if(b"a", b"0", timeout_s=0.1, apply_s=1)


@pytest.mark.parametrize("fault", ["lags", "has a full disk"])
async def test_follower_that_cannot_apply_reports_the_commit(autojump_clock, fault: str) -> None:
    async with three() as (_, leader, follower):
        expect_count(leader)
        driver, began = follower.raft._driver, trio.current_time()
        driver.disk_writer.submit = lambda _write: None  # The disk hangs.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: follower.raft.propose_if(b"a", b"0", timeout_s=9, apply_s=1))
            await trio.sleep(0.5)
            if fault == "has a full disk":
                driver.recovery.note_error(DiskFull("no room"))

        assert ([b"a"], []) == (leader.fsm.applied, follower.fsm.applied)
        assert trio.current_time() - began < 1.1


async def test_refused_condition_after_a_lost_response_is_unknown_at_once(
    autojump_clock, monkeypatch
) -> None:
    async with three() as (_, leader, follower):
        expect_count(leader)
        lose_responses(follower, monkeypatch, count=1)
        began = trio.current_time()

        with pytest.raises(OutcomeUnknown, match="an earlier copy"):
            await follower.raft.propose_if(b"a", b"7", timeout_s=9, apply_s=1)

        assert trio.current_time() - began < 0.1


async def test_leader_with_a_large_backlog_checks_no_condition(autojump_clock) -> None:
    async with three() as (_, leader, _), trio.open_nursery() as nursery:
        leader.raft.judge_conditions_by(lambda *_: True)
        nursery.start_soon(leader.raft.apply, bytes(300_000))
        await trio.sleep(0.0001)

        with pytest.raises(ProposalRefused, match="cannot tell"):
            await leader.raft.propose_if(b"a", b"", timeout_s=1, apply_s=1)


async def test_leader_without_a_judge_refuses_each_condition(autojump_clock) -> None:
    async with three() as (_, _, follower):
        with pytest.raises(ProposalRefused, match="cannot tell"):
            await follower.raft.propose_if(b"a", b"", timeout_s=1, apply_s=1)


async def test_condition_is_not_dropped_for_a_leader_of_an_earlier_release(
    autojump_clock, monkeypatch
) -> None:
    async with three() as (cluster, leader, follower):
        monkeypatch.setattr(cluster.network, "serves", lambda _, r: type(r) is not ForwardRequest)

        with pytest.raises(NotLeader):
            await follower.raft.propose_if(b"a", b"7", timeout_s=1, apply_s=1)

        assert [] == await leader.raft.read(lambda: leader.fsm.applied)


async def test_judge_gets_each_forwarded_condition_with_its_own_operation(autojump_clock) -> None:
    async with three() as (_, leader, follower):
        raft, judged = follower.raft, []
        leader.raft.judge_conditions_by(lambda _, *batch: judged.append(batch) is None)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(raft.propose, b"plain")
            nursery.start_soon(lambda: raft.propose_if(b"a", b"if", timeout_s=1, apply_s=1))

        assert [((b"a",), (b"if",))] == judged


async def test_response_without_a_commit_does_not_end_a_conditional_write(autojump_clock) -> None:
    async with running(4) as cluster:
        leader = await cluster.leader()
        follower, *others = cluster.followers(leader)
        await follower.raft.read_index()
        expect_count(leader)
        for node in others:
            cluster.network.isolate(node.server_id)

        with pytest.raises(OutcomeUnknown):
            await follower.raft.propose_if(b"a", b"0", timeout_s=0.4, apply_s=0.01)


def deliver_batch(leader: Node, follower: Node, extensions: bytes, *, call: int) -> None:
    request = ForwardRequest(term=leader.raft.current_term, extensions=extensions, data=(b"a",))
    event = RequestReceived(CallID(10**6 + call), follower.server_id, request)
    leader.raft._driver.inbox.deliver(event)


@pytest.mark.parametrize("second_copy", ["at once", "after a compaction", "without its ID"])
async def test_second_copy_of_a_batch_is_not_appended(autojump_clock, second_copy: str) -> None:
    async with three(RaftConfig(trailing_logs=0)) as (_, leader, follower):
        extensions = frame_request(RequestID.new(leader.raft.commit_index), b"")
        deliver_batch(leader, follower, extensions, call=1)
        if second_copy == "after a compaction":
            await leader.raft.barrier()
            await leader.raft.snapshot()
            await leader.raft.barrier()

        deliver_batch(
            leader, follower, b"" if second_copy == "without its ID" else extensions, call=2
        )
        await trio.sleep(0.01)

        assert [b"a"] == leader.fsm.applied


async def test_outcome_is_unknown_if_a_snapshot_covers_the_entry_of_a_deposed_leader(
    autojump_clock,
) -> None:
    """The next leader has committed the entry. A caller that heard "not done" would repeat it."""
    async with three(RaftConfig(trailing_logs=0)) as (cluster, leader, follower):
        outcomes = []
        for node in cluster.followers(leader):
            cluster.network.cut(node.server_id, leader.server_id)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(record, outcomes, lambda: leader.raft.propose(b"a", timeout_s=60))
            await trio.sleep(0.01)
            cluster.network.isolate(leader.server_id)
            await follower.raft.read(list)
            await cluster.nodes[follower.raft.leader()].raft.snapshot()
            cluster.network.heal()
            await wait_until_equal([leader], [b"a"])
            await trio.sleep(0.01)

            assert [OutcomeUnknown] == outcomes
