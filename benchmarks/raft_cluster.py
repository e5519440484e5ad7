"""Clusters of one contender, with a process for each peer. The clients run inside a peer."""

import hashlib
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import zip_longest
from typing import Final

import trio

from benchmarks.contenders import Contender
from benchmarks.http_load import random_cid
from benchmarks.plan import Plan, scratch_folder
from benchmarks.validity import SETTLE_S, InvalidRun, State, check_states
from tests.support.processes.daemons import free_ports
from tests.support.processes.namespaces import Namespace
from tests.support.processes.peer_process import PeerOptions, PeerProcess, id_of, open_peers
from tests.support.processes.python_peer.load_meter import Figures

_PAYLOAD_BYTES: Final = 128
_BATCH_ENTRIES: Final = 50
_WRITERS: Final = 64
_COMPARED_ENTRIES: Final = 100
_POLL_S: Final = 0.005
_EVERYWHERE: Final = {"replication_factor_min": -1, "replication_factor_max": -1}
_SECRET: Final = "5a" * 32
_OPTIONS: Final = PeerOptions(
    record=False,
    heartbeat_timeout="1s",
    election_timeout="1s",
    leader_lease_timeout="500ms",
    commit_timeout="50ms",
    # A peer that installs a snapshot forgets its number of applied commands.
    snapshot_interval="1h",
)
"""The timeouts are hashicorp/raft's defaults."""


class RaftCluster:
    """Writes to a cluster, and counts the acknowledged writes."""

    def __init__(self, contender: Contender, peers: Sequence[PeerProcess]) -> None:
        self._contender = contender
        self._peers = peers
        self._acknowledged = 0

    @property
    def running(self) -> list[PeerProcess]:
        return [peer for peer in self._peers if peer.is_running]

    async def leader(self) -> PeerProcess:
        """Wait until a peer is the leader, and return that peer."""
        with trio.move_on_after(SETTLE_S):
            while True:
                for peer in self.running:
                    if (await peer.ask("status"))["state"] == "Leader":
                        return peer
                await trio.sleep(_POLL_S)
        raise InvalidRun(f"{self._contender}: no leader was elected within {SETTLE_S:g} s")

    async def follower(self) -> PeerProcess:
        leader = await self.leader()
        return next(peer for peer in self.running if peer is not leader)

    async def commit(self, entries: int = 1) -> None:
        """Commit ``entries`` with many writers. Go batches only the proposals of different writers."""
        leader = await self.leader()
        writers = trio.Semaphore(_WRITERS)

        async def write(count: int) -> None:
            async with writers:
                await leader.apply(*[os.urandom(_PAYLOAD_BYTES)] * count)

        async with trio.open_nursery() as nursery:
            for done in range(0, entries, _BATCH_ENTRIES):
                nursery.start_soon(write, min(_BATCH_ENTRIES, entries - done))
        self._acknowledged += entries

    async def load(
        self, in_flight: int, warm_up_s: float, seconds: float, peer: PeerProcess | None = None
    ) -> Figures:
        """Run a closed loop in ``peer`` or in the leader. Then wait until all have applied its writes."""
        # Thousands of clients take time to start, and their writes finish in bursts.
        shortest_s = in_flight / 4096
        warm_up_s, seconds = max(warm_up_s, shortest_s / 2), max(seconds, shortest_s)
        figures: Figures = await (peer or await self.leader()).ask(
            "bench",
            warm_up_s + seconds + SETTLE_S,
            warm_up_s=warm_up_s,
            seconds=seconds,
            bytes=_PAYLOAD_BYTES,
            in_flight=in_flight,
        )
        self._acknowledged += figures["commits"]
        await self.check()
        return figures

    async def accept_unknown_outcomes(self) -> None:
        """Count the failed writes that were committed as acknowledged."""
        await self.commit()
        state = await (await self.leader()).ask("state")
        self._acknowledged = max(self._acknowledged, state["count"])

    async def check(self) -> None:
        """Raise ``InvalidRun`` unless all running peers apply exactly the acknowledged writes."""
        states = [await self._final_state(peer) for peer in self.running]
        check_states(self._contender.name, states, self._acknowledged)

    async def _final_state(self, peer: PeerProcess) -> State:
        state = await peer.ask("state")
        with trio.move_on_after(SETTLE_S):
            while state["count"] < self._acknowledged:
                await trio.sleep(10 * _POLL_S)
                state = await peer.ask("state")
        if self._contender.is_library:
            return State(state["count"], state["digest"])
        # The state of a test peer is only a counter, so compare entries near the end of the log.
        last = self._acknowledged
        entries = await peer.dump(max(1, last - _COMPARED_ENTRIES), last)
        contents = [(entry.index, entry.term, entry.data) for entry in entries]
        return State(state["count"], hashlib.sha256(repr(contents).encode()).hexdigest())


class _PinCluster(RaftCluster):
    """Peers with IPFS Cluster's consensus component. Each write is a new pin."""

    async def commit(self, entries: int = 1) -> None:
        leader = await self.leader()
        for _ in range(entries):
            await leader.ask("log_pin", pin={"cid": random_cid().decode(), **_EVERYWHERE})
            self._acknowledged += 1

    async def _final_state(self, peer: PeerProcess) -> State:
        pins = (await peer.ask("pinset"))["pins"]
        with trio.move_on_after(SETTLE_S):
            while len(pins) < self._acknowledged:
                await trio.sleep(10 * _POLL_S)
                pins = (await peer.ask("pinset"))["pins"]
        stored = "".join(sorted(pin["stored"] for pin in pins))
        return State(len(pins), hashlib.sha256(stored.encode()).hexdigest())


@asynccontextmanager
async def open_cluster(
    contender: Contender,
    plan: Plan,
    size: int = 3,
    namespaces: Sequence[Namespace] = (),
    *,
    may_fork: bool = False,
    has_pins: bool = False,
    **timeouts: str,
) -> AsyncIterator[RaftCluster]:
    """Run a new cluster on loopback, or in ``namespaces``. Check its states when the block ends."""
    command = contender.command()
    names = [f"{contender} {number + 1}" for number in range(size)]
    secret = _SECRET if plan.private_network else None
    options = replace(_OPTIONS, voters=[id_of(name) for name in names], secret=secret, **timeouts)
    options = replace(options, mode="cluster") if has_pins else options
    with scratch_folder() as folder:
        async with open_peers() as make:
            peers = []
            for name, port, home in zip_longest(names, free_ports(size), namespaces):
                peer = make(
                    name, command, folder / name, options, namespace=home, may_fork=may_fork
                )
                peer.addresses = [f"/ip4/{home.address if home else '127.0.0.1'}/tcp/{port}"]
                peers.append(peer)
            await _start(peers)
            cluster = (_PinCluster if has_pins else RaftCluster)(contender, peers)
            await cluster.commit()
            await cluster.check()
            yield cluster
            await cluster.check()


async def _start(peers: Sequence[PeerProcess]) -> None:
    async with trio.open_nursery() as nursery:
        for peer in peers:
            for other in peers:
                if other is not peer:
                    peer.remember(other.id, other.address)
            nursery.start_soon(peer.start)
