"""Go resolves a relative ``data_folder`` against its working directory, so its log may be anywhere."""

import re
from pathlib import Path

import pytest

from keys.identity import Identity
from node.config import Folder, ServiceJSON, load_config
from node.embedding.stored_peer import StoredPeer
from node.errors import FolderError
from node.maintenance.folder_setup import NewPeer, create_folder
from node.maintenance.recover import read_stopped_peer

_CAUSE = "a Go peer may have one elsewhere.*Write the whole path"


def _peer(tmp_path: Path, data_folder: str, *, is_of_go: bool = True) -> Folder:
    folder = Folder(tmp_path / "peer")
    create_folder(folder, NewPeer(settings={"consensus.raft.data_folder": data_folder}))
    if is_of_go:
        service = ServiceJSON.read(folder.service_json)
        # An operator who prepares a migration adds such a key to Go's file.
        service.set(("consensus",), "raft_node", {"api_without_password": True})
        service.write()
    folder.peerstore.write_text(f"/ip4/127.0.0.1/tcp/1/p2p/{Identity(bytes(32)).peer_id}\n")
    return folder


def _start(folder: Folder, **environ: str) -> Path:
    return StoredPeer.read(load_config(folder, environ), environ).config.data_folder


@pytest.mark.slow
@pytest.mark.parametrize("named", ["log", "raft", "../log", ".", "empty"])
def test_go_folder_whose_log_is_not_found_is_neither_started_nor_read_nor_rewritten(
    tmp_path: Path, named: str
) -> None:
    folder = _peer(tmp_path, named)
    (folder.path / "empty").mkdir()
    before = sorted(tmp_path.rglob("*")), folder.service_json.read_bytes()

    with pytest.raises(FolderError, match=_CAUSE):
        _start(folder)
    with pytest.raises(FolderError, match=_CAUSE):
        read_stopped_peer(folder)
    with pytest.raises(FolderError, match=_CAUSE):
        create_folder(folder, NewPeer(is_rewritten=True))

    assert before == (sorted(tmp_path.rglob("*")), folder.service_json.read_bytes())


def test_go_folder_that_knows_no_peers_may_be_new_and_starts_with_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    folder = _peer(tmp_path, "log")
    folder.peerstore.write_text("")

    assert folder.path / "log" == _start(folder)
    assert re.search(_CAUSE, caplog.text)


def test_relative_variable_is_refused_and_whole_path_is_accepted(tmp_path: Path) -> None:
    folder = _peer(tmp_path, "")
    whole = folder.path / "log"

    with pytest.raises(FolderError, match=_CAUSE):
        _start(folder, CLUSTER_RAFT_DATAFOLDER="log")
    assert whole == _start(folder, CLUSTER_RAFT_DATAFOLDER=str(whole))


@pytest.mark.parametrize("evidence", ["", "log/FORMAT", "raft.member"])
def test_folder_that_this_program_made_or_ran_in_starts(tmp_path: Path, evidence: str) -> None:
    folder = _peer(tmp_path, "log", is_of_go=bool(evidence))
    (folder.path / "log").mkdir()
    (folder.path / evidence).touch()

    assert folder.path / "log" == _start(folder)
