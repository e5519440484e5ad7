"""An interrupted ``init`` does not block the next one."""

import os
import shutil
from pathlib import Path

import pytest

from node.config import Folder, load_config
from node.errors import FolderError
from node.maintenance.folder_setup import NewPeer, create_folder


@pytest.mark.slow
def test_init_that_was_killed_at_any_rename_can_run_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, crashes, rename = tmp_path / "peer", [], os.replace

    def remember_and_rename(source: str, target: str) -> None:
        crashes.append(Folder(shutil.copytree(folder, tmp_path / str(len(crashes)))))
        rename(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", remember_and_rename)
        create_folder(Folder(folder), NewPeer(peername="first"))

    assert any(crashed.identity_json.exists() for crashed in crashes)
    for crashed in crashes:
        assert not crashed.service_json.exists()  # So a container runs `init`.
        made = create_folder(crashed, NewPeer(peername="second"))
        assert made.peer_id == str(crashed.load_identity({}).peer_id)
        assert "second" == load_config(crashed, {}).cluster.peername
        assert {f.name for f in folder.iterdir()} == {f.name for f in crashed.path.iterdir()}


@pytest.mark.parametrize("data", ["raft.member", "ipfs-pins.sqlite", "pebble"])
def test_init_refuses_a_peer_that_has_only_lost_its_service_json(tmp_path: Path, data: str) -> None:
    folder = Folder(tmp_path)
    create_folder(folder, NewPeer())
    (tmp_path / data).touch()
    folder.service_json.unlink()

    with pytest.raises(FolderError, match="belongs to a peer"):
        create_folder(folder, NewPeer())


@pytest.mark.parametrize("name", ["service.json", "identity.json"])
def test_init_keeps_a_link_to_a_volume_that_is_not_mounted(tmp_path: Path, name: str) -> None:
    (tmp_path / name).symlink_to(tmp_path / "volume" / name)

    with pytest.raises(FolderError, match=f"{name} exists already"):
        create_folder(Folder(tmp_path), NewPeer())


def test_init_deletes_no_folder_of_the_operator(tmp_path: Path) -> None:
    files = [tmp_path / ".init-d/service.json", tmp_path / ".init-services/start.sh"]
    for file in files:
        file.parent.mkdir()
        file.touch()

    create_folder(Folder(tmp_path), NewPeer())

    assert all(file.exists() for file in files)
