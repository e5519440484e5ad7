"""Runs one seed: faults first, and then the cluster has to become whole again."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from random import Random

import trio
import trio.testing

from tests.simulation.core.violation import Violation
from tests.simulation.server import clients, seams
from tests.simulation.server.administrator import Administrator
from tests.simulation.server.bursts import stall_followers
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.forks import fork
from tests.simulation.server.journal import IDS, Journal
from tests.simulation.server.lost_files import delete_files
from tests.simulation.server.nemesis import Nemesis
from tests.simulation.server.profiles import Profile
from tests.simulation.server.recoveries import let_logs_differ, recover
from tests.simulation.server.server import STOPS, Server
from tests.simulation.server.shrinking import shrink
from tests.simulation.server.slow_disks import slow_down
from tests.simulation.server.small_disks import fill_disks

_RECOVERY_S = 90
_IDLE_S = 6
_AFTER_RECOVERY = ("crash", "crash_while_writing", "crash_new_leader", "partition", "fill_disk")
"""The faults that hit survivors. A survivor that loses its folder takes its writes with it."""


def run_seed(seed: int, *, has_messages: bool = False, **fixed: object) -> Journal:
    """Return the journal of ``seed``.

    ``fixed`` replaces fields of its profile. Without that, odd seeds draw operations, too. Every fourth seed
    ends with slow disks, and every third has bursts. Of five seeds, one loses files, and one has small disks.
    """
    rng, journal = Random(seed), Journal(has_messages=has_messages)
    profile = replace(Profile.draw(rng), **fixed)
    if seed % 2 and not fixed:
        profile = profile.with_operations(rng)
    if seed % 4 == 2 and profile.size > 2 and not fixed:
        profile = replace(profile, forks=True)
    if seed % 4 == 0 and not fixed:
        profile = replace(profile, slow_disks=True)
    if seed % 3 == 0 and not fixed:
        profile = replace(
            profile, bursts=not profile.timeout_spread, old_every=(0, 0, 2)[seed // 3 % 3]
        )
    if seed % 5 in {1, 3} and not fixed:
        profile = replace(profile, lost_files=seed % 5 == 1, small_disks=seed % 5 == 3)
    with seams.replaced(rng, profile, journal):
        trio.run(_run, rng, journal, profile, clock=trio.testing.MockClock(autojump_threshold=0))
    return journal


def try_seed(seed: int) -> str:
    """Return the violation of ``seed`` with the command that replays it, or an empty text."""
    journal = run_seed(seed)
    replay = f"python -m tests.simulation.server --seed {seed}"
    return f"seed {seed}: {journal.violation}\n  replay: {replay}" if journal.violation else ""


async def _run(rng: Random, journal: Journal, profile: Profile) -> None:
    journal.note("run", "begins", profile)
    trio.lowlevel.spawn_system_task(_break_shields, trio.lowlevel.current_task(), journal)
    with journal.scope:
        async with trio.open_nursery() as nursery:
            cluster = Cluster(nursery, rng, journal, profile, IDS[: profile.size])
            operator = Administrator(cluster)
            async with _running(operator.run):
                await _cause_faults(cluster, operator)
                await _await_recovery(cluster)
            if profile.timeout_spread:
                await _check_leader_stays(cluster)
            if profile.bursts:
                await stall_followers(cluster)
                await _await_recovery(cluster)
            if profile.slow_disks:
                await slow_down(cluster)
                await _await_recovery(cluster)
            for _ in range(3 * profile.lost_files):
                await delete_files(cluster)
                await _await_recovery(cluster)
            if profile.small_disks:
                await fill_disks(cluster)
                await _await_recovery(cluster)
                for server in cluster.servers:
                    server.files.capacity_bytes = None
            if profile.shrinks:
                await shrink(cluster)
                async with _running(operator.run):
                    await _await_recovery(cluster)
            if profile.forks:
                operator.to_retire = None
                async with _running(operator.run):  # It may just have retired a server.
                    await trio.sleep(_IDLE_S)
                    await _await_recovery(cluster)
                await fork(cluster)
                async with _running(operator.run):
                    await _await_recovery(cluster)
            async with trio.open_nursery() as stopping:
                for server in cluster.running():
                    stopping.start_soon(server.process.stop, rng.choice(STOPS))
            journal.scope.cancel()


@asynccontextmanager
async def _running(task: Callable[..., Awaitable[None]], *args: object) -> AsyncIterator[None]:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(task, *args)
        yield
        nursery.cancel_scope.cancel()


async def _cause_faults(cluster: Cluster, operator: Administrator) -> None:
    profile, rng = cluster.profile, cluster.rng
    async with _running(clients.keep_calling, cluster):
        await Nemesis(cluster, operator).run(profile)
        for number in range(profile.recoveries):
            if number == 0 or rng.random() < 0.5:
                await let_logs_differ(cluster)
            recover(cluster, operator, is_first=number == 0)
            calm_s, faults_s = rng.choice([0, 3, 12]), rng.choice([0, 4])
            later = replace(profile, moves=_AFTER_RECOVERY, calm_s=calm_s, faults_s=faults_s)
            await Nemesis(cluster, operator).run(later)


async def _check_leader_stays(cluster: Cluster) -> None:
    def leaders() -> list[object]:
        return [(server.raft.leader(), server.raft.current_term) for server in cluster.running()]

    await trio.sleep(max(server.config.election_timeout_s for server in cluster.servers))
    before = leaders()
    await trio.sleep(_IDLE_S)
    cluster.journal.note("cluster", "was idle")
    message = f"{before} became {leaders()}"
    cluster.journal.check(before == leaders(), "a healthy cluster keeps its leader", message)


async def _break_shields(main: trio.lowlevel.Task, journal: Journal) -> None:
    """End a run whose servers do not stop. ``Raft.serve`` shields them from cancellation."""
    await trio.sleep(6 * _RECOVERY_S)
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
        if not process.has_first_change:
            return "subscribers get a state"
        statuses.append(process.raft.status())
    # The operator may have begun to retire a server during the calls above.
    members = [set(server.configuration().configuration.ids) for server in cluster.servers]
    if cluster.planned_voters or any(each != set(cluster.ids) for each in members):
        return "progress"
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
