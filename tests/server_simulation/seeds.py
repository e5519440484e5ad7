"""Runs one seed: faults first, and then the cluster has to become whole again."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import trio
import trio.testing

from tests.server_simulation import clients, seams
from tests.server_simulation.administrator import Administrator
from tests.server_simulation.cluster import Cluster
from tests.server_simulation.journal import IDS, Journal
from tests.server_simulation.nemesis import Nemesis
from tests.server_simulation.profiles import Profile
from tests.server_simulation.server import STOPS, Server
from tests.simulation.violation import Violation

_RECOVERY_S = 90
NON_VOTER_SEEDS = 1_000_000
"""The seeds from this one on have non-voters."""


def run_seed(seed: int, *, has_messages: bool = False, **fixed: object) -> Journal:
    """Return the journal of ``seed``. ``fixed`` replaces fields of its profile."""
    rng, journal = Random(seed), Journal(has_messages=has_messages)
    profile = replace(Profile.draw(rng), **{"has_non_voters": seed >= NON_VOTER_SEEDS} | fixed)
    with seams.replaced(rng, profile, journal):
        trio.run(_run, rng, journal, profile, clock=trio.testing.MockClock(autojump_threshold=0))
    return journal


def try_seed(seed: int) -> str:
    """Return the violation of ``seed`` with the command that replays it, or an empty text."""
    journal = run_seed(seed)
    replay = f"python -m tests.server_simulation --seed {seed}"
    return f"seed {seed}: {journal.violation}\n  replay: {replay}" if journal.violation else ""


async def _run(rng: Random, journal: Journal, profile: Profile) -> None:
    journal.note("run", "begins", profile)
    trio.lowlevel.spawn_system_task(_break_shields, trio.lowlevel.current_task(), journal)
    with journal.scope:
        async with trio.open_nursery() as nursery:
            cluster = Cluster(nursery, rng, journal, profile, IDS[: profile.size])
            operator = Administrator(cluster)
            nursery.start_soon(operator.run)
            async with trio.open_nursery() as callers:
                callers.start_soon(clients.keep_calling, cluster)
                await Nemesis(cluster, operator).run()
                callers.cancel_scope.cancel()
            await _await_recovery(cluster)
            async with trio.open_nursery() as stopping:
                for server in cluster.running():
                    stopping.start_soon(server.process.stop, rng.choice(STOPS))
            journal.scope.cancel()


async def _break_shields(main: trio.lowlevel.Task, journal: Journal) -> None:
    """End a run whose servers do not stop. ``Raft.serve`` shields them from cancellation."""
    await trio.sleep(3 * _RECOVERY_S)
    journal.violation = journal.violation or Violation("every call ends", "a server never stops")
    journal.scope.cancel()
    while True:
        statuses = [main._cancel_status]
        for status in statuses:
            statuses += status.children
            status._scope.shield = False
        await trio.sleep(1)


async def _await_recovery(cluster: Cluster) -> None:
    deadline = trio.current_time() + _RECOVERY_S
    while checker := await _unmet_check(cluster):
        if trio.current_time() > deadline:
            cluster.journal.fail(checker, "".join(map(_describe, cluster.servers)))
        await trio.sleep(0.5)


async def _unmet_check(cluster: Cluster) -> str:
    """Return the name of a check that the cluster does not pass yet, or an empty text."""
    if any(server.is_second_cluster and server.raft for server in cluster.servers):
        return "a second cluster stops"
    if (
        cluster.non_voters
    ):  # The operator demotes a voter only when writes show that others are whole.
        for process in [server.process for server in cluster.running()]:
            await clients.write(process)
    statuses = []
    for server in cluster.servers:
        process = server.process
        if not (
            server in cluster.running()
            and set(process.raft.configuration().voters) == set(cluster.ids) - cluster.non_voters
            and set(process.raft.configuration().ids) == set(cluster.ids)
            and await clients.write(process)
            and await clients.read(process)
        ):
            return "progress"
        statuses.append(process.raft.status())
    ids = {status.cluster_id for status in statuses}
    if len(ids) > 1 or "" in ids:
        return "one cluster ID"
    return "warnings end" if any(status.unusable or status.obstacle for status in statuses) else ""


def _describe(server: Server) -> str:
    if not server.raft:
        return f"\n  {server.id} is down: {server.refusal}"
    status = server.raft.status()
    core = status.core
    return (
        f"\n  {server.id} is {core.role.name} in term {core.term} with {core.last_index}@t"
        f"{core.last_log_term}, voters {core.configuration.voters}, "
        f"{server.raft._driver.standing.record} {status.unusable} {status.obstacle}"
    )
