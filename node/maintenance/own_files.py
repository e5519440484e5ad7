"""Makes the files of a starting peer private again.

Kubernetes gives a group all rights on a volume at each start of a pod (``fsGroup``). The rules are:

1. Only a peer that starts changes modes. A command that reads a file accepts the rights of its group.
2. Only the files that a peer creates are changed, and no link is followed. The folder itself keeps its mode,
   because it may hold a socket or files that the operator shares with a group.
3. If the mode of a file with secrets stays, as in a mounted Secret, its group must be one of this process.
"""

from __future__ import annotations

import logging
import os
import stat
from contextlib import suppress
from pathlib import Path

from node.config import NodeConfig
from node.errors import FolderError
from raft_over_libp2p.storage.filesystem import RealFileSystem

logger = logging.getLogger(__name__)


def make_private(config: NodeConfig) -> None:
    """Take the group's rights off the peer's files. ``DataFolder.open`` does that for the Raft folder.

    Raises:
        FolderError: a group that is not one of this process can still access the settings or the identity.

    """
    folder, data, fs = config.folder, config.data_folder, RealFileSystem()
    records = (folder.ipfs_pins, folder.store_pins)
    for path in (
        folder.service_json,
        folder.identity_json,
        folder.member_file,
        folder.draining,
        folder.path / "cluster.lock",
        config.cluster.peerstore,
        *(f"{record}{suffix}" for record in records for suffix in ("", "-wal", "-shm")),
        *(path for path in data.parent.glob("*.*-*Z*") if path.name.startswith(f"{data.name}.")),
    ):
        fs.take_group_rights(str(path))
    for path in (folder.service_json, folder.identity_json):
        with suppress(FileNotFoundError):  # The identity may be in the environment.
            _check_group(path)


def _check_group(path: Path) -> None:
    status = path.stat()
    mode, group = stat.S_IMODE(status.st_mode), status.st_gid
    # A file that everybody may read has no secrets, or it was refused when it was read.
    if not mode & (stat.S_IWGRP if mode & stat.S_IROTH else stat.S_IRWXG):
        return
    if group not in {os.getegid(), *os.getgroups()}:
        raise FolderError(
            f"group {group} can access {path} (mode {mode:04o}), and this peer is not in that group; "
            f"run: chmod 600 {path}"
        )
    if mode & stat.S_IWGRP and os.access(path, os.W_OK):
        logger.warning(
            "group %d can change %s, which is a link or belongs to another user", group, path
        )
