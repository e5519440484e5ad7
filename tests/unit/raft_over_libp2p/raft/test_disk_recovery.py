"""The steps from a failed write to a new core, and the requests that arrive meanwhile."""

from unittest.mock import Mock

import pytest
import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import Persisted, RequestReceived, SpaceFreed
from raft_over_libp2p.core.messages import AppendEntriesRequest
from raft_over_libp2p.core.ready import Ready
from raft_over_libp2p.errors import DiskFull, DurabilityLost
from raft_over_libp2p.raft.disk_recovery import DISK_IS_FULL, PROBE_INTERVAL_S, DiskRecovery
from raft_over_libp2p.raft.inbox import Inbox
from raft_over_libp2p.raft.worker import Worker
from raft_over_libp2p.types import CallID, ServerID, Term, WriteID
from tests.unit.raft_over_libp2p.raft.cluster import running, wait_until_equal


class Rig:
    def __init__(self) -> None:
        self.refused: list[tuple[int, str]] = []
        self.inbox = Inbox(lambda calls, why: self.refused.extend((call, why) for call in calls))
        self.disk = Mock(spec=["next_generation", "load"])
        self.recovery = DiskRecovery(self.inbox, Worker(is_inline=True), self.disk.load)

    def receive(self, call: int) -> None:
        heartbeat = AppendEntriesRequest(term=Term(1), leader=ServerID("a"))
        self.inbox.deliver(RequestReceived(CallID(call), ServerID("a"), heartbeat))


@pytest.mark.parametrize("is_full_first", [False, True])
def test_full_disk_never_hides_a_failed_one(is_full_first: bool) -> None:
    recovery, errors = Rig().recovery, [DurabilityLost("fsync failed"), DiskFull("no space")]
    for error in reversed(errors) if is_full_first else errors:
        recovery.note_error(error)

    with pytest.raises(DurabilityLost):
        recovery.raise_if_fatal()


async def test_full_disk_blocks_the_driver_until_a_new_core_starts() -> None:
    rig = Rig()
    rig.recovery.note_error(DiskFull("no space"))
    assert rig.recovery.is_blocked()
    assert rig.inbox.has_work.is_set()

    rig.recovery.raise_if_fatal()
    rig.recovery.held = Ready()
    rig.recovery.begin(loses_commits=False)
    assert rig.recovery.is_blocked()

    rig.recovery.resume()
    assert not rig.recovery.is_blocked()
    assert rig.recovery.is_disk_full


async def test_new_core_gets_no_event_of_the_old_one_and_each_request_is_refused_once() -> None:
    rig = Rig()
    rig.receive(1)
    rig.inbox.take()  # The old core has this request.
    rig.receive(2)
    rig.inbox.deliver(Persisted(WriteID(1)))

    rig.recovery.begin(loses_commits=True)
    rig.recovery.begin(loses_commits=False)

    assert [] == rig.inbox.take()
    assert [(1, DISK_IS_FULL), (2, DISK_IS_FULL)] == sorted(rig.refused)
    assert rig.recovery.has_lost_commits


async def test_only_requests_are_refused_during_a_wait_for_the_disk(autojump_clock) -> None:
    rig = Rig()
    async with rig.inbox.refusing_requests("busy"):
        rig.receive(1)
        rig.inbox.deliver(Persisted(WriteID(1)))
        await trio.sleep(3 * limits.MAX_REQUEST_WAIT_S)

    assert [(1, "busy")] == rig.refused
    assert [Persisted(WriteID(1))] == rig.inbox.take()


async def test_queued_writes_are_discarded_before_the_log_is_read() -> None:
    rig = Rig()

    assert await rig.recovery.reload(rig.disk) is rig.disk.load.return_value
    assert ["next_generation", "load"] == [name for name, *_ in rig.disk.mock_calls]


async def test_disk_without_space_for_a_new_core_is_tried_after_a_pause(autojump_clock) -> None:
    rig, began = Rig(), trio.current_time()
    rig.disk.load.side_effect = DiskFull("no space")

    assert await rig.recovery.reload(rig.disk) is None
    assert began + PROBE_INTERVAL_S == trio.current_time()


async def test_full_disk_is_probed_once_in_each_interval_until_it_has_space(autojump_clock) -> None:
    rig = Rig()
    rig.recovery.begin(loses_commits=False)

    due = [rig.recovery.take_probe(n * PROBE_INTERVAL_S) for n in (0.5, 1, 1.5, 2)]
    rig.recovery.note_space()

    assert [False, True, False, True] == due
    assert not rig.recovery.is_disk_full
    assert not rig.recovery.take_probe(9 * PROBE_INTERVAL_S)
    assert [SpaceFreed()] == rig.inbox.take()


async def test_server_leads_again_after_a_full_disk_and_repeats_no_entry(autojump_clock) -> None:
    async with running(1) as cluster:
        node = await cluster.leader()
        await node.raft.apply(b"a")
        node.raft._driver.recovery.note_error(DiskFull("no space"))
        await node.raft.changed()
        assert node.raft.is_disk_full

        await (await cluster.leader()).raft.apply(b"b")

        await wait_until_equal([node], [b"a", b"b"])


async def test_follower_learns_a_commit_again_that_it_lost_with_its_core(
    autojump_clock, monkeypatch
) -> None:
    async with running() as cluster:
        leader = await cluster.leader()
        follower = cluster.followers(leader)[0]
        with monkeypatch.context() as database:
            database.setattr(follower.raft._driver, "_has_room", lambda: False)
            index = await leader.raft.barrier()
            await leader.raft.apply(b"a")
            await trio.sleep(1)  # The leader is idle from now on.
            assert follower.raft.applied_index <= index < follower.raft.commit_index
            follower.raft._driver.recovery.note_error(DiskFull("no space"))

        await wait_until_equal([follower], [b"a"])


def test_dropped_core_blocks_the_driver_without_a_storage_error() -> None:
    recovery = Rig().recovery
    recovery.drop_reason = "shutdown was called"

    assert recovery.is_blocked()
