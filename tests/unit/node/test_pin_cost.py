"""The work of a pin in a cluster of three, counted on a virtual clock. It must not grow by a fifth.

One client sends pins one after another. The counts include the work that follows the last response, and
what the members do unasked meanwhile. They leave out the sockets, the HTTP server and the log's thread,
which the simulation replaces. If a change lowers a count, lower it here, so that the gain stays.
"""

import sqlite3
from collections import Counter
from collections.abc import Iterator
from functools import partial
from unittest.mock import patch

import pytest
import trio

from pinstate.cid import cid_text
from tests.simulation.content import seams
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.network import Host
from tests.simulation.content.stage import lone_block, scenario
from tests.support.kubo.model import KuboModel

PINS = 120
KINDS = ("messages", "task steps", "SQLite statements", "Kubo calls")
COUNTS = {
    ("leader", -1): (3.35, 32.89, 7.09, 1.17),
    ("follower", -1): (5.55, 41.87, 8.48, 1.3),
    ("leader", 2): (4.53, 51.23, 12.7, 3.62),
    ("follower", 2): (7.03, 60.45, 13.61, 3.88),
}
"""For each pin, by the member that is asked and the replication factor."""
_SETTLE_S = 6


class Counts(trio.abc.Instrument):
    def __init__(self) -> None:
        self.of: Counter[str] = Counter()

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        del task
        self.of["task steps"] += 1


@pytest.fixture
def counts() -> Iterator[Counts]:
    counts = Counts()
    send, open_stream, run = Host.send, Host.open_stream, KuboModel.run

    class Connection(sqlite3.Connection):
        """Counts a statement once, however many rows it takes."""

        def execute(self, *arguments):
            counts.of["SQLite statements"] += 1
            return super().execute(*arguments)

        def executemany(self, *arguments):
            counts.of["SQLite statements"] += 1
            return super().executemany(*arguments)

    def send_counted(host: Host, outputs) -> None:
        counts.of["messages"] += len(outputs)
        send(host, outputs)

    def open_counted(*arguments):
        counts.of["messages"] += 2  # An RPC has a stream of its own, for its request and its reply.
        return open_stream(*arguments)

    def run_counted(*arguments, **options):
        counts.of["Kubo calls"] += 1
        return run(*arguments, **options)

    with (
        patch("sqlite3.connect", partial(sqlite3.connect, factory=Connection)),
        patch.multiple(Host, send=send_counted, open_stream=open_counted),
        patch.object(KuboModel, "run", run_counted),
        patch.object(seams, "_THREAD_S", 0.001),
    ):
        yield counts


@pytest.mark.parametrize(("role", "factor"), COUNTS)
@scenario(
    is_quick=True,
    size=3,
    has_database=True,
    max_append_entries=64,
    pin_recover_interval_s=720,
    state_sync_interval_s=300,
)
async def test_work_of_a_pin_stays_within_a_fifth(
    cluster: Cluster, counts: Counts, role: str, factor: int
) -> None:
    follower, _, leader = sorted(cluster.machines, key=lambda m: m.backend.consensus.raft.is_leader)
    asked = leader if role == "leader" else follower
    first, *cids = [lone_block(b"counted %d" % number) for number in range(PINS + 1)]

    async def pin(cids: list[bytes]) -> None:
        for cid in cids:
            for machine in cluster.machines:
                machine.kubo._store(cid, BLOCKS[cid][cid])
            reply = await asked.request(f"POST /pins/{cid_text(cid)}?replication={factor}")
            assert reply.is_success, reply
        await trio.sleep(_SETTLE_S)

    await pin([first])
    counts.of.clear()
    trio.lowlevel.add_instrument(counts)
    await pin(cids)

    copies = {sum(cid in machine.kubo.pins for machine in cluster.machines) for cid in cids}
    assert {3 if factor < 0 else factor} == copies
    found = [round(counts.of[kind] / PINS, 2) for kind in KINDS]
    for kind, count, known in zip(KINDS, found, COUNTS[role, factor], strict=True):
        assert known / 2 < count < known * 1.2, f"{kind}; all counts: {found}"
