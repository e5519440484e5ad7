"""A cluster in memory, to test applications.

The servers run the real code, with a :class:`MemoryNetwork` and :class:`MemoryStores`. With trio's
autojump clock (``autojump_clock`` of pytest-trio), a minute of elections takes milliseconds::

    async def test_counter_survives_loss_of_leader(autojump_clock):
        async with memory_cluster(3, state_machine=Counter) as cluster:
            leader = await cluster.leader()
            await leader.raft.propose(5)
            await cluster.stop(leader)
            rest = await cluster.leader()
            assert 6 == await rest.raft.propose(1)

``seed`` determines all random numbers of the servers, but not the order in which trio runs tasks. The
time that ``apply`` receives follows trio's clock, so leases expire without waiting.
"""

import math
import random
import time
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial, wraps
from typing import Any, Final, cast

import trio

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.errors import LocalProtocolError, NotLeader, ProposalRefused
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.raft.state_machine import OpCodec, StateMachine
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster, has_existing_state
from raft_over_libp2p.storage.cluster_store import FOUNDER
from raft_over_libp2p.storage.memory import MemoryStores
from raft_over_libp2p.transport.boundary import causes_of
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.types import NO_INDEX, Configuration, Index, ServerID

_POLL_S: Final = 0.005
"""Interval to check the conditions of callers. With the autojump clock, polling takes no time."""

_OLD: Final = (
    "nursery",
    "network",
    "state_machine",
    "codec",
    "config",
    "seed",
    "failures",
    "tracer",
)


def accept_codec_and_config[Init: Callable[..., None]](init: Init) -> Init:
    """Let the constructor also take the arguments ``_OLD``. Their number tells the forms apart."""

    @wraps(init)
    def either_form(self: object, *args: Any, **named: Any) -> None:  # noqa: ANN401
        if len(args) + len(named) != len(_OLD):
            return init(self, *args, **named)
        named.update(zip(_OLD, args, strict=False))
        if named.pop("tracer") is not None:
            raise TypeError("the argument tracer was removed; use Raft.observe")
        warn_deprecated("MemoryCluster(codec, config)", "memory_cluster")
        codec, config = named.pop("codec"), named.pop("config")
        open_raft = partial(Raft.open, codec=codec, config=config, sync_inline=True)
        return init(self, open_raft=open_raft, **named)

    return cast("Init", either_form)


@dataclass(frozen=True, slots=True)
class _Run[Op, Machine: StateMachine[Any, Any, Any]]:
    raft: Raft[Op, Any]
    machine: Machine
    scope: trio.CancelScope
    is_over: trio.Event


class ClusterServer[Op, Machine: StateMachine[Any, Any, Any]]:
    """A server of a :class:`MemoryCluster`, running or stopped, with its stores."""

    def __init__(
        self,
        server_id: ServerID,
        initial_configuration: Configuration | None = None,
        *,
        founders: Configuration | None = None,
    ) -> None:
        if founders is not None:
            warn_deprecated("ClusterServer(founders)", "initial_configuration")
        self.server_id = server_id
        self.initial_configuration = initial_configuration or founders or Configuration()
        """The initial configuration. It is empty for a server that is added later."""
        self.stores = MemoryStores(server_id)
        """Set ``stores.log.failure`` to simulate a full or failed disk."""
        self.starts = 0
        """Number of starts."""
        self._run: _Run[Op, Machine] | None = None

    @property
    def is_running(self) -> bool:
        return self._run is not None

    @property
    def raft(self) -> Raft[Op, Any]:
        """The running server.

        Raises:
            LocalProtocolError: the server is stopped.

        """
        return self._running().raft

    @property
    def state_machine(self) -> Machine:
        """The current state machine. Each start creates a new one.

        Raises:
            LocalProtocolError: the server is stopped.

        """
        return self._running().machine

    @property
    def founders(self) -> Configuration:
        """Deprecated: use ``initial_configuration``."""
        warn_deprecated("ClusterServer.founders", "initial_configuration")
        return self.initial_configuration

    @founders.setter
    def founders(self, founders: Configuration) -> None:
        warn_deprecated("ClusterServer.founders", "initial_configuration")
        self.initial_configuration = founders

    def _running(self) -> _Run[Op, Machine]:
        if self._run is None:
            raise LocalProtocolError(f"{self.server_id} is stopped; start it first")
        return self._run

    def __repr__(self) -> str:
        return f"<{self.server_id}{'' if self.is_running else ', stopped'}>"


