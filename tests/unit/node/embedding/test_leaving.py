"""An embedded peer with ``leave_on_shutdown``, with real connections and folders."""

import json
import shutil
import socket
from pathlib import Path

import pytest

from node import ClusterPeer
from node.config import Folder, load_config
from node.maintenance import raft_folder
from node.peers.returning import replace_log
from tests.support.node.embedded_peers import SetStore, cid, local

pytestmark = pytest.mark.slow

LEAVING = {"cluster.leave_on_shutdown": True}


async def test_a_peer_leaves_only_at_an_orderly_end_and_returns_with_its_content(
    tmp_path: Path,
) -> None:
    folder, store = tmp_path / "leaving", SetStore()
    async with ClusterPeer.open(tmp_path / "staying", **local()) as staying:
        joining = {"join": staying.addresses, "secret": staying.secret, "non_voter": True}
        async with ClusterPeer.open(folder, **local(store, settings=LEAVING, **joining)) as peer:
            await peer.pin(cid(1), replication=2, wait=True)
        assert 1 == len(staying.consensus.peers())
        await staying.pin(cid(2), replication=1)

        seen = []

        async def fail() -> None:
            async with ClusterPeer.open(folder, **local(store, settings=LEAVING)) as peer:
                seen.append(len(peer.consensus.state()))
                raise KeyError

        with pytest.raises(KeyError):
            await fail()
        assert ([2], {cid(1)}) == (seen, store.cids)
        assert 2 == len(staying.consensus.peers())


@pytest.mark.parametrize("setting", ["peer_addresses", "join"])
async def test_a_peer_that_has_left_is_dialled_and_returns_to_a_voter_that_it_never_knew(
    tmp_path: Path, setting: str
) -> None:
    """Both have new ports, and only the voter knows the address of the other."""
    async with ClusterPeer.open(tmp_path / "founder", **local(settings=LEAVING)) as founder:
        joining = {"join": founder.addresses, "secret": founder.secret, "non_voter": True}
        async with ClusterPeer.open(
            tmp_path / "left", **local(settings=LEAVING, **joining)
        ) as left:
            await founder.pin(cid(1), replication=2, wait=True)
        async with ClusterPeer.open(tmp_path / "last", **local(**joining)) as last:
            await founder.promote_peer(last.peer_id)
            await last.remove_peer(founder.peer_id)
    with socket.create_server(("127.0.0.1", 0)) as reserved:
        listen = f"/ip4/127.0.0.1/tcp/{reserved.getsockname()[1]}"
    known = [f"{listen}/p2p/{left.peer_id}"]
    named = {"join": known} if setting == "join" else {"settings": {f"cluster.{setting}": known}}

    async with (
        ClusterPeer.open(tmp_path / "last", **local(**named)) as last,
        ClusterPeer.open(tmp_path / "left", **local(listen=listen)) as left,
    ):
        await left.pin(cid(2), replication=1)

        assert {last.peer_id, left.peer_id} == set(map(str, last.consensus.peers()))


@pytest.mark.parametrize("killed_before", [None, "raft.left-*", "raft"])
async def test_a_founder_without_proof_returns_with_an_empty_log_and_founds_no_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, killed_before: str | None
) -> None:
    """With ``killed_before``, it starts on the files that it had before a folder got that name."""
    folder, image = tmp_path / "leaving", tmp_path / "killed"
    rename = raft_folder.rename

    def copy_and_rename(old: Path, new: Path) -> None:
        if new.match(killed_before):
            shutil.copytree(folder, image)
        rename(old, new)

    # The peer has no vote, so that a slow machine causes no election.
    async with ClusterPeer.open(tmp_path / "staying", **local()) as staying:
        joining = {"join": staying.addresses, "secret": staying.secret, "non_voter": True}
        async with ClusterPeer.open(folder, **local(settings=LEAVING, **joining)):
            pass
        service = json.loads((folder / "service.json").read_text())
        service["consensus"]["raft_node"] = {"bootstrap": True}
        (folder / "service.json").write_text(json.dumps(service))
        for name in ("raft/CLUSTER", "raft.member"):  # A log that only Go peers have led has no ID.
            (folder / name).unlink()
        older = [folder / f"raft.left-202001{day}T000000Z" for day in range(10, 20)]
        for path in older:
            path.mkdir()

        if killed_before:
            monkeypatch.setattr(raft_folder, "rename", copy_and_rename)
            own = Folder(folder).load_identity({}).peer_id
            (folder / "raft.member").touch()
            replace_log(load_config(Folder(folder), {}), own)
            folder = image
            monkeypatch.setattr(raft_folder, "rename", rename)
        async with ClusterPeer.open(folder, **local()) as back:
            members = back.consensus.raft.configuration()
            assert (2, (staying.peer_id,)) == (len(members.ids), members.voters)

    *kept, newest = sorted(folder.glob("raft.left-*"))
    assert [path.name for path in older] == [path.name for path in kept]
    assert (newest / "log").is_dir()
    assert not (folder / "raft.emptied.tmp").exists()
