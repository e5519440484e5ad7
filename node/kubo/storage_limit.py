"""Chooses ``StorageMax`` for a new configuration of the managed Kubo. These functions block.

When a configuration or a repository is replaced, the old blocks still fill the disk. A share of the free
space would then be too small for the member's pins. So the peer keeps a copy of the limit beside the
repository. Without that copy, the old blocks count as room.
"""

import json
import math
import re
import shutil
from contextlib import suppress
from typing import Final

from keys.private_file import replace_private_file
from node.config.settings import KuboConfig
from node.kubo.commands import attempts

_SHARE_OF_ROOM: Final = 0.8
_NAME: Final = "last-storage-max"
_SIZE: Final = re.compile(r"(?i)\d[\d.,]* ?([kmgtpe]i?)?b?")


def remember_limit(config: KuboConfig) -> None:
    """Copy the limit from Kubo's configuration, unless that is damaged or the disk is full."""
    with suppress(OSError, ValueError, LookupError, TypeError):
        limit = json.loads((config.repository / "config").read_bytes())["Datastore"]["StorageMax"]
        if _SIZE.fullmatch(limit) and limit != _remembered(config):
            replace_private_file(config.folder.kubo / _NAME, limit)


def choose_limit(config: KuboConfig) -> str:
    """Return the last limit of this peer, or else a share of its room. Raises ``OSError``."""
    if limit := _remembered(config):
        return limit
    folder, repository = config.folder.kubo, config.repository
    room_bytes = shutil.disk_usage(repository if repository.exists() else folder).free
    # A large repository takes minutes, so `attempts` lets the peer stop meanwhile.
    for block, _ in zip(folder.glob("*/blocks/*/*.data"), attempts(math.inf), strict=False):
        room_bytes += block.lstat().st_size
    return f"{max(int(_SHARE_OF_ROOM * room_bytes / 1e6), 1)}MB"


def _remembered(config: KuboConfig) -> str:
    with suppress(OSError, ValueError):
        if _SIZE.fullmatch(limit := (config.folder.kubo / _NAME).read_text()):
            return limit
    return ""
