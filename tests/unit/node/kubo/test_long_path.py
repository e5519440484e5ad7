"""Without /proc, as on macOS, a folder whose path does not fit into a socket's address is refused."""

from dataclasses import replace
from pathlib import Path

import pytest

from node import ClusterPeer
from node.config import Folder
from node.config.endpoint import MAX_SOCKET_PATH_BYTES
from node.errors import FolderError
from node.kubo.process import check_socket
from node.kubo.supervisor import ManagedKubo
from node.maintenance.folder_setup import NewPeer, create_folder
from tests.support.kubo.stand_in import config_of

REFUSAL = r"is too long by \d+ bytes .* without /proc; put the peer's folder at a short"
LONGEST = "/" + "a" * (MAX_SOCKET_PATH_BYTES - len("//kubo/api.sock"))


@pytest.fixture(autouse=True)
def without_proc(tmp_path, tools, monkeypatch):
    monkeypatch.setattr("node.kubo.process._PROC", tmp_path / "missing")


@pytest.fixture
def folder(tmp_path):
    return tmp_path / ("long" * 30)


@pytest.mark.parametrize(
    ("path", "problem"),
    [(LONGEST[:-1] + "é", "too long by 1 byte for"), ("/a\nb", r"'/a\\nb' has a character")],
)
def test_only_a_path_that_does_not_fit_is_refused(tmp_path, path, problem):
    config = config_of(tmp_path)
    check_socket(replace(config, folder=Folder(Path(LONGEST))))

    with pytest.raises(FolderError, match=problem):
        check_socket(replace(config, folder=Folder(Path(path))))


def test_init_refuses_a_long_path_before_the_download(folder):
    with pytest.raises(FolderError, match=REFUSAL):
        create_folder(Folder(folder), NewPeer(ipfs_multiaddr="managed"), tell=pytest.fail)
    assert not folder.exists()


async def test_start_refuses_a_folder_that_moved_to_a_long_path(folder):
    with pytest.raises(FolderError, match=REFUSAL):
        async with ManagedKubo.open(config_of(folder)):
            pass


async def test_embedded_peer_refuses_a_long_path(folder):
    with pytest.raises(FolderError, match=REFUSAL):
        async with ClusterPeer.open(folder, ipfs="managed"):
            pass
    assert not folder.exists()
