"""Assemble the server of ``Raft.serve``: host, data folder, transport, founding and driver."""

import logging
import os
from collections.abc import AsyncIterator, Iterable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import trio

from raft_over_libp2p.addresses import addresses_of, founding_configuration
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.ready import Alarm, Role
from raft_over_libp2p.errors import RaftError
from raft_over_libp2p.raft.driver import Driver, run_driver
from raft_over_libp2p.raft.founding import Founding
from raft_over_libp2p.raft.named_founders import check_not_alone, guard_against_strangers
from raft_over_libp2p.raft.published import PublishedState
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.raft.state_machine import DecodingFSM
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.threads import check_trio
from raft_over_libp2p.transport.founders import Stage, answer_founders, ask_founder
from raft_over_libp2p.transport.libp2p_transport import Libp2pTransport
from raft_over_libp2p.transport.streams import Host, HostAdapter
from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.types import Configuration, ServerID

_log = logging.getLogger(__name__)


@asynccontextmanager
async def serve_driver(
    host: Host,
    folder: str | os.PathLike[str],
    fsm: DecodingFSM[Any, Any, Any],
    founders: Iterable[object],
    config: RaftConfig | None,
) -> AsyncIterator[Driver]:
    """Run a driver until the block ends, and then hand over its leadership.

    The driver is shielded from the cancellation of the block, so that it can still do that.
    """
    check_trio("Raft.serve", "use AsyncioRaft.serve or BlockingRaft.serve")
    first = founding_configuration(founders)
    scope = trio.CancelScope()

    async def run(task_status: trio.TaskStatus[Driver]) -> None:
        with scope:
            async with _open_driver(host, Path(folder), fsm, first, config) as driver:
                task_status.started(driver)
                await _log_alarms(driver.published)

    with single_error():
        async with trio.open_nursery() as nursery:
            driver: Driver = await nursery.start(run)
            scope.shield = driver.is_served = True
            try:
                yield driver
            except* RaftError:
                if not driver.failure:  # Otherwise the nursery raises the cause of these errors.
                    raise
            finally:
                with trio.CancelScope(shield=True):
                    await driver.stop("its block was left")


@asynccontextmanager
async def _open_driver(
    host: Host,
    folder: Path,
    fsm: DecodingFSM[Any, Any, Any],
    founders: Configuration,
    config: RaftConfig | None,
) -> AsyncIterator[Driver]:
    async def dial(peer: ServerID, timeout_s: float) -> None:
        known = addresses_of(driver.published.latest_configuration, peer)
        await adapter.dial_at(peer, known + addresses_of(founders, peer), timeout_s)

    async with AsyncExitStack() as stack:
        if isinstance(host, AbstractAsyncContextManager):
            host = await stack.enter_async_context(host)
        adapter = HostAdapter(host, dial)
        own_id = adapter.server_id
        founders = founders if founders.servers else Configuration.of_voters(own_id)
        config = guard_against_strangers(
            config or RaftConfig(), founders.ids, has_secret=adapter.is_private
        )
        folder.parent.mkdir(parents=True, exist_ok=True)
        stores = stack.enter_context(DataFolder.open(folder, own_id))
        transport = Libp2pTransport(host, TransportTiming.of(config), dial=dial)
        driver = Driver(stores, transport, fsm, config, fsm.codec)
        driver.host_claim.note_members(driver.published.members or founders.ids)
        stack.enter_context(driver.host_claim.held())
        check_not_alone(driver, founders.ids, "join")
        _explain_membership(driver, founders)
        founding = Founding(driver, founders, partial(ask_founder, adapter))
        stack.enter_context(answer_founders(adapter, founding.report))
        # A blank founder must learn first whether its cluster exists. Any other can ask in the background.
        may_start = founding.report().stage is not Stage.BOOTSTRAPPED and await founding.advance()
        async with run_driver(driver, after=None if may_start else founding.finish):
            yield driver


def _explain_membership(driver: Driver, founders: Configuration) -> None:
    """Log why the server will not form a cluster with ``founders``."""
    own_id = driver.folder.server_id
    if driver.standing.loss:
        _log.warning("%s", driver.standing.loss)
    elif not driver.published.members and not founders.has(own_id):
        _log.info("%s is not a founder, and waits until the leader calls join", own_id)


async def _log_alarms(published: PublishedState) -> None:
    """Log the faults that Raft reports, such as a failed snapshot, until the driver ends."""
    with published.observe(lambda observed: isinstance(observed, Alarm)) as alarms:
        async for alarm in alarms:
            # A leader still replicates to a removed server for a while, whose folder may be emptied.
            if isinstance(alarm, Alarm) and (
                published.role is not Role.LEADER or alarm.peer in {None, *published.members}
            ):
                _log.warning("%s", alarm.message)
