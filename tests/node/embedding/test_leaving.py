"""An embedded peer with ``leave_on_shutdown``, with real connections and folders."""

from __future__ import annotations

from pathlib import Path

import pytest

from node import ClusterPeer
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
