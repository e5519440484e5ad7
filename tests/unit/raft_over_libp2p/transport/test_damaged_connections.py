"""No error of one connection ends a peer. A proxy damages the bytes at each stage of a connection."""

import itertools
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest
import trio
from libp2p.abc import IHost

from keys import ClusterSecret, Identity
from node import Consensus, ConsensusConfig
from pinstate import Pin
from pinstate.cid import raw_sha256_cid
from raft_over_libp2p import RaftConfig, RaftError
from raft_over_libp2p.host import open_swarm
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.transport.boundary import Boundary, describe
from raft_over_libp2p.transport.streams import (
    HostAdapter,
    PeerUnreachable,
    RaftStream,
    StreamBroken,
)
from tests.support.long_cases import first_in_ci
from tests.support.raft.hosts import (
    OWN_KINDS,
    STOCK_KINDS,
    closes_sockets,  # noqa: F401
    id_of,
    running_host,
)
from tests.support.raft.servers import LOOPBACK
from tests.unit.raft_over_libp2p.transport.echoes import LONG_S, MESSAGE, SHORT_S, echo
from tests.unit.raft_over_libp2p.transport.proxy import FAULTS, Damage, Proxy, proxy_to

log = logging.getLogger(__name__)
log.setLevel(logging.INFO)  # The report of a failure shows each damage.

each_seed = pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))]
)


def draw(rng: Random, fault: str, sizes: list[int]) -> Damage:
    """Return a damage within ``sizes``, the bytes in each direction."""
    direction = rng.choice([each for each in (0, 1) if sizes[each]])
    return Damage(fault, direction, rng.randrange(sizes[direction]), 1 << rng.randrange(8))


@dataclass
class Caller:
    """The stages of a call through the proxy."""

    adapter: HostAdapter
    called: IHost
    proxy: Proxy
    timeout_s: float = LONG_S
    stream: RaftStream | None = None

    async def connect(self) -> None:
        await self.adapter.connect(id_of(self.called), self.timeout_s)

    async def open(self) -> None:
        self.stream = await self.adapter.open_stream(
            id_of(self.called), self.timeout_s, is_lazy=False
        )

    async def exchange(self) -> None:
        await self.stream.write(MESSAGE, self.timeout_s)
        received = b""
        with trio.fail_after(self.timeout_s):
            while len(received) < len(MESSAGE):
                if not (data := await self.stream.read()):
                    raise StreamBroken("it ended early")
                received += data
                assert MESSAGE.startswith(received)

    async def close(self) -> None:
        await self.stream.close_write()
        with trio.fail_after(self.timeout_s), suppress(StreamBroken):  # QUIC may report a reset.
            assert b"" == await self.stream.read()
        await self.stream.close()


STAGES = (Caller.connect, Caller.open, Caller.exchange, Caller.close)


def dial_through(proxy: Proxy, host: IHost) -> Callable[[str, float], Awaitable[None]]:
    async def dial(peer: str, timeout_s: float) -> None:
        adapter = HostAdapter(host)
        for known in host.get_peerstore().peer_ids():
            host.get_peerstore().clear_addrs(known)  # Identify names the direct address.
        await adapter.dial_at(peer, [proxy.address], timeout_s)

    return dial


@asynccontextmanager
async def caller_on(kind: str) -> AsyncIterator[Caller]:
    async with running_host(kind) as one, running_host(kind) as two, proxy_to(two) as proxy:
        HostAdapter(two).serve(echo)
        yield Caller(HostAdapter(one, dial_through(proxy, one)), two, proxy)


async def sizes_of_stages(kind: str) -> dict[object, list[int]]:
    sizes = {}
    async with caller_on(kind) as caller:
        for stage in STAGES:
            caller.proxy.passed_bytes = sizes[stage] = [0, 0]
            await stage(caller)
    return sizes


@pytest.mark.slow
@each_seed
@pytest.mark.parametrize("kind", [*STOCK_KINDS, *OWN_KINDS])
async def test_damage_at_each_stage_raises_only_our_errors(kind: str, seed: int) -> None:
    """Both hosts go on, no wrong byte is read, and a later call works."""
    rng, sizes = Random(f"{kind} {seed}"), await sizes_of_stages(kind)
    cases = [(s, draw(rng, fault, sizes[s])) for s, fault in itertools.product(STAGES, FAULTS)]
    # All cases run in one event loop, and stock py-libp2p hosts are CPU-heavy. With twelve cases at
    # once, a slow machine answers later than ``SHORT_S``, so healthy connections time out or are closed.
    at_once = trio.CapacityLimiter(2 if kind in STOCK_KINDS else len(cases))

    async def run(damaged: object, damage: Damage) -> None:
        log.info("%s: %s", damaged.__name__, damage)
        async with at_once, caller_on(kind) as caller:
            with suppress(PeerUnreachable, StreamBroken, trio.TooSlowError):
                for stage in STAGES:
                    if stage is damaged:
                        caller.proxy.damage, caller.timeout_s = damage, SHORT_S
                    await stage(caller)
            if caller.stream is not None:
                await caller.stream.reset()
            caller.proxy.damage, caller.timeout_s = None, LONG_S
            with trio.fail_after(LONG_S):
                while True:  # The transport does the same after a call has timed out.
                    await caller.adapter.close_dead_connections(id_of(caller.called), SHORT_S)
                    with suppress(PeerUnreachable, StreamBroken, trio.TooSlowError):
                        caller.timeout_s = 2 * SHORT_S
                        for stage in STAGES:
                            await stage(caller)
                        break

    async with trio.open_nursery() as nursery:
        for case in cases:
            nursery.start_soon(run, *case)

    # The traffic of identify makes the sizes vary, so a late offset may be missed.
    assert len(cases) / 2 < sum(damage.has_happened.is_set() for _, damage in cases)


