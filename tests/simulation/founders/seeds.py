"""Runs one seed: peers start in any order, crash, lose their folders and are partitioned.

At all times, one listed peer keeps its log. In a *mild* run, a folder is lost only after the previous loss
was made good, and the cluster has to be whole a minute after the last fault. In the other runs, a majority
may be lost, so only the checks of safety apply.
"""

import itertools
import logging
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from unittest.mock import patch

import trio
import trio.testing

from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from raft_over_libp2p import DataFolder, RaftError
from tests.simulation.content.network import Network
from tests.simulation.founders.clones import Clones
from tests.simulation.founders.machine import Machine, World, dns_name, ip_address
from tests.simulation.founders.recovery import recover_and_return
from tests.simulation.server.journal import Journal

HEALING_S = 60


@dataclass(frozen=True, kw_only=True)
class Profile:
    listed: int
    unlisted: int
    has_ip_entries: bool
    is_mild: bool
    delay_s: float
    pause_s: float
    """The longest time between two faults."""
    down_s: float
    """The longest time for which a peer is down."""
    moves: int = 12
    power_fails: float = 0.3
    """The chance that a peer loses power during its first writes."""
    start_s: float
    """The peers start for the first time within this time."""
    recovers: bool
    """Whether a mild run ends with a recovery, and with the return of the peers that it left out."""

    @staticmethod
    def draw(rng: Random) -> Profile:
        listed = rng.choice((2, 3, 3, 3, 5))
        return Profile(
            listed=listed,
            unlisted=rng.choice((0, 0, 1, 2)),
            has_ip_entries=rng.random() < 0.3,
            is_mild=listed > 2 and rng.random() < 0.5,
            delay_s=rng.choice((0.001, 0.02, 0.1)),
            pause_s=rng.choice((1, 4, 15)),
            start_s=rng.choice((0, 2, 10)),
            down_s=rng.choice((3, 6, 20)),
            recovers=rng.random() < 0.5,
        )


def simulate(
    seed: int, play: Callable[[World], Awaitable[None]], entries: tuple[str, ...], delay_s: float
) -> Journal:
    """Run ``play`` in a world that depends on ``seed`` alone."""
    rng, journal = Random(seed), Journal()

    async def run() -> None:
        with journal.scope:
            async with trio.open_nursery() as nursery:
                world = World(nursery, rng, journal, Network(delay_s), entries)
                await play(world)
                for machine in world.machines:
                    machine.crash()

    stand_ins = {
        "raft_over_libp2p.raft.driver.SystemRandom": lambda: rng,
        "raft_over_libp2p.gate.standing.token_bytes": rng.randbytes,
        "raft_over_libp2p.raft.recover_cluster.token_bytes": rng.randbytes,
        "secrets.token_bytes": lambda count: rng.randbytes(count or 32),
        "node.swarm.peerstore.Peerstore.write": lambda *_: None,
        "node.peers.places.run_in_thread": _run_on_slow_disk,
        "node.peers.join.best_address": lambda own, **_: own[0],
        "trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING": True,
        "trio._core._run._r": Random(rng.random()),
    }
    with ExitStack() as stack:
        folder = {"segment_bytes": 8192, "entropy": rng.randbytes}
        stack.enter_context(patch.dict(DataFolder.open.__kwdefaults__, folder))
        for name, stand_in in stand_ins.items():
            stack.enter_context(patch(name, stand_in))
        for log in map(logging.getLogger, ("node", "raft_over_libp2p")):
            stack.enter_context(
                patch.multiple(log, handlers=[logging.NullHandler()], propagate=False)
            )
        trio.run(run, clock=trio.testing.MockClock(autojump_threshold=0))
    return journal


async def _run_on_slow_disk(work: Callable[..., None], *arguments: object) -> None:
    with trio.CancelScope(shield=True):
        await trio.sleep(0.05)
    work(*arguments)


def run_seed(seed: int, **fixed: object) -> Journal:
    """Return the journal of ``seed``. ``fixed`` replaces fields of its profile."""
    profile = replace(Profile.draw(Random(seed)), **fixed)
    address = ip_address if profile.has_ip_entries else dns_name
    entries = tuple(address(n + 1) for n in range(profile.listed))
    return simulate(seed, partial(_play, profile), entries, profile.delay_s)


def try_seed(seed: int) -> str:
    """Return the violation of ``seed`` with the command that replays it, or an empty text."""
    violation = run_seed(seed).violation
    replay = f"python -m tests.simulation.founders --seed {seed}"
    return f"seed {seed}: {violation}\n  replay: {replay}" if violation else ""


