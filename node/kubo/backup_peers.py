"""Makes Kubo forget the peers that it has saved as *backup bootstrap peers*. These functions block.

Before 0.43.1, Kubo dials those peers every 30 s, even in a private network without bootstrap peers. No
setting or command of those releases removes them. They are the value of one key in Kubo's LevelDB.

This module changes no file of that database. It adds a write-ahead log that deletes the key, and LevelDB
replays that log when Kubo opens it. LevelDB skips a record that it finds invalid. The format is in
https://github.com/google/leveldb/blob/main/doc/log_format.md.
"""

import re
import struct
from pathlib import Path
from typing import Any, Final

from node.kubo.commands import publish

_KEY: Final = b"/local/temp_bootstrap_peers"
_NUMBERED_FILE: Final = re.compile(r"(?:MANIFEST-)?([0-9]+)(?:\.(?:log|ldb|sst|tmp))?")
_WRITES_PER_FILE: Final = 1 << 24
"""LevelDB begins a new file after 4 MiB, so it numbers far fewer writes than this for each file."""
_DELETION: Final = 0
_WHOLE_RECORD: Final = b"\x01"
_CRC32C_POLYNOMIAL: Final = 0x82F63B78
_CRC_OFFSET: Final = 0xA282EAD8
_32_BITS: Final = 0xFFFFFFFF


def forget_backup_peers(repository: Path, document: dict[str, Any]) -> None:
    """Delete the saved peers, if the configuration ``document`` has them in a LevelDB.

    The caller holds the lock of the repository. Raises ``OSError``.
    """
    spec = document["Datastore"]["Spec"]
    for mount in spec.get("mounts", [spec]):
        store = mount.get("child", mount)
        if store["type"] == "levelds" and mount.get("mountpoint", "/") == "/":
            _add_log(repository / store["path"])


def _add_log(database: Path) -> None:
    names = (_NUMBERED_FILE.fullmatch(path.name) for path in database.glob("*"))
    if not (numbers := [int(name[1]) for name in names if name]):
        return
    # LevelDB replays its logs in the order of their numbers. It skips a write whose sequence number is
    # below that of an earlier write, and it allows a gap.
    number = max(numbers) + 1
    batch = struct.pack("<QIBB", number * _WRITES_PER_FILE, 1, _DELETION, len(_KEY)) + _KEY
    record = _WHOLE_RECORD + batch
    staged = database / ".new-log"
    staged.write_bytes(struct.pack("<IH", _checksum(record), len(batch)) + record)
    publish(staged, database / f"{number:06}.log")


def _checksum(data: bytes) -> int:
    """Return the CRC-32C of ``data``, rotated and offset as LevelDB stores it."""
    crc = _32_BITS
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (_CRC32C_POLYNOMIAL if crc & 1 else 0)
    crc ^= _32_BITS
    return ((crc >> 15 | crc << 17) + _CRC_OFFSET) & _32_BITS