@pytest.mark.slow
@each_seed
@pytest.mark.parametrize("probe", ["identify", "check_address", "check_address, connected"])
async def test_damaged_probe_raises_only_dial_failed(probe: str, seed: int) -> None:
    """``--founders`` identifies the peers at its addresses, and a leader checks each new address."""
    rng = Random(f"{probe} {seed}")
    secret = ClusterSecret.generate() if seed % 2 else None
    async with (
        open_swarm(Identity.generate(), secret) as one,
        open_swarm(Identity.generate(), secret, [LOOPBACK]) as two,
        proxy_to(two.host) as proxy,
    ):

        async def ask(timeout_s: float) -> None:
            if probe == "identify":
                assert two.peer_id == await one.identify(proxy.address, timeout_s=timeout_s)
            else:
                await one.check_address(two.peer_id, proxy.address, timeout_s=timeout_s)
            if probe == "check_address":
                for connection in one.host.get_network().get_connections():
                    await connection.muxed_conn.close()

        if probe.endswith("connected"):
            await one.connect(two.peer_id, two.listen_addrs, timeout_s=LONG_S)
        await ask(LONG_S)
        sizes, failures = list(proxy.passed_bytes), 0
        for fault in ["flip"] * 14 + ["cut"] * 8 + ["stall"] * 2:
            proxy.damage = draw(rng, fault, sizes)
            log.info("%s", proxy.damage)
            try:
                await ask(0.3)
            except DialFailed:
                failures += 1
        proxy.damage = None

        await ask(LONG_S)
        assert 0 < failures


@pytest.mark.slow
@pytest.mark.timeout(150)
@each_seed
@pytest.mark.parametrize("kind", first_in_ci(1, [*STOCK_KINDS, "own-secret"]))
async def test_cluster_commits_after_each_damage(kind: str, seed: int, tmp_path: Path) -> None:
    rng = Random(f"{kind} {seed}")
    raft = RaftConfig(heartbeat_timeout_s=0.5, election_timeout_s=0.5)
    config = ConsensusConfig(network_timeout_s=SHORT_S, dial_timeout_s=SHORT_S, raft=raft)

    async def never_dial(_peer: str, _timeout_s: float) -> None:
        raise PeerUnreachable("only the other peer dials")

    async def commit(peer: Consensus, name: str) -> None:
        pin = Pin.of(raw_sha256_cid(name.encode()))
        with trio.fail_after(2 * LONG_S):
            while True:
                with suppress(RaftError):
                    return await peer.log_pin(pin, timeout_s=SHORT_S)
                await trio.sleep(0.05)

    async with running_host(kind) as one, running_host(kind) as two, proxy_to(two) as proxy:
        # A stock host without a connection dials its peers directly. No damage would reach that connection.
        for host in (one, two):
            await host.get_network().auto_connector.stop()
        founders, dial = [id_of(one), id_of(two)], dial_through(proxy, one)
        async with (
            Consensus.open(founders, one, tmp_path / "one", config=config, dial=dial) as first,
            Consensus.open(founders, two, tmp_path / "two", config=config, dial=never_dial) as last,
        ):
            await commit(first, "before")
            for fault in FAULTS:
                proxy.damage = damage = draw(rng, fault, [500, 500])
                log.info("%s", damage)
                await commit(rng.choice([first, last]), f"during a {fault}")
                await damage.has_happened.wait()
                await commit(rng.choice([first, last]), f"after a {fault}")

            assert 7 == max(len(first.state()), len(last.state()))


OURS = Boundary(lambda error: StreamBroken(describe(error)))


@pytest.mark.parametrize(
    "error", [AssertionError("why"), ExceptionGroup("", [ExceptionGroup("", [KeyError("why")])])]
)
def test_boundary_turns_each_error_into_ours(error: Exception) -> None:
    with pytest.raises(StreamBroken, match="why"), OURS:
        raise error


async def test_boundary_drops_an_error_that_comes_with_a_cancellation() -> None:
    with trio.CancelScope() as scope, OURS:
        scope.cancel()
        try:
            await trio.lowlevel.checkpoint()
        except trio.Cancelled as cancelled:
            raise BaseExceptionGroup("", [cancelled, RuntimeError()]) from None

    assert scope.cancelled_caught


async def test_cancellation_that_passes_a_boundary_is_in_no_reference_cycle() -> None:
    with trio.CancelScope() as scope:
        scope.cancel()
        try:
            await trio.lowlevel.checkpoint()
        except trio.Cancelled as cancelled:
            with pytest.raises(BaseExceptionGroup) as raised, OURS:
                raise BaseExceptionGroup("", [cancelled, RuntimeError()]) from None

    [boundary] = [entry for entry in raised.traceback if entry.name == "__exit__"]
    assert raised.value not in boundary.locals.values()
