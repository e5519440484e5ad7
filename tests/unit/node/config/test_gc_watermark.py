"""``gc_watermark`` is off unless it is set, and is read as people write a percentage."""

from pathlib import Path

import pytest

from node.config import Folder, ServiceJSON, load_config
from node.errors import ConfigError
from node.maintenance.folder_setup import NewPeer, create_folder

NAME, VARIABLE = "consensus.raft_node.gc_watermark", "CLUSTER_RAFTNODE_GCWATERMARK"


def _folder(tmp_path: Path, value: object) -> Folder:
    service = ServiceJSON.default(tmp_path / "service.json")
    service.set(("consensus", "raft_node"), "gc_watermark", value)
    service.write()
    return Folder(tmp_path)


def test_new_peer_with_its_own_kubo_has_no_watermark(tmp_path: Path) -> None:
    create_folder(Folder(tmp_path), NewPeer(is_like_go=True))

    assert 0 == load_config(Folder(tmp_path), {}).cluster.gc_watermark


@pytest.mark.parametrize(
    ("percent", "values"),
    [
        (90, [90, 90.0, "90", "90%", " 90 % ", "90\N{NO-BREAK SPACE}%"]),
        (87.5, [87.5, "87.5%"]),
        (1, [1]),
        (100, [100]),
        (0, [0, 0.0, "0", "0%", "", None, False, "off", "OFF"]),
    ],
)
def test_watermark_accepts_what_is_unambiguous(
    tmp_path: Path, percent: float, values: list
) -> None:
    for value in values:
        assert percent == load_config(_folder(tmp_path, value), {}).cluster.gc_watermark, value


@pytest.mark.parametrize("value", [150, 100.5, -1, True, "on", "9GB", "0,9", "nan", [90], 0.001])
def test_watermark_refuses_what_is_no_percentage(tmp_path: Path, value: object) -> None:
    with pytest.raises(ConfigError, match=rf"{NAME}: .* from 1 to 100, such as 90, or 0 for off"):
        load_config(_folder(tmp_path, value), {})


@pytest.mark.parametrize("value", [0.9, "0.9"])
def test_watermark_refuses_a_fraction_and_names_its_percentage(tmp_path: Path, value: object):
    with pytest.raises(ConfigError, match="not a fraction; for 90%, write 90"):
        load_config(_folder(tmp_path, value), {})


@pytest.mark.parametrize(("text", "percent"), [("80%", 80), ("080", 80), ("0", 0), ("", 90)])
def test_variable_overrides_the_watermark_unless_it_is_empty(
    tmp_path: Path, text: str, percent: int
) -> None:
    assert percent == load_config(_folder(tmp_path, 90), {VARIABLE: text}).cluster.gc_watermark


def test_init_saves_the_watermark_of_the_variable(tmp_path: Path) -> None:
    create_folder(Folder(tmp_path), NewPeer(environ={VARIABLE: "80"}))

    assert 80 == load_config(Folder(tmp_path), {}).cluster.gc_watermark


def test_program_sets_the_watermark_by_its_full_name(tmp_path: Path) -> None:
    config = load_config(_folder(tmp_path, None), {}, settings={NAME: 75})

    assert 75 == config.cluster.gc_watermark
