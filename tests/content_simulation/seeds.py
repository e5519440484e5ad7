"""Runs one seed: requests and faults first, and then the cluster has to come to rest."""

from __future__ import annotations

import tempfile
from dataclasses import replace
from pathlib import Path
from random import Random

import trio
import trio.testing

from tests.content_simulation import final_checks, seams
from tests.content_simulation.administrator import Administrator
from tests.content_simulation.cluster import Cluster
from tests.content_simulation.journal import Journal
from tests.content_simulation.nemesis import Nemesis
from tests.content_simulation.profiles import Profile
from tests.content_simulation.users import Users
from tests.simulation.violation import Violation

_FOUNDING_S = 15
_CHECK_EVERY_S = 20


def run_seed(seed: int, **fixed: object) -> Journal:
    """Return the journal of ``seed``. ``fixed`` replaces fields of its profile.

    Without ``fixed``, every fourth seed has a member with a store, every third one has tiny limits, and
    every fifth one keeps the pinset in memory.
    """
    rng, journal = Random(seed), Journal()
    by_seed = {
        "has_store": seed % 4 == 3,
        "has_tiny_limits": seed % 3 == 1,
        "has_database": seed % 5 != 0,
    }
    profile = replace(Profile.draw(rng), **(fixed or by_seed))
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(rng, journal, profile, Path(folder))
        with seams.replaced(rng, journal, has_tiny_limits=profile.has_tiny_limits):
            trio.run(_run, cluster, clock=trio.testing.MockClock(autojump_threshold=0))
    return journal


def try_seed(seed: int) -> str:
    """Return the violation of ``seed`` with the command that replays it, or an empty text."""
    journal = run_seed(seed)
    replay = f"python -m tests.content_simulation --seed {seed}"
    return f"seed {seed}: {journal.violation}\n  replay: {replay}" if journal.violation else ""


async def _run(cluster: Cluster) -> None:
    journal, nemesis = cluster.journal, Nemesis(cluster)
    journal.note("run", "begins", cluster.profile)
    with journal.scope:
        async with trio.open_nursery() as nursery:
            for machine in cluster.machines:
                nursery.start_soon(machine.keep_running)
            nursery.start_soon(nemesis.collect_garbage)
            await trio.sleep(_FOUNDING_S)
            until = _FOUNDING_S + cluster.profile.faults_s
            with trio.move_on_at(until + cluster.profile.recovery_s) as waiting:
                async with trio.open_nursery() as actors:
                    for actor in (Users(cluster), nemesis, Administrator(cluster)):
                        actors.start_soon(actor.run, until)
                if cluster.profile.loses_member:
                    await Administrator(cluster).lose_member()
            journal.check(
                not waiting.cancelled_caught, "progress", "a request or a procedure does not end"
            )
            journal.note("run", "has no more faults")
            await _await_rest(cluster)
            journal.note("run", "ends")
            journal.scope.cancel()


async def _await_rest(cluster: Cluster) -> None:
    deadline = trio.current_time() + cluster.profile.recovery_s
    while True:
        await trio.sleep(_CHECK_EVERY_S)
        try:
            return await final_checks.check_all(cluster)
        except Violation as violation:
            if trio.current_time() > deadline:
                cluster.journal.fail(violation.checker, violation.message)