class MemoryCluster[Op, Machine: StateMachine[Any, Any, Any]]:
    """A cluster. Create it with :func:`memory_cluster`."""

    @accept_codec_and_config
    def __init__(
        self,
        nursery: trio.Nursery,
        network: MemoryNetwork,
        state_machine: Callable[[], Machine],
        open_raft: Callable[..., AbstractAsyncContextManager[Raft[Op, Any]]],
        seed: int,
        failures: list[Exception],
    ) -> None:
        self.network = network
        """Use this to interrupt or delay the messages between individual servers."""
        self.servers: dict[ServerID, ClusterServer[Op, Machine]] = {}
        self._failures = failures
        self._nursery = nursery
        self._make = state_machine
        self._open_raft = open_raft
        self._seed = seed

    @property
    def running(self) -> list[ClusterServer[Op, Machine]]:
        return [server for server in self.servers.values() if server.is_running]

    def others(self, server: ClusterServer[Op, Machine]) -> list[ClusterServer[Op, Machine]]:
        """Return all other running servers."""
        return [other for other in self.running if other is not server]

    async def leader(
        self,
        *,
        among: Iterable[ClusterServer[Op, Machine]] | None = None,
        timeout_s: float = 60.0,
    ) -> ClusterServer[Op, Machine]:
        """Wait until a majority of the voters knows the same leader, and return it.

        This considers only the servers in ``among``, by default all running ones. After a
        partition, pass the servers on one side, because the old leader on the other side may not
        have stepped down yet.
        """
        candidates = None if among is None else list(among)

        def leaders() -> list[ClusterServer[Op, Machine]]:
            return self._leaders(self.running if candidates is None else candidates)

        await self.wait_until(lambda: bool(leaders()), timeout_s=timeout_s)
        return leaders()[0]

    def _leaders(self, among: list[ClusterServer[Op, Machine]]) -> list[ClusterServer[Op, Machine]]:
        running = [server for server in among if server.is_running]
        leaders = []
        for server in [server for server in running if server.raft.is_leader]:
            configuration = server.raft.configuration()
            followers = [
                other
                for other in running
                if configuration.is_voter(other.server_id)
                and other.raft.leader() == server.server_id
                and other.raft.current_term == server.raft.current_term
            ]
            if len(followers) >= configuration.quorum():
                leaders.append(server)
        return leaders

    async def wait_until(self, condition: Callable[[], bool], *, timeout_s: float = 60.0) -> None:
        """Wait until ``condition`` returns True.

        Raises:
            trio.TooSlowError: it did not within ``timeout_s``.

        """
        with trio.fail_after(timeout_s):
            while not condition():  # noqa: ASYNC110 - see _POLL_S
                await trio.sleep(_POLL_S)

    async def catch_up(
        self, *, timeout_s: float = 60.0, among: Iterable[ClusterServer[Op, Machine]] | None = None
    ) -> Index:
        """Wait until all running members have applied every operation that was acknowledged.

        This needs a leader, because a restarted server applies nothing before it hears from one.
        Returns an index that all have applied. With the deprecated ``among``, the call waits only
        until those servers have applied what one of them has applied now.

        Raises:
            trio.TooSlowError: there was no leader within ``timeout_s``, or a member is cut off.

        """
        if among is not None:
            warn_deprecated("MemoryCluster.catch_up(among)", "catch_up() or wait_until")
            servers = list(among)
            newest = max((server.raft.applied_index for server in servers), default=NO_INDEX)
            await self.wait_until(
                lambda: all(server.raft.applied_index >= newest for server in servers),
                timeout_s=timeout_s,
            )
            return newest
        with trio.fail_after(timeout_s):
            index = None
            while index is None:
                leader = (await self.leader(timeout_s=math.inf)).raft
                with suppress(NotLeader, ProposalRefused):
                    index = await leader.read_index()
            for server in self.running:
                if leader.is_member(server.server_id):
                    await server.raft.wait_applied(index, timeout_s=math.inf)
            return index

    def partition(self, *groups: Iterable[ClusterServer[Op, Machine]]) -> None:
        """Drop all messages between different ``groups``, in addition to earlier partitions."""
        self.network.partition(*([server.server_id for server in group] for group in groups))

    def isolate(self, server: ClusterServer[Op, Machine]) -> None:
        """Drop all messages to and from ``server``."""
        self.network.isolate(server.server_id)

    def heal(self) -> None:
        """Undo all partitions."""
        self.network.heal()

    async def start(self, server: ClusterServer[Op, Machine]) -> None:
        """Start ``server`` from its stores, with a new state machine."""
        if server.is_running:
            raise LocalProtocolError(f"{server.server_id} is already running")
        await self._nursery.start(self._serve, server)

    async def stop(self, server: ClusterServer[Op, Machine]) -> None:
        """Stop ``server``. It keeps what it has written to its stores, as after a crash."""
        run = server._running()  # noqa: SLF001 - the two classes belong together
        run.scope.cancel()
        await run.is_over.wait()

    async def crash(self, server: ClusterServer[Op, Machine]) -> None:
        """Deprecated: use :meth:`stop`."""
        warn_deprecated("MemoryCluster.crash", "stop")
        await self.stop(server)

    async def restart(self, server: ClusterServer[Op, Machine]) -> None:
        """Stop ``server`` if it is running, and start it again."""
        if server.is_running:
            await self.stop(server)
        await self.start(server)

    async def add_server(self, name: str = "") -> ClusterServer[Op, Machine]:
        """Start a new server, which is not a member until ``Raft.add_voter``."""
        server_id = ServerID(name or f"n{len(self.servers) + 1}")
        if server_id in self.servers:
            raise LocalProtocolError(f"the server {server_id} exists already")
        return await self._add(server_id, Configuration())

    async def _add(
        self, server_id: ServerID, initial_configuration: Configuration
    ) -> ClusterServer[Op, Machine]:
        server: ClusterServer[Op, Machine] = ClusterServer(server_id, initial_configuration)
        self.servers[server_id] = server
        await self.start(server)
        return server

    async def _serve(
        self, server: ClusterServer[Op, Machine], *, task_status: trio.TaskStatus[None]
    ) -> None:
        is_over = trio.Event()
        server.starts += 1
        rng = random.Random(f"{self._seed} {server.server_id} {server.starts}")  # noqa: S311 - reproducible
        try:
            with trio.CancelScope() as scope:
                if server.initial_configuration.servers and not has_existing_state(server.stores):
                    bootstrap_cluster(server.stores, server.initial_configuration)
                    if server.starts == 1:  # Later, empty stores stand for a lost folder.
                        server.stores.cluster.save(FOUNDER)
                machine = self._make()
                async with self._open_raft(
                    folder=server.stores,
                    transport=self.network.transport(server.server_id),
                    state_machine=machine,
                    rng=rng,
                ) as raft:
                    server._run = _Run(raft, machine, scope, is_over)  # noqa: SLF001
                    task_status.started()
                    await trio.sleep_forever()
        except Exception as error:
            self._failures.append(error)
            raise
        except BaseExceptionGroup as group:
            # The server failed while it stopped.
            _, failed = group.split(trio.Cancelled)
            if failed is not None:
                self._failures.append(_innermost(failed))
            raise
        finally:
            server._run = None  # noqa: SLF001
            is_over.set()


