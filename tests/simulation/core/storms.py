"""Additional kinds of faults, each active in about one seed in six.

They use a random generator of their own, so that the other seeds stay the same. All faults end with
``World.has_faults``: links are restored and crashes stop. A changed configuration stays, because it
is not a fault.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.errors import NotLeader, ProposalRefused
from raft_over_libp2p.types import ServerID
from tests.simulation.core.go_server import GoCaller
from tests.simulation.core.moments import MOMENTS, moments_of
from tests.simulation.core.strangers import ask_as_a_stranger, forge_impossible_number

if TYPE_CHECKING:
    from raft_over_libp2p.config import RaftConfig
    from tests.simulation.core.server import Server
    from tests.simulation.core.world import World


STORMS = (
    RING,
    SWIZZLE,
    SLOW_LINK,
    CRASH_LOOP,
    CONFIG,
    HALF_OPEN,
    STRANGER,
    RELOAD,
    AIMED,
    FULL_FOR_LONG,
    RESTORE,
) = (
    "ring partition",
    "swizzle",
    "slow link",
    "crash loop",
    "restart with another configuration",
    "half-open streams",
    "a stranger's requests",
    "configuration reloaded",
    "crash at a chosen moment",
    "disk full for minutes",
    "Go: a restored snapshot reaches few",
)
_STORMY = _ON = 0.4
"""Share of seeds with these faults, and of kinds in such a seed. Each kind is in 16 % of all seeds."""
_HEARTBEAT_S = 0.1
_SMALLEST_RING = 4
"""In a ring of three servers, each server reaches both others."""


def draw_storms(seed: int) -> frozenset[str]:
    """Return the kinds of faults in ``seed``. Most seeds have none."""
    dice = random.Random(f"storms {seed}")
    if dice.random() >= _STORMY:
        return frozenset()
    return frozenset(kind for kind in STORMS if dice.random() < _ON)


class Storms:
    """Starts each kind of ``Profile.storms`` at random intervals, and repairs the damage later."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.dice = random.Random(f"storms at {world.seed}")
        self._clogged: set[ServerID] = set()
        self._awaited: set[tuple[str, bool]] = set()
        """Moments at which the next server crashes (False) or runs out of disk space (True)."""
        self._struck: Counter[tuple[str, bool]] = Counter()
        strikes: dict[str, Callable[[], None]] = {
            RING: self._ring,
            SWIZZLE: self._swizzle,
            SLOW_LINK: self._slow_link,
            CRASH_LOOP: self._loop,
            CONFIG: self._restart_otherwise,
            HALF_OPEN: self._half_open,
            STRANGER: self._strange,
            RELOAD: self._reload,
            AIMED: self._aim,
            RESTORE: self._restore,
        }
        if AIMED in world.profile.storms:
            world.watch = self._look
        if FULL_FOR_LONG in world.profile.storms:
            self._later(5.0 * self.dice.random(), self._fill_disks)
        for kind, strike in strikes.items():
            if kind in world.profile.storms:
                most_often_s = 0.1 if kind == STRANGER else 0.5
                self._repeat(strike, most_often_s * 10.0 ** self.dice.random())

    def _repeat(self, strike: Callable[[], None], every_s: float) -> None:
        def again() -> None:
            strike()
            self._later(self.dice.expovariate(1.0 / every_s), again)

        self._later(self.dice.expovariate(1.0 / every_s), again)

    def _later(self, delay_s: float, action: Callable[[], None]) -> None:
        """Call ``action`` after ``delay_s``, unless the faults have ended by then."""

        def act(_: object) -> None:
            if self.world.has_faults:
                action()

        self.world.push(self.world.now + delay_s, act, None)

    def _some_server(self) -> Server:
        return self.dice.choice(self.world.everyone)

    def _while_s(self) -> float:
        return 0.1 * 50.0 ** self.dice.random()

    # -- links

    def _ring(self) -> None:
        """Cut all links except those between neighbours in a ring."""
        world = self.world
        ids = [server.id for server in world.everyone]
        if len(ids) < _SMALLEST_RING:
            return
        self.dice.shuffle(ids)
        near = {(ids[n - 1], ids[n]) for n in range(len(ids))}
        near |= {(b, a) for a, b in near}
        links = {(a, b) for a in ids for b in ids if a != b} - near
        world.marks[RING] += 1
        world.tell(f"a ring: {ids}")
        world.network.blocked |= links
        self._later(self._while_s(), lambda: self._mend(links))

    def _mend(self, links: Iterable[tuple[ServerID, ServerID]]) -> None:
        world = self.world
        for source, target in sorted(links):
            world.network.blocked.discard((source, target))
            if self.dice.random() < 0.5:
                world.network.connect(world.servers[source], world.servers[target])

    def _swizzle(self) -> None:
        """Disconnect some servers one after another, and reconnect them in a different order."""
        ids = [server.id for server in self.world.everyone]
        if self._clogged or len(ids) < 2:
            return
        self.world.marks[SWIZZLE] += 1
        chosen = self.dice.sample(ids, self.dice.randint(1, len(ids)))
        at_s = 0.0
        for server_id in chosen:
            self._later(at_s, lambda one=server_id: self._clog(one))  # type: ignore[misc]
            at_s += self.dice.random() * 0.5
        at_s += self._while_s()
        for server_id in self.dice.sample(chosen, len(chosen)):
            self._later(at_s, lambda one=server_id: self._unclog(one))  # type: ignore[misc]
            at_s += self.dice.random() * 0.5

    def _links_of(self, server_id: ServerID) -> set[tuple[ServerID, ServerID]]:
        """Return the links between ``server_id`` and all servers that are not disconnected."""
        stopped = self._clogged | {server_id}
        free = [server.id for server in self.world.everyone if server.id not in stopped]
        return {(server_id, one) for one in free} | {(one, server_id) for one in free}

    def _clog(self, server_id: ServerID) -> None:
        self.world.tell(f"nothing comes to or from {server_id}")
        self.world.network.blocked |= self._links_of(server_id)
        self._clogged.add(server_id)

    def _unclog(self, server_id: ServerID) -> None:
        self.world.tell(f"{server_id} is reached again")
        self._clogged.discard(server_id)
        self._mend(self._links_of(server_id))

    def _slow_link(self) -> None:
        """Delay all messages from one server to another for a while."""
        world = self.world
        if len(world.everyone) < 2:
            return
        source, target = self.dice.sample(world.everyone, 2)
        world.marks[SLOW_LINK] += 1
        extra_s = self.dice.uniform(10.0, 30.0) * _HEARTBEAT_S
        world.tell(f"{source.id} -> {target.id} takes {extra_s:.2f} s longer")
        link = (source.id, target.id)
        world.network.extra_s[link] = extra_s
        self._later(self._while_s(), lambda: world.network.extra_s.pop(link, None))

    def _restore(self) -> None:
        """Restore a user's snapshot on a Go leader. Then cut it and one Python server off from the others."""
        world = self.world
        for leader in world.everyone:
            if leader.role is not Role.LEADER or not isinstance(leader.machine, GoCaller):
                continue
            with suppress(NotLeader, ProposalRefused):
                leader.machine.restore(self.dice.choice((0, 0, 3, 30)))
                world.marks[RESTORE] += 1
                ours = [server.id for server in world.everyone if not server.is_go]
                near = {leader.id, self.dice.choice(ours)}
                far = {server.id for server in world.everyone} - near
                links = {(a, b) for a in near for b in far}
                links |= {(b, a) for a, b in links}
                world.network.blocked |= links
                self._later(self._while_s(), partial(self._mend, links))

    # -- processes

    def _crash(self, server: Server, down_s: float) -> None:
        server.crash()
        self.world.push(self.world.now + down_s, self.world.restart, server)

    def _loop(self) -> None:
        """Crash one server several times, each time shortly after its start."""
        server, times = self._some_server(), self.dice.randint(3, 8)

        def again(left: int) -> None:
            if server.machine is not None:
                if left < times:
                    self.world.marks[CRASH_LOOP] += 1
                self._crash(server, 0.02 * 10.0 ** self.dice.random())
            if left:
                # By then, the server usually runs again, and may have made only its first writes.
                after_s = 0.02 * 50.0 ** self.dice.random()
                self._later(after_s, lambda: again(left - 1))

        again(times)

    def _aim(self) -> None:
        """Select the moments and kinds of faults that have occurred least often so far."""
        ways = [(moment, is_full) for moment in MOMENTS for is_full in (False, True)]
        fewest = min(self._struck[way] for way in ways)
        self._awaited = {way for way in ways if self._struck[way] == fewest}

    def _look(self) -> None:
        if not self._awaited:
            return
        for server in self.world.everyone:
            now = moments_of(server)
            for moment, is_full in sorted(self._awaited) if now else ():
                if moment in now:
                    self._awaited = set()
                    after_s = self.dice.choice((0.0, 0.0, 0.01, 0.5))
                    self._later(after_s, partial(self._strike, server, moment, is_full=is_full))
                    return

    def _strike(self, server: Server, moment: str, *, is_full: bool) -> None:
        """Fill the disk of ``server`` or crash it, if ``moment`` still applies."""
        if moment not in moments_of(server):
            return
        self._struck[moment, is_full] += 1
        if is_full:
            self.world.fill_disk(server, 0.1 * 20.0 ** self.dice.random())
        else:
            self.world.marks[AIMED] += 1
            self._crash(server, 0.02 * 10.0 ** self.dice.random())

    def _fill_disks(self) -> None:
        """Fill the disk of one server, of the leader, or of a majority for minutes."""
        world = self.world
        everyone = world.everyone
        leaders = [server for server in everyone if server.role is Role.LEADER]
        full = self.dice.choice(
            (
                [self._some_server()],
                leaders or everyone,
                self.dice.sample(everyone, len(everyone) // 2 + 1),
            )
        )
        length_s = 60.0 * 3.0 ** self.dice.random()
        for server in full:
            world.fill_disk(server, length_s)
        world.lasts_until = world.now + length_s + 5.0

        def count() -> None:
            world.marks[FULL_FOR_LONG] += 1
            world.marks[f"{FULL_FOR_LONG}: the leader's"] += full == leaders
            world.marks[f"{FULL_FOR_LONG}: a majority's"] += len(full) > len(everyone) // 2
            world.marks[f"{FULL_FOR_LONG}: the only server's"] += full == everyone

        self._later(length_s, count)

    def _restart_otherwise(self) -> None:
        """Restart a server with a different configuration."""
        server = self._some_server()
        if server.machine is None:
            return
        self._crash(server, 0.02 * 50.0 ** self.dice.random())
        server.config = self._other_timing(server.config)
        server.config = replace(
            server.config,
            commit_timeout_s=self.dice.choice((0.02, 0.05, 0.2)),
            max_append_entries=self.dice.choice((1, 2, 8, 64)),
            max_inflight_appends=self.dice.choice((1, 2, 4)),
            pre_vote_disabled=self.dice.random() < 0.2,
        )
        self.world.marks[CONFIG] += 1
        self.world.tell(f"{server.id} is to start with {server.config}")

    def _other_timing(self, config: RaftConfig) -> RaftConfig:
        """Return ``config`` with new values for the reloadable settings."""
        heartbeat_timeout_s = self.dice.choice((0.5, 0.6, 1.0))
        election_timeout_s = self.dice.choice((0.7, 1.0, 2.0))
        return replace(
            config,
            heartbeat_timeout_s=heartbeat_timeout_s,
            election_timeout_s=max(election_timeout_s, heartbeat_timeout_s),
            snapshot_threshold=self.dice.choice((1, 4, 20, 8192)),
            snapshot_interval_s=self.dice.choice((0.1, 1.0, 5.0)),
            trailing_logs=self.dice.choice((0, 3, 30)),
        )

    def _reload(self) -> None:
        """Reload the configuration of a running server."""
        server = self._some_server()
        if server.is_go or server.machine is None or server.is_paused:
            return
        server.config = self._other_timing(server.config)
        self.world.marks[RELOAD] += 1
        self.world.tell(f"{server.id} goes by {server.config}")
        server.machine.reload_config(server.config, server.local_now())
        server.turn()

    def _half_open(self) -> None:
        """Cut the power of a server. It sends no reset, so calls to it fail only at their timeout."""
        server = self._some_server()
        if server.machine is None:
            return
        self.world.network.gone.add(server.id)
        self.world.tell(f"{server.id} loses power, and nobody hears of it")
        self._crash(server, 0.1 * 50.0 ** self.dice.random())

    # -- requests from nonmembers

    def _strange(self) -> None:
        """Send a server a request from a nonmember, or one with an impossible term or index."""
        target = self._some_server()
        if target.machine is None or target.is_paused:
            return
        if self.dice.random() < 0.2 and len(self.world.everyone) > 1:
            forge_impossible_number(self.world, target, self.dice)
        else:
            ask_as_a_stranger(self.world, target, self.dice)
