"""The lease of new and of existing folders, also with a lowered heartbeat timeout."""

import json
from pathlib import Path

import pytest

from node.config import Folder, ServiceJSON, load_config
from node.maintenance.folder_setup import NewPeer, create_folder
from node.migration.go_settings import files_for_go

_RAFT = ("consensus", "raft")
_SETTING = {"consensus.raft.heartbeat_timeout": "600ms"}
_VARIABLE = {"CLUSTER_RAFT_HEARTBEATTIMEOUT": "600ms"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("peer", "heartbeat", "lease"),
    [
        (NewPeer(), "1s", "1s"),
        (NewPeer(settings=_SETTING), "600ms", "500ms"),
        (NewPeer(environ=_VARIABLE), "600ms", "500ms"),
        (NewPeer(environ={"CLUSTER_RAFT_LEADERLEASETIMEOUT": "700ms"}), "1s", "700ms"),
    ],
)
def test_new_folder_has_a_lease_that_go_accepts(
    tmp_path: Path, peer: NewPeer, heartbeat: str, lease: str
) -> None:
    create_folder(folder := Folder(tmp_path / "peer"), peer)

    table = ServiceJSON.read(folder.service_json).table(_RAFT)
    assert [heartbeat, "1s", lease] == [
        table[f"{key}_timeout"] for key in ("heartbeat", "election", "leader_lease")
    ]


@pytest.mark.parametrize("way", ["file", "variable", "argument"])
def test_heartbeat_timeout_can_be_lowered_later(tmp_path: Path, way: str) -> None:
    service = ServiceJSON.default(tmp_path / "service.json")
    service.write()
    service.update(_SETTING if way == "file" else {})
    service.path.write_text(json.dumps(service.document))

    config = load_config(
        Folder(tmp_path),
        _VARIABLE if way == "variable" else {},
        settings=_SETTING if way == "argument" else {},
    )

    assert 0.6 == config.consensus.raft.leader_lease_timeout_s


def test_go_gets_no_lease_above_the_heartbeat_timeout() -> None:
    service = ServiceJSON.default(Path("service.json"))
    service.update(_SETTING)

    files, _ = files_for_go({"service.json": json.dumps(service.document).encode()})

    assert "500ms" == json.loads(files["service.json"])["consensus"]["raft"]["leader_lease_timeout"]
