"""A restarted server uses a leader's snapshot only if the core has adopted it."""

from dataclasses import replace

import pytest
import trio

from raft_over_libp2p.core.events import RequestReceived
from raft_over_libp2p.core.messages import AppendEntriesRequest
from raft_over_libp2p.core.ready import Call
from raft_over_libp2p.errors import DurabilityLost
from raft_over_libp2p.types import CallID, ServerID, Term
from tests.unit.raft_over_libp2p.core.solo import snapshot
from tests.unit.raft_over_libp2p.raft.cluster import running, wait_until_equal
from tests.unit.raft_over_libp2p.raft.steps import FIRST_CALL, send_snapshot


async def test_a_snapshot_overtaken_by_a_new_leader_is_gone_after_a_restart(autojump_clock) -> None:
    """The new leader may have committed entries that the snapshot lacks."""
    async with running() as cluster:
        leader = await cluster.leader()
        await leader.raft.apply(b"acknowledged", timeout_s=5)
        follower, rival = cluster.followers(leader)
        await wait_until_equal([follower], [b"acknowledged"])
        cluster.network.isolate(follower.server_id)
        decode = follower.fsm.decode_snapshot

        def overtaken(chunks):  # type: ignore[no-untyped-def]
            heartbeat = AppendEntriesRequest(
                term=Term(follower.raft.current_term + 1), leader=rival.server_id
            )
            call = CallID(FIRST_CALL + 1)
            follower.raft._driver.inbox.deliver(RequestReceived(call, rival.server_id, heartbeat))
            return decode(chunks)

        follower.fsm.decode_snapshot = overtaken  # type: ignore[method-assign]
        send_snapshot(follower, leader.server_id, cluster)
        await trio.sleep(0.1)

        assert [b"acknowledged"] == follower.fsm.applied
        assert follower.fs.listdir("/peer/raft/snapshots") == []


async def test_an_adopted_snapshot_is_what_a_restart_begins_with(autojump_clock) -> None:
    async with running() as cluster:
        leader = await cluster.leader()
        follower = cluster.followers(leader)[0]
        cluster.network.isolate(follower.server_id)
        send_snapshot(follower, leader.server_id, cluster)
        await trio.sleep(0.1)
        assert [b"IMPORTED"] == follower.fsm.applied
    async with follower.open(cluster.network, cluster.config):
        assert [b"IMPORTED"] == follower.fsm.applied


async def test_a_server_stops_if_a_snapshot_cannot_get_its_name(autojump_clock) -> None:
    with pytest.RaisesGroup(DurabilityLost, flatten_subgroups=True, allow_unwrapped=True):
        async with running() as cluster:
            leader = await cluster.leader()
            follower = cluster.followers(leader)[0]
            cluster.network.isolate(follower.server_id)
            decode = follower.fsm.decode_snapshot

            def then_the_disk_fails(chunks):  # type: ignore[no-untyped-def]
                follower.fs.failing_syncs = {follower.fs.syncs + 1}
                return decode(chunks)

            follower.fsm.decode_snapshot = then_the_disk_fails  # type: ignore[method-assign]
            send_snapshot(follower, leader.server_id, cluster)
            await trio.sleep(1)


@pytest.mark.slow
async def test_a_leader_lists_no_snapshots_to_address_one(autojump_clock, monkeypatch) -> None:
    """A listing reads files, and the event loop would wait for them."""
    async with running() as cluster:
        leader = await cluster.leader()
        await leader.raft.apply(b"first", timeout_s=5)
        index = await leader.raft.snapshot()
        driver = leader.raft._driver
        [info] = driver.folder.snapshots.list()
        request = replace(snapshot(info.meta.term, (index, info.meta.term)), size_bytes=0)
        with monkeypatch.context() as patched:
            patched.setattr(driver.folder.snapshots, "list", pytest.fail)
            sized = driver.snapshots.with_size(Call(CallID(1), ServerID("n9"), request))
        assert sized.request.size_bytes == info.size_bytes
