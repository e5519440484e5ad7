"""Checks traces of complete servers (driver, transport and stores) on a virtual clock."""

from collections.abc import Callable
from functools import cache

import pytest
import trio
import trio.testing

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.testing import memory_cluster
from tests.simulation.model.tampering import (
    acknowledge_before_it_is_durable,
    commit_too_early,
    forget_the_last_entries,
    vote_twice,
)
from tests.simulation.model.traces import judge, lines_of
from tests.support.long_cases import first_in_ci
from tests.support.raft.counting import Add, AddCodec, Counters
from tests.support.raft.trace_lines import Line
from tests.support.raft.traced_machine import TraceRecord, traced_servers

pytestmark = [pytest.mark.tlc, pytest.mark.timeout(300)]

_SERVERS = ("n1", "n2", "n3")


async def _elect_write_crash_and_compact() -> None:
    """Run a cluster with a forwarded write, two elections, a snapshot, restarts, and a transfer."""
    config = RaftConfig(trailing_logs=2)
    async with memory_cluster(
        3, state_machine=Counters, codec=AddCodec(), config=config
    ) as cluster:
        leader = await cluster.leader()
        await leader.raft.apply(Add("a", 1), timeout_s=5)
        await cluster.others(leader)[1].raft.propose(Add("a", 2))
        behind = cluster.others(leader)[0]
        await cluster.stop(behind)
        for number in range(8):
            await leader.raft.apply(Add("b", number), timeout_s=5)
        for server in cluster.running:
            await server.raft.snapshot(timeout_s=5)
        await cluster.start(behind)
        await cluster.catch_up()
        await cluster.stop(leader)
        second = await cluster.leader()
        await second.raft.apply(Add("c", 1), timeout_s=5)
        await cluster.start(leader)
        await cluster.catch_up()
        await second.raft.leadership_transfer(leader.server_id, timeout_s=5)
        await (await cluster.leader()).raft.apply(Add("d", 1), timeout_s=5)
        await cluster.catch_up()


@cache
def _trace() -> list[Line]:
    records: list[TraceRecord] = []
    clock = trio.testing.MockClock(autojump_threshold=0)
    with traced_servers(records.append):
        trio.run(_elect_write_crash_and_compact, clock=clock)
    return lines_of(records)


def test_a_run_of_real_servers_is_a_behaviour_of_the_model() -> None:
    judgement = judge(_trace(), _SERVERS)

    assert (None, "") == (judgement.refused, judgement.why)


def test_the_run_had_all_that_is_to_be_judged() -> None:
    """Otherwise, an accepted trace would prove little."""
    done = {line["do"] for line in _trace()}

    assert {"start", "campaign", "lead", "append", "commit", "snapshot", "install"} <= done


@pytest.mark.parametrize(
    ("tamper", "refused"),
    first_in_ci(
        1,
        [
            (commit_too_early, ("commit", None)),
            (vote_twice, ("says", "vote")),
            (acknowledge_before_it_is_durable, ("says", "ack")),
            (forget_the_last_entries, ("start", None)),
        ],
    ),
)
def test_a_trace_that_was_tampered_with_is_refused_at_that_line(
    tamper: Callable[[list[Line]], list[Line]], refused: tuple[str, str | None]
) -> None:
    line = judge(tamper(_trace()), _SERVERS).refused

    assert line is not None
    assert refused == (line["do"], line.get("what"))
