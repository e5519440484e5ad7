"""Founders with random first pinsets, under power failures and partitions: no two members ever differ.

Each seed is one world on the mock clock. The founders start in any order, and two further peers join.
"""

from collections import Counter
from contextlib import suppress
from random import Random

import pytest
import trio
from trio._core import _run

from keys import PeerID
from pinstate import Pin, PinState
from raft_over_libp2p import LocalProtocolError, NoState, RaftConfig, RaftError, ServerID
from tests.support.long_cases import first_in_ci
from tests.support.node.world import FIVE_PEERS, World, a_world, pin

FOUNDERS, JOINERS = FIVE_PEERS[:3], FIVE_PEERS[3:]
PINSETS = (frozenset(), frozenset({"first a"}), frozenset({"first b"}))
STEPS = 60


def pin_named(name: str) -> Pin:
    return Pin.of(pin(name).cid, name=name)


class Run:
    def __init__(self, world: World, nursery: trio.Nursery, rng: Random) -> None:
        self.world, self.nursery, self.rng = world, nursery, rng
        self.given = {peer: rng.choice(PINSETS) for peer in FOUNDERS}
        [(usual, count)] = Counter(self.given.values()).most_common(1)
        self.usual = usual if count > 1 else None
        """The pinset of the majority. Without one, no cluster may form."""
        self.settings = {
            "raft": RaftConfig(trailing_logs=rng.choice([0, 10240])),
            "raft_max_snapshots": rng.choice([1, 5]),
        }
        self.running: dict[PeerID, tuple[trio.CancelScope, trio.Event]] = {}
        self.acknowledged: set[str] = set()
        for disk in world.disks.values():
            disk.sync_directory("/")

    async def start(self, peer: PeerID) -> None:
        if peer not in self.running:
            await self.nursery.start(self._serve, peer)

    async def _serve(self, peer: PeerID, task_status) -> None:
        first, given = FOUNDERS if peer in FOUNDERS else None, self.given.get(peer, ())
        scope, has_ended = self.running[peer] = trio.CancelScope(), trio.Event()
        state = PinState(map(pin_named, given))
        try:
            with scope:
                async with self.world.peer(peer, first, state=state, **self.settings):
                    task_status.started()
                    task_status = None
                    await trio.sleep_forever()
        except* LocalProtocolError:  # It is in a group if the peer is stopped at the same moment.
            assert peer in FOUNDERS
            assert given != self.usual, "a founder of the majority was stopped"
            if task_status:
                task_status.started()
        finally:
            del self.running[peer]
            has_ended.set()

    async def stop(self, peer: PeerID) -> None:
        if peer in self.running:
            scope, has_ended = self.running[peer]
            scope.cancel()
            await has_ended.wait()

    async def cut_power(self, peer: PeerID) -> None:
        self.isolate(peer)
        image = self.world.disks[peer].crash(self.rng)
        await self.stop(peer)
        self.world.disks[peer] = image
        self.world.network.heal()

    def isolate(self, peer: PeerID) -> None:
        self.world.network.isolate(ServerID(str(peer)))

    async def write(self, peer: PeerID) -> None:
        name = f"later {self.rng.random()}"
        await self.world.peers[peer].log_pin(pin_named(name), timeout_s=3)
        self.acknowledged.add(name)

    async def read(self, peer: PeerID, timeout_s: float = 3) -> None:
        await self.world.peers[peer].wait_for_sync(timeout_s=timeout_s)
        names: set[str] = set()
        with suppress(NoState):
            names = {each.name for each in self.world.peers[peer].state()}
        assert self.usual == {name for name in names if name.startswith("first")}
        assert self.acknowledged <= names

    async def add_joiner(self, peer: PeerID) -> None:
        await self.world.peers[peer].log_add_peer(self.rng.choice(JOINERS), timeout_s=3)

    async def step(self) -> None:
        peer, roll = self.rng.choice(FIVE_PEERS), self.rng.random()
        if peer not in self.running:
            await self.start(peer)
        elif roll < 0.2:
            await self.rng.choice([self.stop, self.cut_power])(peer)
        elif roll < 0.3:
            self.rng.choice([self.isolate, lambda _: self.world.network.heal()])(peer)
        else:
            with suppress(RaftError):
                await self.rng.choice([self.write, self.read, self.add_joiner])(peer)
        await trio.sleep(self.rng.choice([0, 0.01, 2]))


@pytest.mark.parametrize("seed", first_in_ci(20, range(400)))
async def test_every_member_has_the_first_pinset_of_the_majority(
    autojump_clock, monkeypatch, seed: int
) -> None:
    monkeypatch.setattr(_run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
    monkeypatch.setattr(_run, "_r", Random(seed))
    monkeypatch.setattr("raft_over_libp2p.raft.driver.SystemRandom", lambda: rng)
    rng = Random(seed)
    async with a_world(FIVE_PEERS) as world, trio.open_nursery() as nursery:
        run = Run(world, nursery, rng)
        for _ in range(STEPS):
            await run.step()

        world.network.heal()
        for peer in FIVE_PEERS:
            await run.start(peer)
        await trio.sleep(60)
        for peer in list(run.running):
            if run.usual is not None and peer in world.leader.peers():
                await run.read(peer, timeout_s=30)
        if run.usual is None:
            assert not run.acknowledged
            assert len(run.running.keys() & FOUNDERS) <= 2
        nursery.cancel_scope.cancel()
