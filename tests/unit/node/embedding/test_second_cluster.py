"""A peer refuses a start that would make a second cluster or undo writes, and its advice works."""

import json
import shutil
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from node import ClusterPeer, FolderError
from node.config import Folder, load_config
from node.embedding.stored_peer import StoredPeer
from node.maintenance.folder_setup import NewPeer, create_folder
from raft_over_libp2p.errors import StateLost
from tests.support.node.cli_runner import Run
from tests.support.node.embedded_peers import cid, local
from tests.support.node.go_service import go_service
from tests.unit.node.maintenance.stopped_peer import OTHER


@pytest.fixture
def silent() -> Iterator[list[str]]:
    """Two addresses of this test at which nothing listens."""
    with socket.socket() as one, socket.socket() as two:
        for each in (one, two):
            each.bind(("127.0.0.1", 0))
        yield [f"/ip4/127.0.0.1/tcp/{each.getsockname()[1]}" for each in (one, two)]


def naming_others(way: str, addresses: list[str]) -> dict[str, object]:
    return {
        "join": {"join": f"{addresses[0]}/p2p/{OTHER}"},
        "founders": {"founders": addresses},
        "init_peerset": {"settings": {"consensus.raft.init_peerset": [OTHER]}},
    }[way]


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    create_folder(folder := Folder(tmp_path / "peer"), NewPeer(ipfs_multiaddr=""))
    return folder


def read(folder: Folder, **environ: str) -> None:
    StoredPeer.read(load_config(folder, environ), environ)


def pins_after(folder: Folder, *added: int, **arguments: object) -> set[str]:
    async def start() -> set[str]:
        async with ClusterPeer.open(folder.path, **local(**arguments)) as peer:
            for number in added:
                await peer.pin(cid(number), wait=True)
            return {pin.cid_text async for pin in peer.pins()}

    return trio.run(start)


def export_and_import(run: Run, file: Path) -> None:
    assert 0 == run("state", "export", "-f", str(file)).code
    assert 0 == run("state", "import", "--force", str(file)).code


# -- a cluster of one


@pytest.mark.slow
@pytest.mark.parametrize("way", ["join", "founders", "init_peerset"])
def test_founder_that_has_run_alone_names_no_other_peers(
    folder: Folder, silent: list[str], way: str
) -> None:
    pins_after(folder, 1)

    with pytest.raises(FolderError, match=rf"(?s)only member.*without .*{way}.*state cleanup"):
        pins_after(folder, **naming_others(way, silent))
    assert {cid(1)} == pins_after(folder)


@pytest.mark.slow
@pytest.mark.parametrize("way", ["founders", "init_peerset"])
def test_sole_member_after_an_import_may_name_its_old_peers(
    run: Run, folder: Folder, tmp_path: Path, silent: list[str], way: str
) -> None:
    pins_after(folder, 1)
    export_and_import(run, tmp_path / "pins.json")

    assert {cid(1)} == pins_after(folder, **naming_others(way, silent))


# -- only the key and the settings


def test_restored_founder_is_refused_until_it_forgets_its_cluster(run: Run, folder: Folder) -> None:
    read(folder)
    folder.peerstore.unlink()

    with pytest.raises(FolderError, match=r"(?s)second cluster.*--bootstrap.*--forget-cluster"):
        read(folder)
    assert folder.member_file.exists()
    assert 0 == run("state", "cleanup", "--force", "--forget-cluster").code
    read(folder)
    assert not folder.member_file.exists()


def test_plain_cleanup_lets_no_restored_founder_found(run: Run, folder: Folder) -> None:
    folder.peerstore.unlink()

    assert "--bootstrap" in run("state", "cleanup", "--force").out
    with pytest.raises(FolderError, match="second cluster"):
        read(folder)


def test_peer_that_asks_others_needs_no_peerstore(folder: Folder, silent: list[str]) -> None:
    folder.peerstore.unlink()

    read(folder, CLUSTER_RAFTNODE_BOOTSTRAP="false")
    read(folder, CLUSTER_RAFTNODE_FOUNDERS=",".join(silent))
    assert not folder.member_file.exists()


def test_new_founder_may_get_another_peerstore_file(folder: Folder) -> None:
    read(folder, CLUSTER_PEERSTOREFILE="addresses")


def test_key_and_settings_of_go_found_a_cluster(folder: Folder) -> None:
    folder.peerstore.unlink()
    folder.service_json.write_text(json.dumps(go_service({})))

    read(folder)


@pytest.mark.slow
def test_founder_with_a_log_needs_no_peerstore(folder: Folder) -> None:
    pins_after(folder, 1)
    folder.peerstore.unlink()

    assert {cid(1)} == pins_after(folder)


# -- an old copy of the data folder


def put_back_old_copy(folder: Folder) -> None:
    pins_after(folder, 1)
    copy = shutil.copytree(folder.raft, folder.path.with_name("copy"))
    pins_after(folder, 2)
    shutil.rmtree(folder.raft)
    copy.rename(folder.raft)


@pytest.mark.slow
def test_sole_member_goes_on_with_an_old_copy_only_after_an_import(
    run: Run, folder: Folder, tmp_path: Path
) -> None:
    put_back_old_copy(folder)

    for _ in range(2):
        with pytest.raises(StateLost, match=r"(?s)old copy.*state export.*state import"):
            pins_after(folder)
    export_and_import(run, tmp_path / "pins.json")
    assert {cid(1), cid(3)} == pins_after(folder, 3)


@pytest.mark.slow
def test_cleanup_does_not_trust_the_members_of_an_old_copy(run: Run, folder: Folder) -> None:
    put_back_old_copy(folder)

    assert "--bootstrap" in run("state", "cleanup", "--force").out
    with pytest.raises((FolderError, StateLost), match="has lost its Raft state"):
        pins_after(folder)
