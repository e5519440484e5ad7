"""``scrub_interval`` and ``repair_after`` are on for every peer, unless they are set to zero."""

from pathlib import Path

import pytest

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.errors import ConfigError
from node.maintenance.folder_setup import NewPeer, create_folder

SECTION = ("consensus", "raft_node")
KEYS = ("scrub_interval", "repair_after")
DEFAULTS_S = (720 * 3600, 600)


def _periods_s(config: NodeConfig) -> tuple[float, float]:
    return config.tracker.scrub_interval_s, config.cluster.repair_after_s


def _folder(tmp_path: Path, section: dict | None) -> Folder:
    service = ServiceJSON.default(tmp_path / "service.json")
    service.set(("consensus",), "raft_node", section)
    service.write()
    return Folder(tmp_path)


def test_new_peer_scrubs_monthly_and_repairs_after_ten_minutes(tmp_path: Path) -> None:
    create_folder(Folder(tmp_path), NewPeer())

    written = ServiceJSON.read(tmp_path / "service.json").table(SECTION)
    assert ["720h", "10m"] == [written[key] for key in KEYS]
    assert DEFAULTS_S == _periods_s(load_config(Folder(tmp_path), {}))


@pytest.mark.parametrize(
    "section", [None, {}, {"bootstrap": True}, dict.fromkeys(KEYS), dict.fromkeys(KEYS, "")]
)
def test_scrub_and_repair_are_on_in_a_file_without_them(tmp_path: Path, section: dict) -> None:
    folder, other = _folder(tmp_path, section), {"consensus.raft_node.log_level": "debug"}

    assert DEFAULTS_S == _periods_s(load_config(folder, {}))
    assert DEFAULTS_S == _periods_s(load_config(folder, {}, settings=other))


def test_section_that_is_added_to_a_file_of_go_switches_nothing_off(tmp_path: Path) -> None:
    """``migrate from-crdt`` adds the section in this way."""
    folder = _folder(tmp_path, None)
    service = ServiceJSON.read(folder.service_json)
    service.update({"consensus.raft_node.bootstrap": True})
    service.write()

    assert DEFAULTS_S == _periods_s(load_config(folder, {}))


@pytest.mark.parametrize(
    ("value", "seconds"),
    [(0, 0), ("0", 0), ("0s", 0), ("0h0m0s", 0), ("1s", 1), ("1h30m", 5400)],
)
def test_scrub_and_repair_accept_zero_and_a_second_or_more(
    tmp_path: Path, value: object, seconds: float
) -> None:
    folder = _folder(tmp_path, dict.fromkeys(KEYS, value))

    assert (seconds, seconds) == _periods_s(load_config(folder, {}))


@pytest.mark.parametrize("key", KEYS)
@pytest.mark.parametrize("value", ["999ms", "1ns", "-1s", "30d", "600", 600, False, "off"])
def test_scrub_and_repair_refuse_other_values(tmp_path: Path, key: str, value: object) -> None:
    with pytest.raises(ConfigError, match=rf"consensus\.raft_node\.{key}: .* duration"):
        load_config(_folder(tmp_path, {key: value}), {})


def test_variables_set_scrub_and_repair_and_init_saves_them(tmp_path: Path) -> None:
    environ = {"CLUSTER_RAFTNODE_SCRUBINTERVAL": "0", "CLUSTER_RAFTNODE_REPAIRAFTER": "2s"}
    plain, saved = Folder(tmp_path / "plain"), Folder(tmp_path / "saved")
    create_folder(plain, NewPeer())
    create_folder(saved, NewPeer(environ=environ))

    assert (0, 2) == _periods_s(load_config(plain, environ))
    assert (0, 2) == _periods_s(load_config(saved, {}))
