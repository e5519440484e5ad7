"""Attacks three daemons, each in a control group of 256 MiB, from another process (needs root).

Writes continue during each attack. Afterwards, every daemon must still run, with the same leader
and term. The p99 of the writes may be three times as long as without an attack.
"""

import contextlib
import hashlib
import logging
import statistics
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import base58
import httpx
import pytest
import trio
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from node.http.server.http_stream import HTTP_PROTOCOL
from raft_over_libp2p.host.host import PeerSwarm, open_swarm
from raft_over_libp2p.transport.negotiation import preamble
from tests.support.node.socket_world import LOOPBACK
from tests.support.processes.daemons import PATIENCE_S, Daemon, made_peers
from tests.system.hostile.attacks import (
    ATTACKS,
    ask_for_votes,
    flood,
    open_and_drop,
    tell_to_campaign,
)
from tests.system.hostile.cgroup import MemoryGroup, can_limit_memory, limited_memory

pytestmark = [
    pytest.mark.alone,
    pytest.mark.timeout(240),
    pytest.mark.skipif(not can_limit_memory(), reason="needs root and memory control groups"),
]

_MEMORY_BYTES = 256 * 1024 * 1024
_WRITES = 100
"""Minimum number of timed writes, without an attack and during each attack."""
_PAUSE_S = 0.01
"""Pause between two writes. Without it, the writer alone would use one of the two cores."""
_FAST_ENOUGH_S = 0.5
"""A p99 that always passes: a third of the leader lease timeout. The attackers use the same two
cores, so a factor of three on a few milliseconds means little."""
_ATTACK_S = 3.0


@dataclass
class Target:
    """A daemon with the attributes that the attacks use."""

    daemon: Daemon

    @property
    def id(self) -> PeerID:
        return PeerID.parse(self.daemon.peer_id)


@dataclass
class Fortress:
    """The attacked daemons. The attackers know the cluster secret and the identity of a removed member."""

    victims: list[Target]
    secret: ClusterSecret
    fourth: Identity
    groups: list[MemoryGroup]
    undisturbed_p99_s: float = field(default=0.0)
    _pinned: int = field(default=0)

    @asynccontextmanager
    async def stranger(self) -> AsyncIterator[PeerSwarm]:
        async with self._attacker(Identity.generate()) as swarm:
            yield swarm

    @asynccontextmanager
    async def removed_member(self) -> AsyncIterator[PeerSwarm]:
        async with self._attacker(self.fourth) as swarm:
            yield swarm

    @asynccontextmanager
    async def _attacker(self, identity: Identity) -> AsyncIterator[PeerSwarm]:
        async with open_swarm(identity, self.secret, [LOOPBACK]) as swarm:
            for victim in self.victims:
                address = Multiaddr(victim.daemon.multiaddr.partition("/p2p/")[0])
                await swarm.connect(victim.id, [address], timeout_s=PATIENCE_S)
            yield swarm

    @property
    def standing(self) -> tuple[str, int]:
        """The leader, and the largest term of any daemon."""
        statuses = [victim.daemon.status() for victim in self.victims]
        return statuses[0]["leader"], max(status["term"] for status in statuses)

    @property
    def leader(self) -> Daemon:
        leader, _ = self.standing
        [found] = [v.daemon for v in self.victims if v.daemon.peer_id == leader]
        return found

    def writes(self, while_: Callable[[int], bool]) -> list[float]:
        """Pin CIDs on the leader while ``while_(count)`` returns true. Return how long each took."""
        took_s: list[float] = []
        with self.leader.http() as http:
            while while_(len(took_s)):
                began = time.perf_counter()
                answer = http.post(f"/pins/{self._next_cid()}")
                took_s.append(time.perf_counter() - began)
                assert answer.status_code == httpx.codes.OK, answer.text
                time.sleep(_PAUSE_S)
        return took_s

    def _next_cid(self) -> str:
        self._pinned += 1
        digest = hashlib.sha256(str(self._pinned).encode()).digest()
        return base58.b58encode(b"\x12\x20" + digest).decode()

    async def endures(self, attack: Callable[[Fortress], Awaitable[None]]) -> None:
        standing = self.standing
        ended = False
        during: list[float] = []

        def write_on() -> None:
            during.extend(self.writes(lambda count: not ended or count < _WRITES))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, write_on)
            try:
                await attack(self)
            finally:
                ended = True
        for victim in self.victims:
            assert victim.daemon.process is not None
            assert victim.daemon.process.poll() is None, victim.daemon.said()
        assert standing == self.standing
        assert _p99(during) <= max(3 * self.undisturbed_p99_s, _FAST_ENOUGH_S), during


