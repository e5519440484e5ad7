"""Commits over a network with long round trips, and elections under packet loss."""

import socket
import statistics
import subprocess
from contextlib import ExitStack
from time import perf_counter
from typing import Final

import trio

from benchmarks.contenders import GO, PYTHON, Contender
from benchmarks.plan import LeftOut, Part, Plan
from benchmarks.raft_cluster import RaftCluster, open_cluster
from benchmarks.results import Metric, Results
from node.monitoring.timeout_advice import TIMEOUT_KEYS, fitting_timeout_s
from tests.support.processes.namespaces import missing_for_namespaces
from tests.support.processes.peer_process import PeerError
from tests.system.chaos.network import Network, open_network
from tests.system.chaos.router import Condition

_ADDRESSES: Final = ("10.78.0.1", "10.78.0.2", "10.78.0.3")
_EXPECTED: Final = "RTT + local"
_ADVISED: Final = "advised timeouts"
_ADVICE_FROM_MS: Final = 50
_LOSS: Final = 0.01
_PINGS: Final = 3


def _measure(plan: Plan, results: Results) -> None:
    if missing := missing_for_namespaces():
        raise LeftOut(missing)
    for seed, contender in enumerate(plan.turns(plan.selected(PYTHON, GO))):
        with open_network(_ADDRESSES, seed) as network:
            _use_cubic(network)
            trio.run(_run_round, contender, network, plan, results)


def _use_cubic(network: Network) -> None:
    """Select Linux's default congestion control. BBR slows down for 10 s when the round trip grows."""
    for namespace in network.namespaces:
        route = ["ip", "route", "change", "10.78.0.0/24", "dev", "chaos", "congctl", "cubic"]
        subprocess.run([*namespace.command, *route], check=True)


async def _run_round(contender: Contender, network: Network, plan: Plan, results: Results) -> None:
    async with open_cluster(contender, plan, namespaces=network.namespaces) as cluster:
        local_ms = (await cluster.load(1, 0, plan.seconds / 4))["p50_us"] / 1000 - _ping_ms(network)
        for rtt_ms in sorted(plan.round_trips_ms):
            rtt_s = rtt_ms / 1000
            network.disturb("delay", Condition(delay_s=rtt_s / 2))
            warm_up_s = max(plan.warm_up_s / 2, 4 * rtt_s)  # TCP starts slowly.
            seconds = max(plan.seconds / 2, 10 * rtt_s)

            latency = Metric(f"RTT {rtt_ms} ms, 1 in flight", "p50 ms")
            figures = await cluster.load(1, 0, seconds / 2)
            results.add(latency, contender.name, figures["p50_us"] / 1000)
            if contender is PYTHON:
                results.add(latency, _EXPECTED, _ping_ms(network) + local_ms)
            for in_flight in plan.in_flight or plan.wide_in_flight:
                figures = await cluster.load(in_flight, warm_up_s, seconds)
                throughput = Metric(f"RTT {rtt_ms} ms, {in_flight} in flight", "commits/s")
                results.add(throughput, contender.name, figures["commits_per_s"])

        if contender is not PYTHON:
            return
        name = f"RTT {max(plan.round_trips_ms)} ms, 1 % loss"
        elections = Metric(name, "elections", _ADVISED)
        with_defaults = await _count_elections(cluster, network, 4 * plan.seconds)
    timeouts = dict.fromkeys(TIMEOUT_KEYS, f"{fitting_timeout_s(_ping_ms(network) / 1000)}s")
    if max(plan.round_trips_ms) >= _ADVICE_FROM_MS:
        async with open_cluster(PYTHON, plan, namespaces=network.namespaces, **timeouts) as cluster:
            results.add(
                elections, _ADVISED, await _count_elections(cluster, network, 10 * plan.seconds)
            )
    results.add(elections, "default timeouts", with_defaults)


async def _count_elections(cluster: RaftCluster, network: Network, seconds: float) -> int:
    """Write under packet loss, and return the number of new terms. Only an election may fail a write."""
    first_term = await _term(cluster)
    network.disturb("loss", Condition(loss=_LOSS))
    end = trio.current_time() + seconds
    while (left_s := end - trio.current_time()) > 0:
        term = await _term(cluster)
        try:
            await cluster.load(64, 0, max(left_s, seconds / 8))
        except PeerError:
            network.settle("loss")
            await cluster.accept_unknown_outcomes()
            if await _term(cluster) == term:
                raise
            network.disturb("loss", Condition(loss=_LOSS))
    network.settle("loss")
    return await _term(cluster) - first_term


async def _term(cluster: RaftCluster) -> int:
    return (await (await cluster.leader()).status()).term


def _ping_ms(network: Network) -> float:
    """Measure the round trip. The router's timer makes it up to 2 ms longer than requested."""
    with ExitStack() as stack:
        ends = []
        for namespace in network.namespaces[:2]:
            with namespace.entered():
                end = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            end.bind((namespace.address, 0))
            end.settimeout(5)
            ends.append(end)
        took = []
        for _ in range(_PINGS):
            began = perf_counter()
            for sender, receiver in (ends, ends[::-1]):
                sender.sendto(b"x", receiver.getsockname())
                receiver.recv(1)
            took.append(perf_counter() - began)
    return statistics.median(took) * 1000


PART: Final = Part("wide", "Simulated wide networks", _measure)