async def _play(profile: Profile, world: World) -> None:
    rng, journal = world.rng, world.journal
    journal.note("run", "begins", profile)
    for entry in world.entries:
        world.add(entry)
    for number in range(profile.unlisted):
        world.add(dns_name(10 + number), is_non_voter=rng.random() < 0.5)
    writes = Writes(world)
    async with trio.open_nursery() as nursery:
        for machine in world.machines:
            machine.crashes_after = (
                rng.randrange(25) if rng.random() < profile.power_fails else None
            )
            nursery.start_soon(_keep_running, machine, profile)
        nursery.start_soon(writes.keep_writing)
        nursery.start_soon(_check_first_election, world)
        await _disturb(world, profile)
        world.partition(set())
        for machine in world.machines:
            machine.crashes_after = None
        await trio.sleep(0.1)  # A peer that has just crashed is gone now.
        for machine in world.machines:
            machine.start()
        if profile.is_mild:
            journal.check(await becomes_whole(world), "the cluster heals", describe(world))
            for machine in world.machines:
                journal.check(await writes.write(machine), "the cluster heals", f"{machine} fails")
        else:
            await trio.sleep(20)
        nursery.cancel_scope.cancel()
    if profile.is_mild and profile.recovers:
        await recover_and_return(world)
    for machine in world.machines:
        machine.crash()
    await Clones(world).run()


async def _check_first_election(world: World) -> None:
    """Check that a founder without a log cannot outlive its cluster, and found another one."""
    while not is_founded(world):  # noqa: ASYNC110 - many peers change it
        await trio.sleep(0.1)
    members = {peer for each in world.running() for peer in each.consensus.peers()}
    blank = [m for m in world.machines if m.peer in members and not (_has_log(m) or m.was_wiped)]
    world.journal.check(not blank, "every founder has a log first", f"{blank} lack it")


async def _keep_running(machine: Machine, profile: Profile) -> None:
    await trio.sleep(machine.world.rng.random() * profile.start_s)
    while True:
        machine.start()
        await trio.sleep(machine.world.rng.random() * profile.down_s)


async def _disturb(world: World, profile: Profile) -> None:
    rng, may_lose = world.rng, True
    for _ in range(profile.moves):
        await trio.sleep(rng.random() * profile.pause_s)
        machine, roll = rng.choice(world.machines), rng.random()
        may_lose |= not profile.is_mild or is_whole(world)
        if roll < 0.2:
            machine.crash()
        elif roll < 0.3:
            machine.crashes_after = rng.randrange(40)
        elif roll < 0.5:
            world.partition({each for each in world.machines if rng.random() < 0.4})
            world.journal.note("network", "is partitioned", sorted(map(str, world.apart)))
        elif roll < 0.65:
            world.partition(set())
            world.journal.note("network", "heals")
        elif may_lose and _another_keeps_its_log(world, machine):
            may_lose = False
            had_log = _has_log(machine)
            machine.wipe(keeps_key=rng.random() < 0.3)
            if not is_founded(world) and had_log:
                world.journal.note(machine, "is lost during the founding")
            if machine.address.startswith("/dns"):
                machine.unknown_until = trio.current_time() + rng.choice((0, 0, 10))


def _has_log(machine: Machine) -> bool:
    return machine.has_log or bool(machine.consensus and machine.consensus.peers())


def _another_keeps_its_log(world: World, machine: Machine) -> bool:
    """Tell whether the loss of the folder of ``machine`` is within the limit of the guarantee."""
    keepers = [each for each in world.machines if each.address in world.entries and _has_log(each)]
    return keepers != [machine]


def is_founded(world: World) -> bool:
    return any(each.consensus.raft.last_index > 1 for each in world.running())


def is_whole(world: World) -> bool:
    """Tell whether every peer has a leader, and a committed configuration of just the present peers."""
    peers = {str(machine.peer) for machine in world.machines}
    voters = {str(machine.peer) for machine in world.machines if not machine.is_non_voter}
    cores = [machine.consensus.status().core for machine in world.running()]
    return len(cores) == len(peers) and all(
        core.leader
        and core.configuration_committed
        and (set(core.configuration.ids), set(core.configuration.voters)) == (peers, voters)
        for core in cores
    )


async def becomes_whole(world: World) -> bool:
    with trio.move_on_after(HEALING_S):
        while not is_whole(world):  # noqa: ASYNC110 - many peers change it
            await trio.sleep(0.5)
    return is_whole(world)


def describe(world: World) -> str:
    statuses = {machine: machine.consensus.status() for machine in world.running()}
    return "".join(
        f"\n  {machine} {machine.peer} follows {status.core.leader} with voters "
        f"{status.core.configuration.voters} of {status.core.configuration.ids}: {status.obstacle}"
        for machine, status in statuses.items()
    )


class Writes:
    """Pins at any peer. Whoever acknowledges a pin must have all that were acknowledged before."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._numbers = itertools.count()
        self.acknowledged: list[Pin] = []

    async def keep_writing(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep(self._world.rng.random() * 2)
                nursery.start_soon(self.write, self._world.rng.choice(self._world.machines))

    async def write(self, machine: Machine) -> bool:
        process, earlier = machine.process, list(self.acknowledged)
        new = Pin.of(raw_sha256_cid(b"%d" % next(self._numbers)))
        with suppress(RaftError):
            if consensus := machine.consensus:
                await consensus.log_pin(new, timeout_s=10)
                if machine.process is process:
                    self._world.journal.note(machine, "acknowledges a write")
                    missing = sum(consensus.state().get(each.cid) is None for each in earlier)
                    text = f"{machine} acknowledges a write, but lacks {missing} earlier ones"
                    self._world.journal.check(not missing, "one cluster acknowledges", text)
                    self.acknowledged.append(new)
                    return True
        return False
