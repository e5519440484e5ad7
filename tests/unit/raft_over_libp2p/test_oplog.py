import asyncio
import random
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

import pytest
import trio

from raft_over_libp2p import MemoryStores, bootstrap_cluster, limits
from raft_over_libp2p.changes import Change, Changes
from raft_over_libp2p.errors import InconsistentState, LocalProtocolError, NoState, ProposalRefused
from raft_over_libp2p.oplog import OpFSM, OpLog
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.types import Configuration
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.unit.raft_over_libp2p.raft.cluster import IDS, Node


@dataclass(frozen=True)
class Total:
    """A sum to which 13 cannot be added. The rollback entry ``=N`` sets it to N."""

    value: int = 0

    def apply(self, ops: Sequence[int]) -> Total:
        if 13 in ops:
            raise ValueError(13)
        return Total(self.value + sum(ops))

    def merge(self, payload: bytes) -> Total:
        if not payload.startswith(b"="):
            raise ValueError(payload)
        return Total(int(payload[1:]))

    def snapshot_chunks(self) -> Iterator[bytes]:
        return iter([b"%d" % self.value])

    def restore(self, chunks: Iterable[bytes]) -> Total:
        return Total(int(b"".join(chunks)))


class Decimal:
    def encode(self, op: int) -> bytes:
        return b"%d" % op

    def decode(self, data: bytes) -> int:
        return int(data)


@asynccontextmanager
async def single() -> AsyncIterator[OpLog[Total, int]]:
    """Run an operation log on a cluster of one server, which is the leader."""
    node = Node(IDS[0], IDS[:1])
    with DataFolder.open("/peer/raft", IDS[0], fs=node.fs, segment_bytes=65536) as folder:
        folder.bootstrap(Configuration.of_voters(IDS[0]), GoConfigurationCodec())
        async with OpLog.open(
            folder=folder,
            transport=MemoryNetwork().transport(IDS[0]),
            state=Total(),
            codec=Decimal(),
            rng=random.Random(1),
            sync_inline=True,
        ) as log:
            await log.raft.wait_for_leader(timeout_s=10)
            yield log


async def test_before_the_first_operation_there_is_no_agreed_state(autojump_clock) -> None:
    async with single() as log:
        with pytest.raises(NoState):
            log.log_head()


async def test_committed_operations_are_in_the_log_head(autojump_clock) -> None:
    async with single() as log:
        await log.commit_op(2, timeout_s=5)
        await log.commit_ops([3, 4], timeout_s=5)

        assert Total(9) == log.log_head()


async def test_a_log_head_taken_earlier_does_not_change(autojump_clock) -> None:
    async with single() as log:
        await log.commit_op(2, timeout_s=5)
        earlier = log.log_head()

        await log.commit_op(3, timeout_s=5)

        assert Total(2) == earlier


async def test_an_entry_that_is_neither_operation_nor_rollback_makes_the_state_inconsistent(
    autojump_clock,
) -> None:
    async with single() as log:
        await log.raft.apply(b"neither", timeout_s=5)

        with pytest.raises(InconsistentState, match="entry 3"):
            log.log_head()


async def test_operations_are_applied_while_the_state_is_inconsistent(autojump_clock) -> None:
    async with single() as log:
        await log.commit_op(1, timeout_s=5)
        await log.raft.apply(b"neither", timeout_s=5)
        await log.commit_op(2, timeout_s=5)
        await log.raft.apply(b"=100", timeout_s=5)
        await log.commit_op(5, timeout_s=5)

        assert Total(105) == log.log_head()


async def test_an_operation_the_state_cannot_take_makes_it_inconsistent(autojump_clock) -> None:
    async with single() as log:
        await log.raft.apply_many([b"1", b"13", b"2"], timeout_s=5)

        with pytest.raises(InconsistentState, match="entry 4"):
            log.log_head()


async def test_the_operations_beside_one_the_state_cannot_take_are_applied(autojump_clock) -> None:
    async with single() as log:
        await log.raft.apply_many([b"1", b"13", b"2"], timeout_s=5)

        assert Total(3) == log._fsm.state


async def test_a_rollback_entry_ends_an_inconsistency(autojump_clock) -> None:
    async with single() as log:
        await log.raft.apply_many([b"1", b"neither", b"2", b"=7", b"1"], timeout_s=5)

        assert Total(8) == log.log_head()


async def test_a_subscriber_sees_the_newest_state_and_not_each(autojump_clock) -> None:
    async with single() as log:
        states = log.subscribe()
        await log.commit_op(1, timeout_s=5)
        assert Total(1) == await anext(states)

        await log.commit_op(2, timeout_s=5)
        await log.commit_op(3, timeout_s=5)

        assert Total(6) == await anext(states)
        await states.aclose()


async def test_a_subscriber_waits_for_the_next_change(autojump_clock) -> None:
    async with single() as log:
        states = log.subscribe()
        seen: list[Total] = []

        async def follow() -> None:
            seen.append(await anext(states))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(follow)
            await log.commit_op(1, timeout_s=5)

        assert [Total(1)] == seen
        await states.aclose()


