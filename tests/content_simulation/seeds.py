"""Runs one seed: requests and faults first, and then the cluster has to come to rest."""

from __future__ import annotations

import math
import tempfile
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random

import trio
import trio.testing

from tests.content_simulation import final_checks, seams
from tests.content_simulation.administrator import Administrator
from tests.content_simulation.adopting_users import AdoptingUsers
from tests.content_simulation.cluster import Cluster
from tests.content_simulation.journal import Journal
from tests.content_simulation.nemesis import Nemesis
from tests.content_simulation.patience import Patience
from tests.content_simulation.profiles import Profile
from tests.simulation.violation import Violation

_FOUNDING_S = 15
_CHECK_EVERY_S = 20


def run_seed(seed: int, **fixed: object) -> Journal:
    """Return the journal of ``seed``. ``fixed`` replaces fields of its profile.

    Without ``fixed``, every fourth seed has a member with a store, every third one has tiny limits, and
    every fifth one keeps the pinset in memory. Four of seven have damaged blocks. In three of eleven,
    a member without a log restores copies.
    """
    rng, journal = Random(seed), Journal()
    by_seed = {
        "has_store": seed % 4 == 3,
        "has_tiny_limits": seed % 3 == 1,
        "has_database": seed % 5 != 0,
        "restores": seed % 11 > 7,
    }
    profile = replace(Profile.draw(rng), **(fixed or by_seed))
    if not fixed and seed % 7 % 2 == 0:
        profile = profile.with_healing(rng)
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
    journal, profile, nemesis = cluster.journal, cluster.profile, Nemesis(cluster)
    journal.note("run", "begins", profile)
    with journal.scope:
        async with trio.open_nursery() as nursery:
            for machine in cluster.machines:
                nursery.start_soon(machine.keep_running)
                if machine.can_verify and profile.scrub_interval_s:
                    nursery.start_soon(cluster.damage.watch, machine)
            if profile.repair_after_s and not profile.repins:
                nursery.start_soon(Patience(cluster).watch)
            until = _FOUNDING_S + profile.faults_s
            # A garbage collection would remove damaged blocks that the members have to replace.
            nursery.start_soon(
                nemesis.collect_garbage, until if profile.scrub_interval_s else math.inf
            )
            await trio.sleep(_FOUNDING_S)
            with trio.move_on_at(until + profile.recovery_s) as waiting:
                async with trio.open_nursery() as actors:
                    for actor in (AdoptingUsers(cluster), nemesis, Administrator(cluster)):
                        actors.start_soon(actor.run, until)
                if profile.loses_member:
                    await Administrator(cluster).lose_member()
            journal.check(
                not waiting.cancelled_caught, "progress", "a request or a procedure does not end"
            )
            await _last_outage(cluster, nemesis)
            journal.note("run", "has no more faults")
            await _await(cluster, partial(final_checks.check_all, cluster))
            journal.note("run", "ends")
            journal.scope.cancel()


async def _last_outage(cluster: Cluster, nemesis: Nemesis) -> None:
    """Keep one fault until the members have done what they can in spite of it."""
    machines = cluster.machines
    if cluster.profile.last_outage == "kubos":
        cluster.journal.note("Kubos", "stay cut off")
        cluster.connect_kubos([])
        await nemesis.damage_two_copies(cluster.any_python(), 0)
        sources = [machine for machine in machines if machine.can_verify]
        await _await(cluster, partial(final_checks.check_healed, cluster, sources))
        await _await(cluster, partial(final_checks.check_arrived, cluster, sources))
        cluster.connect_kubos(machines)
    elif cluster.profile.last_outage == "member" and len(machines) > 2:
        dead = cluster.rng.choice(machines)
        cluster.journal.note(dead, "stays dead")
        dead.crash(math.inf)
        dead.kubo.is_up = False
        running = [machine for machine in machines if machine is not dead]
        await _await(cluster, partial(final_checks.check_repaired, cluster, running))
        dead.kubo.restart()
        dead.down_until, dead.kubo.is_up = 0, True


async def _await(cluster: Cluster, check: Callable[[], Awaitable[None]]) -> None:
    deadline = trio.current_time() + cluster.profile.recovery_s
    while True:
        await trio.sleep(_CHECK_EVERY_S)
        try:
            return await check()
        except Violation as violation:
            if trio.current_time() > deadline:
                cluster.journal.fail(violation.checker, violation.message)
