"""Runs one seed: requests and faults first, and then the cluster has to come to rest."""

import math
import tempfile
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random

import trio
import trio.testing

from tests.simulation.content import final_checks, seams
from tests.simulation.content.administrator import Administrator
from tests.simulation.content.calm_phase import CalmPhase
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.collections_watch import CollectionsWatch
from tests.simulation.content.harm import watch_kubo
from tests.simulation.content.journal import Journal
from tests.simulation.content.last_outages import LAST_OUTAGES
from tests.simulation.content.machine import Machine
from tests.simulation.content.managed_phase import ManagedPhase
from tests.simulation.content.managed_users import ManagedUsers, take_room_at_random
from tests.simulation.content.nemesis import Nemesis
from tests.simulation.content.patience import Patience
from tests.simulation.content.profiles import QUICK_SYNC_S, Profile
from tests.simulation.content.rebalances import rebalance_at_random
from tests.simulation.content.rest import Rest
from tests.simulation.content.room_watch import watch_room
from tests.simulation.content.space_checks import check_returns
from tests.support.kubo.blockstore import DISK_BYTES

_FOUNDING_S = 15


def run_seed(seed: int, **fixed: object) -> Journal:
    """Return the journal of ``seed``. ``fixed`` replaces fields of its profile.

    Without ``fixed``, every fourth seed has a member with a store, every third one has tiny limits, and
    every fifth one keeps the pinset in memory. Four of seven have damaged blocks. In three of eleven,
    a member without a log restores copies. Three of seven have groups and difficult content.
    Four of thirteen have limits, rebalances, automatic collections and a calm phase. Four others have
    managed members.
    """
    rng, journal = Random(seed), Journal()
    by_seed = {
        "has_store": seed % 4 == 3,
        "has_tiny_limits": seed % 3 == 1,
        "has_database": seed % 5 != 0,
        "restores": seed % 11 > 7,
        "rest_s": 40,
    }
    profile = replace(Profile.draw(rng), **(fixed or by_seed))
    if not fixed and seed % 7 % 2 == 0:
        profile = profile.with_healing(rng)
    if not fixed and seed % 7 < 3:
        profile = profile.with_hardships(rng)
    if not fixed and seed % 13 % 3 == 1:
        profile = profile.with_limits(rng)
    if not fixed and seed % 13 % 3 == 2:
        profile = profile.with_managed_kubos(rng)
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(rng, journal, profile, Path(folder))
        with seams.replaced(
            rng, journal, has_tiny_limits=profile.has_tiny_limits, is_managed=profile.is_managed
        ):
            trio.run(_run, cluster, clock=trio.testing.MockClock(autojump_threshold=0))
    return journal


def try_seed(seed: int) -> str:
    """Return the violation of ``seed`` with the command that replays it, or an empty text."""
    journal = run_seed(seed)
    replay = f"python -m tests.simulation.content --seed {seed}"
    return f"seed {seed}: {journal.violation}\n  replay: {replay}" if journal.violation else ""


def _start(machine: Machine, nursery: trio.Nursery) -> None:
    profile, damage = machine.cluster.profile, machine.cluster.damage
    machine.kubo.limit_bytes = DISK_BYTES
    nursery.start_soon(machine.keep_running)
    nursery.start_soon(watch_kubo, machine)
    if machine.can_verify and profile.scrub_interval_s:
        nursery.start_soon(damage.watch, machine)
    if machine.is_managed and (profile.faults or profile.sync_s > QUICK_SYNC_S):
        nursery.start_soon(damage.durable.watch, machine)


async def _run(cluster: Cluster) -> None:
    journal, profile, nemesis = cluster.journal, cluster.profile, Nemesis(cluster)
    journal.note("run", "begins", profile)
    watch = CollectionsWatch(cluster)
    with journal.scope:
        async with trio.open_nursery() as nursery:
            for machine in cluster.machines:
                _start(machine, nursery)
            watch_room(cluster, nursery)
            if profile.repair_after_s and not profile.repins:
                nursery.start_soon(Patience(cluster).watch)
            until = _FOUNDING_S + profile.faults_s
            # A garbage collection would remove damaged blocks that the members have to replace.
            # In a calm phase, the members have to free the space themselves.
            stops_collecting = profile.scrub_interval_s or profile.calm_steps
            nursery.start_soon(nemesis.collect_garbage, until if stops_collecting else math.inf)
            await trio.sleep(_FOUNDING_S)
            with trio.move_on_at(until + profile.recovery_s) as waiting:
                async with trio.open_nursery() as actors:
                    for actor in (ManagedUsers(cluster), nemesis, Administrator(cluster)):
                        actors.start_soon(actor.run, until)
                    if profile.limits:
                        actors.start_soon(rebalance_at_random, cluster, until)
                    if profile.is_managed:
                        actors.start_soon(take_room_at_random, cluster, until)
                if profile.loses_member:
                    await Administrator(cluster).lose_member()
            journal.check(
                not waiting.cancelled_caught, "progress", "a request or a procedure does not end"
            )
            if profile.last_outage:
                await LAST_OUTAGES[profile.last_outage](cluster)
            journal.note("run", "has no more faults")
            await _calm_down(cluster, watch)
            if profile.rest_s:
                cluster.is_resting = True
                await Rest(cluster).wait()
            journal.note("run", "ends")
            journal.scope.cancel()


async def _calm_down(cluster: Cluster, watch: CollectionsWatch) -> None:
    cluster.calm_since = trio.current_time()
    check_all = partial(final_checks.check_all, cluster)
    await final_checks.await_check(cluster, check_all)
    # A repair may still answer the last fault, and the member may then take its pin back.
    check_returns(cluster, cluster.calm_since, allowed=1)
    if cluster.profile.calm_steps:
        phase = ManagedPhase if cluster.profile.is_managed else CalmPhase
        await phase(cluster, watch).play()
        await final_checks.await_check(cluster, check_all)