async def test_subscriber_to_changes_first_gets_the_current_state_without_operations(
    autojump_clock,
) -> None:
    async with single() as log:
        await log.commit_op(2, timeout_s=5)

        changes = log.changes()
        assert Change(Total(2), None) == await anext(changes)


async def test_changes_of_several_batches_are_joined_in_order(autojump_clock) -> None:
    async with single() as log:
        changes = log.changes()
        await anext(changes)

        await log.commit_op(2, timeout_s=5)
        await log.commit_ops([3, 4], timeout_s=5)

        assert Change(Total(9), (2, 3, 4)) == await anext(changes)


async def test_subscriber_to_changes_waits_for_the_next_operation(autojump_clock) -> None:
    async with single() as log:
        changes = log.changes()
        await anext(changes)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(log.commit_op, 2, timeout_s=5))

            assert Change(Total(2), (2,)) == await anext(changes)


@pytest.mark.parametrize("entries", [[b"=7"], [b"1", b"=7", b"1"], [b"13"]])
async def test_change_has_no_operations_if_they_do_not_explain_the_state(
    autojump_clock, entries: list[bytes]
) -> None:
    async with single() as log:
        changes = log.changes()
        await anext(changes)

        await log.raft.apply_many(entries, timeout_s=5)

        assert Change(log.local_state, None) == await anext(changes)


async def test_change_after_an_adopted_snapshot_has_no_operations() -> None:
    fsm = OpFSM(Total(), Decimal())
    changes = Changes(lambda: fsm.state, trio.lowlevel.checkpoint)
    fsm.subscriptions.add(changes)
    changes.take()

    fsm.adopt(Total(5))

    assert Change(Total(5), None) == changes.take()


async def test_slow_subscriber_gets_the_newest_state_without_operations(
    autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_CHANGE_OPS", 2)
    async with single() as log:
        changes = log.changes()
        await anext(changes)

        await log.commit_ops([1, 2, 3], timeout_s=5)
        await log.commit_op(4, timeout_s=5)

        assert Change(Total(10), None) == await anext(changes)


async def test_changes_end_when_the_server_shuts_down(autojump_clock) -> None:
    async with single() as log:
        changes = log.changes()
        await log.raft.shutdown()

        assert [Change(Total(0), None)] == [change async for change in changes]


async def test_subscription_to_changes_ends_when_it_is_dropped(autojump_clock) -> None:
    async with single() as log:
        log.changes()

        assert not log._fsm.subscriptions


async def test_operations_from_asyncio_are_refused_and_not_logged(autojump_clock) -> None:
    async with single() as log:
        last = log.raft.last_index

        for call in (
            lambda: log.commit_op(1, timeout_s=5),
            lambda: log.commit_ops([1], timeout_s=5),
            lambda: log.rollback(b"=1", timeout_s=5),
        ):
            with pytest.raises(LocalProtocolError, match="outside the trio run"):
                await trio.to_thread.run_sync(lambda call=call: asyncio.run(call()))

        assert last == log.raft.last_index


@asynccontextmanager
async def leader_of_two() -> AsyncIterator[OpLog[Total, int]]:
    """Run an operation log on two servers, so that a commit takes time. Yield the leader's."""
    network, logs = MemoryNetwork(delay_s=0.001), {}
    async with AsyncExitStack() as stack:
        for server_id in IDS[:2]:
            bootstrap_cluster(stores := MemoryStores(server_id), Configuration.of_voters(*IDS[:2]))
            opening = OpLog.open(
                folder=stores,
                transport=network.transport(server_id),
                state=Total(),
                codec=Decimal(),
                rng=random.Random(server_id),
                sync_inline=True,
            )
            logs[server_id] = await stack.enter_async_context(opening)
        leader = logs[await logs[IDS[0]].raft.wait_for_leader(timeout_s=30)]
        await leader.commit_op(1, timeout_s=5)
        yield leader


async def commit_soon(log: OpLog[Total, int], op: int) -> None:
    """Append ``op`` while the leader confirms its leadership for a choice."""
    await trio.sleep(0.001)
    with suppress(InconsistentState):
        await log.commit_op(op, timeout_s=5)


async def test_choice_gets_the_state_with_the_uncommitted_operations(autojump_clock) -> None:
    async with leader_of_two() as log, trio.open_nursery() as nursery:
        nursery.start_soon(commit_soon, log, 10)

        await log.commit_chosen(lambda total: [100 * total.value], timeout_s=5)

        assert Total(1111) == log.log_head()


async def test_nothing_is_chosen_after_an_uncommitted_operation_that_fails(autojump_clock) -> None:
    async with leader_of_two() as log, trio.open_nursery() as nursery:
        nursery.start_soon(commit_soon, log, 13)

        with pytest.raises(ProposalRefused, match="not consistent"):
            await log.commit_chosen(pytest.fail, timeout_s=5)