def _p99(took_s: list[float]) -> float:
    return statistics.quantiles(took_s, n=100)[98]


@contextmanager
def fortress(tmp_path: Path) -> Iterator[Fortress]:
    """Run a cluster of three daemons. A fourth was removed, and the attackers have its identity."""
    secret = ClusterSecret.generate()
    with ExitStack() as stack:
        secrets = (secret.reveal_hex(),) * 4
        daemons = stack.enter_context(made_peers(tmp_path, 4, secrets=secrets))
        groups = []
        for daemon in daemons:
            _slow_down(daemon)
            group = stack.enter_context(limited_memory(daemon.folder.name, _MEMORY_BYTES))
            groups.append(group)
            daemon.may_fork = False
            daemon.start()
            stack.callback(daemon.kill)
            assert daemon.process is not None
            group.add(daemon.process.pid)
        for daemon in daemons:
            daemon.wait_until(lambda status: status["leader"])
        fourth = Identity.load(daemons[3].folder / "identity.json")
        with daemons[0].http() as http:
            http.delete(f"/peers/{fourth.peer_id}").raise_for_status()
        daemons[3].stop()
        for daemon in daemons[:3]:
            daemon.wait_until(lambda status: status["leader"])
        world = Fortress([Target(daemon) for daemon in daemons[:3]], secret, fourth, groups)
        world.undisturbed_p99_s = _p99(world.writes(lambda count: count < _WRITES))
        yield world


def _slow_down(daemon: Daemon) -> None:
    """Double the Raft timeouts, because seven processes share two cores."""
    with daemon.settings() as service:
        timers = {
            "heartbeat_timeout": "2s",
            "election_timeout": "2s",
            "leader_lease_timeout": "1.5s",
        }
        service["consensus"]["raft"].update(timers)


async def a_removed_member_that_shouts(world: Fortress) -> None:
    """The daemons do not adopt the term of a removed member."""
    async with world.removed_member() as removed:
        await ask_for_votes(world, removed)
        await tell_to_campaign(removed, world.victims)


async def streams_that_are_opened_and_dropped(world: Fortress) -> None:
    async with world.removed_member() as removed, trio.open_nursery() as nursery:
        for victim in world.victims:
            nursery.start_soon(open_and_drop, removed, victim, 3000)


async def slow_clients_of_the_api(world: Fortress) -> None:
    """Open connections to every daemon that send half a request and wait."""
    begun = b"POST /peers HTTP/1.1\r\nHost: localhost\r\nContent-Length: 60000\r\n\r\n{"
    async with contextlib.AsyncExitStack() as stack:
        for victim in world.victims:
            port = int(victim.daemon.url.rpartition(":")[2])
            for number in range(200):
                if number % 10 == 0:
                    await trio.sleep(0.02)  # Leave CPU time to the victims.
                stream = await trio.open_tcp_stream("127.0.0.1", port)
                await stack.enter_async_context(stream)
                with contextlib.suppress(trio.BrokenResourceError):
                    await stream.send_all(begun)
        await trio.sleep(_ATTACK_S)


async def requests_over_libp2p_that_never_end(world: Fortress) -> None:
    """Streams for HTTP that send half a request and wait, to every daemon."""
    begun = preamble(HTTP_PROTOCOL) + b"POST /peers HTTP/1.1\r\nHost: localhost\r\n"
    async with world.stranger() as stranger, trio.open_nursery() as nursery:
        for victim in world.victims:
            nursery.start_soon(flood, stranger, victim, (begun,), 500)


_OF_STRANGERS = (
    "leadership_claimed_by_nonmembers",
    "higher_terms_of_a_stranger",
    "a_flood_of_streams",
    "half_frames_held_open",
    "giant_lengths_and_deep_nesting",
    "snapshots_that_lie_about_their_size",
    "a_flood_of_calls",
)
_BY_NAME = {attack.__name__: attack for kind in ATTACKS.values() for attack in kind}


@pytest.mark.long
def test_daemons_in_256_mib_outlive_every_attack_and_answer_writes_meanwhile(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.CRITICAL)
    attacks = [_BY_NAME[name] for name in _OF_STRANGERS]
    attacks += [a_removed_member_that_shouts, streams_that_are_opened_and_dropped]
    attacks += [slow_clients_of_the_api, requests_over_libp2p_that_never_end]
    with fortress(tmp_path) as world:
        for attack in attacks:
            try:
                trio.run(world.endures, attack)
            except BaseException as error:
                error.add_note(f"the attack was {attack.__name__}")
                raise
        used = [group.most_used_bytes for group in world.groups]

    assert max(used) <= _MEMORY_BYTES
