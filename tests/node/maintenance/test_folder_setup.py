"""An interrupted ``init`` does not block the next one."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from node.config import Folder, load_config
from node.errors import FolderError
from node.maintenance.folder_setup import NewPeer, create_folder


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


def test_init_refuses_a_member_that_has_only_lost_its_service_json(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    create_folder(folder, NewPeer())
    folder.member_file.touch()
    folder.service_json.unlink()

    with pytest.raises(FolderError, match="belongs to a peer"):
        create_folder(folder, NewPeer())
