"""A new peer takes its identity from the keys that old releases of IPFS Cluster wrote to service.json."""

import json
from pathlib import Path

import pytest

from keys.identity import Identity
from node.config import Folder, ServiceJSON
from node.errors import ConfigError
from node.maintenance.folder_setup import extract_old_identity

OLD = Identity(bytes([1]) * 32)


def _folder(path: Path, **changes: str) -> Folder:
    ServiceJSON(path / "service.json", {"cluster": json.loads(OLD.to_json()) | changes}).write()
    return Folder(path)


def test_identity_is_written_to_its_own_file(tmp_path: Path) -> None:
    extract_old_identity(_folder(tmp_path))

    assert OLD == Identity.load(tmp_path / "identity.json")


@pytest.mark.parametrize("name", ["identity.json", "raft"])
def test_peer_with_an_identity_or_with_data_is_left_alone(tmp_path: Path, name: str) -> None:
    (tmp_path / name).touch()

    extract_old_identity(_folder(tmp_path))

    assert [tmp_path / "service.json"] == [f for f in tmp_path.iterdir() if f.stat().st_size]


def test_key_of_another_id_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"cluster\.private_key: .*does not match"):
        extract_old_identity(_folder(tmp_path, id=str(Identity(bytes(32)).peer_id)))
