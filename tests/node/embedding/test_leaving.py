"""An embedded peer with ``leave_on_shutdown``, with real connections and folders."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from node import ClusterPeer
from node.peers.returning import KEPT_LOGS
from tests.node.embedding.peers import SetStore, cid, local

pytestmark = pytest.mark.slow


async def test_a_peer_leaves_only_at_an_orderly_end_and_returns_with_its_content(
    tmp_path: Path,
) -> None:
    folder, store = tmp_path / "leaving", SetStore()
    settings = {"cluster.leave_on_shutdown": True}
    async with ClusterPeer.open(tmp_path / "staying", **local()) as staying:
        joining = {"join": staying.addresses, "secret": staying.secret, "non_voter": True}
        async with ClusterPeer.open(folder, **local(store, settings=settings, **joining)) as peer:
            await peer.pin(cid(1), replication=2, wait=True)
        assert 1 == len(staying.consensus.peers())
        await staying.pin(cid(2), replication=1)

        seen = []

        async def fail() -> None:
            async with ClusterPeer.open(folder, **local(store, settings=settings)) as peer:
                seen.append(len(peer.consensus.state()))
                raise KeyError

        with pytest.raises(KeyError):
            await fail()
        assert ([2], {cid(1)}) == (seen, store.cids)
        assert 2 == len(staying.consensus.peers())


async def test_a_founder_without_proof_returns_with_an_empty_log_and_founds_no_cluster(
    tmp_path: Path,
) -> None:
    folder = tmp_path / "founder"
    settings = {"cluster.leave_on_shutdown": True}

    async def stay(founder: ClusterPeer, task_status: trio.TaskStatus[None]) -> None:
        joining = local(join=founder.addresses, secret=founder.secret)
        async with ClusterPeer.open(tmp_path / "staying", **joining):
            task_status.started()
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        async with ClusterPeer.open(folder, **local(settings=settings)) as founder:
            await nursery.start(stay, founder)
        for name in ("raft/CLUSTER", "raft.member"):  # A log that only Go peers have led has no ID.
            (folder / name).unlink()
        older = [folder / f"raft.left-2020010{day}T000000Z" for day in range(1, KEPT_LOGS + 1)]
        for path in (*older, folder / "raft.old-20190101T000000Z"):
            path.mkdir()

        async with ClusterPeer.open(folder, **local()) as founder:
            assert 2 == len(founder.consensus.peers())
        nursery.cancel_scope.cancel()

    *kept, newest = sorted(folder.glob("raft.left-*"))
    assert (older[1:], True) == (kept, (newest / "log").is_dir())
    assert (folder / "raft.old-20190101T000000Z").exists()
