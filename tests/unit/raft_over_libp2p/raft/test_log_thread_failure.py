"""A failure of the log's disk or thread stops the server with an error that gives the reason."""

import random
import struct
from collections.abc import Callable, Sequence

import pytest
import trio
import trio.testing

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import DiskFull, DurabilityLost, OutcomeUnknown, ProposalRefused
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.memory import MemoryLog, MemoryStores
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.types import Configuration, Index, LogEntry
from tests.unit.raft_over_libp2p.raft.cluster import IDS, ListFSM, running

FAST = RaftConfig(heartbeat_timeout_s=0.05, election_timeout_s=0.05, leader_lease_timeout_s=0.05)


class FailingLog(MemoryLog):
    """A log that raises ``error`` for the entry b"bad", as after a bug or without free memory."""

    def __init__(self, error: BaseException) -> None:
        super().__init__()
        self.error = error

    def write(self, truncate_from: Index | None, entries: Sequence[LogEntry]) -> None:
        if any(entry.data == b"bad" for entry in entries):
            raise self.error
        super().write(truncate_from, entries)


@pytest.mark.parametrize(
    "error", [MemoryError(), struct.error("int too large"), KeyError("a bug"), SystemExit(1)]
)
async def test_any_exception_in_the_log_thread_stops_the_server_like_a_failed_write(
    error: BaseException,
) -> None:
    stores = MemoryStores(IDS[0])
    stores.log = FailingLog(error)
    bootstrap_cluster(stores, Configuration.of_voters(IDS[0]))
    servers: list[Raft[bytes, int]] = []
    outcomes: list[Exception] = []

    async def apply_bad() -> None:
        try:
            await servers[0].apply(b"bad", timeout_s=30)
        except (OutcomeUnknown, ProposalRefused) as refusal:
            outcomes.append(refusal)

    async def run(callers: trio.Nursery) -> None:
        async with Raft.open_fsm(
            folder=stores,
            transport=MemoryNetwork().transport(IDS[0]),
            fsm=ListFSM(),
            config=FAST,
            rng=random.Random(1),
        ) as raft:
            await raft.wait_for_leader(timeout_s=5)
            servers.append(raft)
            callers.start_soon(apply_bad)
            await trio.sleep_forever()

    with trio.fail_after(10):
        async with trio.open_nursery() as callers:
            with pytest.raises(DurabilityLost, match="writing the log failed") as caught:
                await run(callers)

    assert error is caught.value.__cause__
    assert [OutcomeUnknown] == list(map(type, outcomes))
    assert "writing the log failed" in str(outcomes[0])
    with pytest.raises(ProposalRefused, match="writing the log failed"):
        await servers[0].apply(b"later", timeout_s=5)


async def stopped_by(report: Callable[[Driver], None]) -> None:
    """Run a server until the failures that ``report`` reports stop it."""
    async with running(1) as cluster:
        report((await cluster.leader()).raft._driver)
        await trio.sleep(10)


async def test_a_failed_disk_is_not_hidden_by_a_full_one_that_is_reported_after_it(
    autojump_clock: trio.testing.MockClock,
) -> None:
    def report(driver: Driver) -> None:
        driver.recovery.note_error(DurabilityLost("fsync failed"))
        driver.recovery.note_error(DiskFull("no space"))

    with pytest.raises(DurabilityLost, match="fsync failed"):
        await stopped_by(report)


async def test_a_write_that_fails_after_its_core_was_given_up_still_stops_the_server(
    autojump_clock: trio.testing.MockClock,
) -> None:
    def report(driver: Driver) -> None:
        driver.disk_writer._report(-1, DurabilityLost("fsync failed"))

    with pytest.raises(DurabilityLost, match="fsync failed"):
        await stopped_by(report)
