"""The connection between two libp2p servers fails while a snapshot is being sent."""

import random
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from raft_over_libp2p import limits
from raft_over_libp2p.host.host import open_swarm
from tests.support.raft.servers import LOOPBACK, introduce
from tests.unit.raft_over_libp2p.raft.libp2p_server import Blob, Libp2pServer

SIZE_BYTES = 24 * limits.MIB


@pytest.mark.slow
async def test_leader_sends_snapshot_again_after_its_connection_is_cut(tmp_path: Path) -> None:
    blob = random.Random(1).randbytes(SIZE_BYTES)
    secret = ClusterSecret.generate()
    async with AsyncExitStack() as stack:
        one, two = [
            await stack.enter_async_context(open_swarm(Identity.generate(), secret, [LOOPBACK]))
            for _ in range(2)
        ]
        introduce(one, two)
        leader = Libp2pServer(one, tmp_path / "leader", Blob(blob))
        late = Libp2pServer(two, tmp_path / "late", Blob())
        raft = await stack.enter_async_context(leader.open([leader.id]))
        await raft.wait_for_leader(timeout_s=10)
        await raft.apply(b"before", timeout_s=10)
        await raft.snapshot(timeout_s=10)
        behind = await stack.enter_async_context(late.open())
        await raft.add_nonvoter(late.id, timeout_s=10)
        with trio.fail_after(60):
            while raft.status().peers[late.id].snapshot_bytes_sent < SIZE_BYTES // 2:
                await trio.lowlevel.checkpoint()
            await late.cut()
            await raft.apply(b"meanwhile", timeout_s=10)
            while late.state.count < 2:
                await behind.changed()

        assert blob == late.state.blob
