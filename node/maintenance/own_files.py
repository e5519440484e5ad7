"""Prepares the files of a starting peer: makes them private again, and deletes what a kill left.

Kubernetes gives a group all rights on a volume at each start of a pod (``fsGroup``). The rules are:

1. Only a peer that starts changes modes. A command that reads a file accepts the rights of its group.
2. Only the files that a peer creates are changed, and no link is followed. The folder itself keeps its mode,
   because it may hold a socket or files that the operator shares with a group.
3. If the mode of a file with secrets stays, as in a mounted Secret, its group must be one of this process.
4. Root does not change its own files in the folder of another user, who reads them through the group.
"""

import logging
import os
import re
import shutil
import stat
from contextlib import suppress
from pathlib import Path

from node.config import NodeConfig, ServiceJSON
from node.config.document import has_secrets
from node.config.folder_access import user_name
from node.errors import FolderError
from node.maintenance.folder_setup import remove_interrupted_inits
from node.swarm.own_addresses import LAST_ADDRESSES
from raft_over_libp2p.storage.filesystem import RealFileSystem

logger = logging.getLogger(__name__)


def make_private(config: NodeConfig) -> None:
    """Take the group's rights off the peer's files. ``DataFolder.open`` does that for the Raft folder.

    Raises:
        FolderError: a group that is not one of this process can still access the settings or the identity.

    """
    folder, data, fs = config.folder, config.data_folder, RealFileSystem()
    owner = None if os.geteuid() else folder.owner()
    records = (folder.ipfs_pins, folder.store_pins)
    for path in (
        folder.service_json,
        folder.identity_json,
        folder.member_file,
        folder.path / LAST_ADDRESSES,
        folder.draining,
        folder.path / "cluster.lock",
        config.cluster.peerstore,
        *(f"{record}{suffix}" for record in records for suffix in ("", "-wal", "-shm")),
        *_matching(data.parent, rf"{re.escape(data.name)}\.[a-z-]+-\d{{8}}T\d{{6}}Z.*"),  # Backups
        *_matching(folder.path, r"(service\.json|identity\.json)\..+"),
    ):
        with suppress(OSError):
            if owner is None or os.lstat(str(path)).st_uid:
                fs.take_group_rights(str(path))
    groups = {os.getegid(), *os.getgroups(), *([owner.st_gid] if owner else [])}
    for path in (folder.service_json, folder.identity_json):
        with suppress(FileNotFoundError):  # The identity may be in the environment.
            _check_group(path, groups)


def remove_temporary_files(config: NodeConfig) -> None:
    """Delete the temporary files of a killed peer or command. The caller holds the locks of the peer.

    No migration may be unfinished, because its new data has a temporary name.
    """
    folder, data, peerstore = config.folder.path, config.data_folder, config.cluster.peerstore
    remove_interrupted_inits(config.folder)
    unfinished = r"(importing|exporting|taking-over|handing-over)\.tmp(\.pinset|\.lock)?"
    for parent, pattern in (
        (folder, r"\.service\.json\.\d+\.tmp"),
        (peerstore.parent, rf"\.{re.escape(peerstore.name)}\.\d+\.tmp"),
        (data.parent, rf"{re.escape(data.name)}\.{unfinished}"),
        (data, r"scratch\.tmp"),
    ):
        for path in _matching(parent, pattern):
            shutil.rmtree(path, ignore_errors=True)
            with suppress(OSError):
                path.unlink()
    # A scratch file loses its name before it is written. So a file with content is the operator's.
    for path in _matching(folder, r"scratch-\w{8}"):
        with suppress(OSError):
            if not path.lstat().st_size:
                path.unlink()


def warn_if_taken_by_root(config: NodeConfig) -> None:
    """Log a warning if this process is root, and another user ran the peer last."""
    with suppress(FileNotFoundError, NotADirectoryError):
        user = (config.data_folder / "vote").stat().st_uid  # Each start writes this file anew.
        if user and not os.geteuid():
            logger.warning(
                "%s belongs to user %s, who may not be able to use files that root creates",
                config.data_folder,
                user_name(user),
            )


def _matching(parent: Path, pattern: str) -> list[Path]:
    try:
        return [path for path in parent.iterdir() if re.fullmatch(pattern, path.name)]
    except OSError:
        return []


def _check_group(path: Path, groups: set[int]) -> None:
    status = path.stat()
    mode, group = stat.S_IMODE(status.st_mode), status.st_gid
    if not mode & stat.S_IRWXG:
        return
    is_secret = path.name != "service.json" or has_secrets(ServiceJSON.read(path).document)
    if group not in groups and (is_secret or mode & stat.S_IWGRP):
        raise FolderError(
            f"group {group} can access {path} (mode {mode:04o}), and this peer is not in that group; "
            f"run: chmod 600 {path}"
        )
    if mode & stat.S_IWGRP and os.access(path, os.W_OK):
        logger.warning(
            "group %d can change %s, which is a link or belongs to another user", group, path
        )