def _innermost(group: BaseExceptionGroup[BaseException]) -> Exception:
    """Return the first error in ``group`` that is not a group itself."""
    error = causes_of(group)[0]
    return error if isinstance(error, Exception) else LocalProtocolError(repr(error))


@asynccontextmanager
async def memory_cluster[Machine: StateMachine[Any, Any, Any]](
    size: int,
    *,
    state_machine: Callable[[], Machine],
    codec: OpCodec[Any] | None = None,
    config: RaftConfig | None = None,
    seed: int = 0,
    delay_s: float = 0.001,
) -> AsyncIterator[MemoryCluster[Any, Machine]]:
    """Run a cluster of ``size`` voters with the IDs ``n1``, ``n2`` and so on, until the block ends.

    Args:
        size: number of voters.
        state_machine: called at each start of a server to create its state machine.
        codec: encodes operations; by default ``JSONCodec``.
        config: the settings of all servers.
        seed: determines the random numbers.
        delay_s: delay of each message.

    If a server fails, for example because its state machine raises an exception, the block is
    cancelled and raises that exception.
    """
    network = MemoryNetwork(delay_s=delay_s, timing=TransportTiming.of(config or RaftConfig()))
    initial_configuration = Configuration.of_voters(
        *(ServerID(f"n{n}") for n in range(1, size + 1))
    )
    offset_s = time.time() - trio.current_time()
    open_raft = partial(
        Raft.open,
        codec=codec,
        config=config,
        sync_inline=True,
        clock_ns=lambda: int((offset_s + trio.current_time()) * 1e9),
    )
    failures: list[Exception] = []
    try:
        with single_error():
            async with trio.open_nursery() as nursery:
                cluster: MemoryCluster[Any, Machine] = MemoryCluster(
                    nursery, network, state_machine, open_raft, seed, failures
                )
                for server_id in initial_configuration.ids:
                    await cluster._add(server_id, initial_configuration)  # noqa: SLF001 - see above
                try:
                    yield cluster
                finally:
                    nursery.cancel_scope.cancel()
    except Exception as error:
        # Other tasks failed because this server failed. Raise the original error.
        if failures and failures[0] is not error:
            raise failures[0] from error
        raise
