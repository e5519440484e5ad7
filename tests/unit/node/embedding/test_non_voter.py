"""The life of a non-voter, with real connections and folders."""

import shutil
from pathlib import Path

import httpx
import pytest
import trio

from node import ClusterPeer
from node.errors import ConfigError
from tests.support.node.embedded_peers import ANY_PORT, SetStore, cid, local

pytestmark = pytest.mark.slow


def voters(peer: ClusterPeer) -> set[str]:
    return set(peer.consensus.raft.configuration().voters)


async def test_non_voter_keeps_its_suffrage_until_it_is_promoted(tmp_path: Path) -> None:
    folder, store = tmp_path / "holder", SetStore()
    async with ClusterPeer.open(tmp_path / "voter", **local()) as voter:
        joining = {"join": voter.addresses, "secret": voter.secret, "non_voter": True}
        async with ClusterPeer.open(folder, **local(store, api=ANY_PORT, **joining)) as holder:
            await holder.pin(cid(1), replication=2, wait=True)
            async with httpx.AsyncClient(base_url=holder.api_url) as http:
                ready = await http.get("/health/ready")
                overview = (await http.get("/raft/overview")).json()
        assert ({cid(1)}, 200) == (store.cids, ready.status_code)
        assert ["leader", "nonvoter"] == [member["role"] for member in overview["members"]]
        assert (1, 1, 0) == (overview["voters"], overview["quorum"], overview["may_fail"])

        # It returns with another port and without its log, and needs no removal.
        await trio.to_thread.run_sync(shutil.rmtree, folder / "raft")
        await voter.pin(cid(2), replication=1)
        async with ClusterPeer.open(folder, **local(store)) as holder:
            assert 2 == len(holder.consensus.state())
            assert {voter.peer_id} == voters(voter)

            await holder.promote_peer(holder.peer_id)
            assert {voter.peer_id, holder.peer_id} == voters(voter)
            await voter.demote_peer(holder.peer_id)
            await holder.consensus.wait_for_sync(timeout_s=30)

    async with ClusterPeer.open(folder, **local(store, join_timeout_s=0.1)) as alone:
        assert {voter.peer_id} == voters(alone)


async def test_non_voter_needs_a_cluster_to_join(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="non_voter: can only be used by a peer that joins"):
        async with ClusterPeer.open(tmp_path / "peer", **local(non_voter=True)):
            pass
