"""A file that cannot be inspected does not count as absent, on any version of Python."""

import errno
from collections.abc import Callable
from pathlib import Path

import pytest

from node.api.errors import InvalidRequest
from node.api.upload_parts import parts_of_path
from node.cli.options import Options
from node.config import Folder, load_config
from node.config.file_status import exists, is_dir, is_file, is_symlink
from node.maintenance import lost_state, raft_folder
from node.maintenance.folder_setup import NewPeer, create_folder
from node.tracker.ownership.record_file import create_if_missing
from tests.support.unknown_status import failing_stat

CHECKS = (exists, is_dir, is_file, is_symlink)


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    folder = Folder(tmp_path / "peer")
    create_folder(folder, NewPeer())
    return folder


@pytest.mark.parametrize(
    "name", ["", "file", "link", "dangling", "loop", "absent", "file/below", "null\0"]
)
def test_status_of_a_known_path_is_that_of_pathlib(tmp_path: Path, name: str) -> None:
    (tmp_path / "file").touch()
    for link, target in {"link": "file", "dangling": "absent", "loop": "loop"}.items():
        (tmp_path / link).symlink_to(target)
    path = tmp_path / name

    assert [getattr(path, each.__name__)() for each in CHECKS] == [each(path) for each in CHECKS]


@pytest.mark.parametrize("code", [errno.EACCES, errno.EIO, errno.ESTALE])
@pytest.mark.parametrize("check", CHECKS)
def test_unknown_status_of_a_path_is_an_error(
    tmp_path: Path, check: Callable[[Path], bool], code: int
) -> None:
    with failing_stat(tmp_path, code), pytest.raises(OSError, match=f"Errno {code}"):
        check(tmp_path)


def test_init_does_not_replace_an_identity_that_it_cannot_inspect(folder: Folder) -> None:
    identity = folder.identity_json.read_bytes()
    folder.service_json.unlink()

    with failing_stat(folder.identity_json), pytest.raises(OSError, match="Input/output"):
        create_folder(folder, NewPeer())

    assert identity == folder.identity_json.read_bytes()


def test_member_file_that_cannot_be_inspected_does_not_deny_membership(folder: Folder) -> None:
    config = load_config(folder, {})

    with failing_stat(folder.member_file), pytest.raises(OSError, match="Input/output"):
        lost_state.proof_of_membership(config, "own")


def test_raft_folder_that_cannot_be_inspected_does_not_count_as_empty(tmp_path: Path) -> None:
    with failing_stat(tmp_path), pytest.raises(OSError, match="Input/output"):
        raft_folder.has_files(tmp_path)


def test_log_of_go_that_cannot_be_inspected_is_not_overlooked(tmp_path: Path) -> None:
    with failing_stat(tmp_path / "raft.db"), pytest.raises(OSError, match="Input/output"):
        raft_folder.is_of_go(tmp_path)


def test_record_of_pins_that_cannot_be_inspected_is_not_replaced(tmp_path: Path) -> None:
    record = tmp_path / "ipfs-pins.sqlite"
    record.write_bytes(b"pins")

    with failing_stat(record), pytest.raises(OSError, match="Input/output"):
        create_if_missing(record)

    assert b"pins" == record.read_bytes()


def test_command_uses_no_default_address_if_it_cannot_inspect_the_settings(folder: Folder) -> None:
    """Another cluster's peer may listen at the default address."""
    with failing_stat(folder.service_json, errno.EACCES), pytest.raises(PermissionError):
        Options(config=str(folder.path)).client()


def test_upload_names_the_cause_if_it_cannot_inspect_a_file(tmp_path: Path) -> None:
    file = tmp_path.resolve() / "file"
    file.touch()

    with failing_stat(file, errno.EACCES), pytest.raises(InvalidRequest, match="Permission denied"):
        parts_of_path(tmp_path, has_hidden=False)
