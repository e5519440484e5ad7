"""``migrate to-go`` adds the settings that Go needs, and names each one that would stop Go."""

import json
from pathlib import Path
from typing import Any

import pytest

from node.config import Folder, load_config
from node.errors import ConfigError
from node.maintenance.folder_setup import NewPeer, create_folder
from node.migration.go_checks import check_settings_for_go
from node.migration.go_settings import files_for_go
from tests.support.node.go_service import patched


def for_go(tmp_path: Path, name: str, value: object) -> dict[str, Any]:
    """Return Go's settings for a new peer in which ``name`` has ``value``. None removes it."""
    folder, raft = Folder(tmp_path / "peer"), str(tmp_path / "peer/raft")
    create_folder(folder, NewPeer(ipfs_multiaddr="/ip4/127.0.0.1/tcp/1"))
    for key in reversed(name.split(".")):
        value = {key: value}
    data = json.dumps(patched(json.loads(folder.service_json.read_text()), value)).encode()
    folder.service_json.write_bytes(data)
    check_settings_for_go(load_config(folder, {}), {}, raft)
    return json.loads(files_for_go({"service.json": data}, data_folder=raft)[0]["service.json"])


@pytest.mark.parametrize(
    ("name", "value", "problem"),
    [
        ("ipfs_connector.ipfshttp.pin_timeout", "0s", "so short"),
        ("ipfs_connector.ipfshttp.unpin_timeout", "0s", "so short"),
        ("ipfs_connector.ipfshttp.ipfs_request_timeout", "0s", "so short"),
        ("ipfs_connector.ipfshttp.repogc_timeout", "0s", "so short"),
        ("cluster.connection_manager.low_water", 401, "above high_water"),
        ("cluster.connection_manager.low_water", "100", "cannot read"),
        ("cluster.connection_manager.grace_period", "soon", "cannot read"),
        ("cluster.connection_manager.grace_period", "0s", "so short"),
        ("cluster.pubsub.history_gossip", 7, "above history_length"),
        ("cluster.pubsub.d_factor", -1, "negative"),
        ("cluster.resource_manager.enabled", 1, "cannot read"),
        ("cluster.announce_multiaddress", [""], "empty address"),
        ("pin_tracker.stateless.max_pin_queue_size", 2**62, "lower one"),
        ("api.restapi.max_header_bytes", 2**63 - 1, "lower one"),
    ],
)
def test_setting_that_stops_go_is_refused_by_its_name(tmp_path, name, value, problem) -> None:
    with pytest.raises(ConfigError, match=f"{name}.*{problem}"):
        for_go(tmp_path, name, value)


def test_variable_with_a_timeout_of_zero_is_refused(tmp_path) -> None:
    for_go(tmp_path, "cluster.peername", "a")
    environ = {"CLUSTER_IPFSHTTP_PINTIMEOUT": "0s"}
    with pytest.raises(ConfigError, match=r"CLUSTER_IPFSHTTP_PINTIMEOUT.*so short"):
        check_settings_for_go(load_config(Folder(tmp_path / "peer"), environ), environ, "")


@pytest.mark.parametrize(
    ("name", "value", "needed", "expected"),
    [
        ("monitor.pubsubmon.check_interval", None, "", "15s"),
        ("informer.disk.metric_type", None, "", "freespace"),
        ("cluster.connection_manager.high_water", None, "", 400),
        ("cluster.pubsub.d_factor", 0, "", 4),
        ("consensus", None, ".raft.commit_retries", 1),
        ("informer", None, ".tags.tags.group", "default"),
        ("ipfs_connector.ipfshttp.connect_swarms_delay", "0s", "", "0s"),
    ],
)
def test_go_gets_the_value_that_this_program_has_used(
    tmp_path, name, value, needed, expected
) -> None:
    found = for_go(tmp_path, name, value)
    for key in (name + needed).split("."):
        found = found[key]

    assert expected == found
