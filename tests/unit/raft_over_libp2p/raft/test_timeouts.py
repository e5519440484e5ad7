"""A healthy cluster keeps its leader if each timeout exceeds the round trip and the pause of heartbeats."""

from contextlib import AsyncExitStack
from dataclasses import replace
from itertools import permutations
from random import Random

import pytest
import trio

from raft_over_libp2p import (
    Configuration,
    MemoryStores,
    Raft,
    RaftConfig,
    ServerID,
    bootstrap_cluster,
)
from raft_over_libp2p.core.ready import HeartbeatFailed, LeaderChanged
from raft_over_libp2p.replicated import Dictionary, Put
from raft_over_libp2p.storage.cluster_store import FOUNDER
from raft_over_libp2p.testing import memory_cluster
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.transport.timing import TransportTiming
from tests.support.long_cases import first_in_ci
from tests.support.raft.timeouts import draw_timeouts, longest_pause_s
from tests.support.waiting import eventually


async def start(stack: AsyncExitStack, network: MemoryNetwork, configs, rng: Random) -> list[Raft]:
    members = Configuration.of_voters(*(ServerID(f"n{n}") for n in range(len(configs))))
    rafts = []
    for server_id, config in zip(members.ids, configs, strict=True):
        stores = MemoryStores(server_id)
        bootstrap_cluster(stores, members)
        stores.cluster.save(FOUNDER)
        opened = Raft.open(
            folder=stores,
            transport=network.transport(server_id),
            state_machine=Dictionary(),
            config=config,
            rng=Random(rng.random()),
            sync_inline=True,
        )
        rafts.append(await stack.enter_async_context(opened))
    return rafts


async def common_leader(rafts: list[Raft], timeout_s: float) -> Raft:
    await eventually(
        lambda: (
            not (
                len({(raft.leader(), raft.current_term) for raft in rafts}) > 1
                or not any(raft.is_leader for raft in rafts)
            )
        ),
        within_s=timeout_s,
        every_s=timeout_s / 5000,
    )
    return next(raft for raft in rafts if raft.is_leader)


def watch(nursery: trio.Nursery, rafts: list[Raft]) -> list[object]:
    """Return a list that gets each change of a leader, and each report of a silent peer."""
    seen: list[object] = []

    async def collect(raft: Raft) -> None:
        with raft.observe(lambda each: isinstance(each, LeaderChanged | HeartbeatFailed)) as events:
            async for event in events:
                seen.append(event)

    for raft in rafts:
        nursery.start_soon(collect, raft)
    return seen


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(6, range(36)))
async def test_healthy_cluster_keeps_its_leader_with_random_timeouts(autojump_clock, seed) -> None:
    rng = Random(seed)
    round_trip_s = rng.choice([0.005, 0.05, 0.4, 2.0])
    bases = [RaftConfig(pre_vote_disabled=rng.random() < 0.2) for _ in range(rng.randint(2, 5))]
    configs = draw_timeouts(rng, bases, round_trip_s, spread=rng.choice([1.2, 4, 30]))
    tightest = min(configs, key=lambda config: config.heartbeat_timeout_s)
    network = MemoryNetwork(timing=TransportTiming.of(tightest))
    for source, target in permutations(range(len(configs)), 2):
        share = rng.choice([1, 1, rng.random()])
        network.set_delay(ServerID(f"n{source}"), ServerID(f"n{target}"), share * round_trip_s / 2)
    async with AsyncExitStack() as stack:
        rafts = await start(stack, network, configs, rng)
        leader = await common_leader(rafts, 500 * max(each.election_timeout_s for each in configs))
        await trio.sleep(2 * round_trip_s)
        own = configs[rafts.index(leader)]
        async with trio.open_nursery() as nursery:
            seen = watch(nursery, rafts)
            for step in range(4):
                await trio.sleep(max(15 * longest_pause_s(own), own.heartbeat_timeout_s / 2))
                raft = rng.choice(rafts)
                await leader.propose(Put("step", step), timeout_s=60)
                await leader.read_index(timeout_s=60)
                old, factor = raft.reloadable_config(), rng.choice([1, 20])
                # Only the lease limits the pause from now on, so it must suit all followers.
                if raft is not leader or 0.4 * own.leader_lease_timeout_s < round_trip_s:
                    raft.reload_config(
                        replace(
                            old,
                            heartbeat_timeout_s=factor * old.heartbeat_timeout_s,
                            election_timeout_s=factor * old.election_timeout_s,
                        )
                    )
            nursery.cancel_scope.cancel()

    assert [] == seen, (round_trip_s, configs)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("timeout_s", "lease_s", "delay_s"),
    [(3, 0.5, 0.001), (10, 0.5, 0.001), (1, 0.5, 0.24), (20, 20, 1)],
)
async def test_idle_cluster_keeps_its_term(autojump_clock, timeout_s, lease_s, delay_s) -> None:
    config = RaftConfig(
        heartbeat_timeout_s=timeout_s, election_timeout_s=timeout_s, leader_lease_timeout_s=lease_s
    )
    async with memory_cluster(3, state_machine=Dictionary, config=config, delay_s=delay_s) as group:
        raft = (await group.leader()).raft
        term = raft.current_term
        await trio.sleep(25)

        assert (True, term) == (raft.is_leader, raft.current_term)


@pytest.mark.slow
async def test_leader_with_raised_timeouts_keeps_followers_with_the_defaults(
    autojump_clock,
) -> None:
    raised = RaftConfig(heartbeat_timeout_s=30, election_timeout_s=30, leader_lease_timeout_s=30)
    async with AsyncExitStack() as stack:
        configs = [raised, RaftConfig(), RaftConfig()]
        rafts = await start(stack, MemoryNetwork(delay_s=0.01), configs, Random(0))
        leader = await common_leader(rafts, 60)
        await leader.leadership_transfer(ServerID("n0"))
        await trio.sleep(30)

        assert rafts[0].is_leader
