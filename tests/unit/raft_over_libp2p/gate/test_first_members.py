"""A founder whose list of members differs from its cluster's takes no part."""

from contextlib import asynccontextmanager

import pytest
import trio

from raft_over_libp2p import Configuration, MemoryStores, bootstrap_cluster
from raft_over_libp2p.raft.founding import compare_founders_by
from raft_over_libp2p.replicated import Dictionary, Put
from raft_over_libp2p.testing import memory_cluster
from tests.unit.raft_over_libp2p.gate.clusters import read

ANOTHER_LIST = "was founded with another list of members"


@asynccontextmanager
async def founders(*lists: str, go: str = ""):
    """Yield the stopped servers a, b and c, which have the first members ``lists``."""
    async with memory_cluster(3, state_machine=Dictionary) as cluster:
        servers = dict(zip("abc", cluster.running, strict=True))
        for (name, server), names in zip(servers.items(), lists, strict=True):
            await cluster.stop(server)
            server.stores = MemoryStores(server.server_id)
            first = Configuration.of_voters(*(servers[each].server_id for each in names))
            bootstrap_cluster(server.stores, first)
            if name in go:
                cluster.network.speak_only_go(server.server_id)
        yield cluster, *servers.values()


async def start(cluster, *servers) -> None:
    for server in servers:
        await cluster.start(server)
    await trio.sleep(15)


@pytest.mark.slow
@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("odd_list", ["ac", "cb"])
async def test_odd_founder_gets_no_entry_and_says_why(autojump_clock, is_late, odd_list) -> None:
    async with founders("abc", "abc", odd_list) as (cluster, a, b, c):
        await start(cluster, *((a, b) if is_late else (c, a, b)))
        await a.raft.propose(Put("key", 1))
        await start(cluster, *((c,) if is_late else ()))

        status = c.raft.status()
        assert (1, 1, None) == (status.core.last_index, status.core.term, status.core.leader)
        assert ANOTHER_LIST in status.obstacle
        assert {c.server_id: ANOTHER_LIST} == a.raft.status().unusable
        assert {"key": 1} == await read(b)


@pytest.mark.slow
@pytest.mark.parametrize("go", ["", "ab"])
async def test_founders_may_name_the_members_in_any_order(autojump_clock, go) -> None:
    async with founders("bca", "acb", "abc", go=go) as (cluster, a, b, c):
        await start(cluster, a, b)
        await (await cluster.leader()).raft.apply(Put("key", 1))
        await start(cluster, c)

        assert ({"key": 1}, "") == (c.state_machine.data, c.raft.status().obstacle)


@pytest.mark.slow
async def test_odd_founder_refuses_the_first_entry_of_a_go_leader(autojump_clock) -> None:
    async with founders("abc", "abc", "ac", go="ab") as (cluster, a, b, c):
        await start(cluster, a, b)
        await (await cluster.leader()).raft.apply(Put("key", 1))
        await start(cluster, c)

        status = c.raft.status()
        assert (1, None) == (status.core.last_index, status.core.leader)
        assert ANOTHER_LIST in status.obstacle


@pytest.mark.slow
async def test_odd_founder_is_not_elected_by_a_go_peer(autojump_clock) -> None:
    async with founders("abc", "abc", "ac", go="ab") as (cluster, a, _, c):

        async def ask_members(_peer):
            return a.raft.configuration().ids

        await cluster.start(c)
        compare_founders_by(c.raft, ask_members)
        await start(cluster, a)

        assert (None, None) == (a.raft.leader(), c.raft.leader())
        assert f"{a.server_id} names other members" in c.raft.status().obstacle


@pytest.mark.slow
async def test_founder_that_starts_after_a_change_gets_the_members_from_the_log(
    autojump_clock,
) -> None:
    async with founders("abc", "abc", "ac") as (cluster, a, b, c):
        await start(cluster, a, b)
        leader = await cluster.leader()
        await leader.raft.join((await cluster.add_server()).server_id)
        await start(cluster, c)

        assert leader.raft.configuration() == c.raft.configuration()
