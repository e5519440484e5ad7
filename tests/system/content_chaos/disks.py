"""Reads and damages the block files of Kubo, and fills its disk, without asking Kubo."""

import base64
import hashlib
import json
import random
import shutil
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from blake3 import blake3

from node.ipld.dag_pb import decode_node
from pinstate.cid import read_varint, varint
from tests.support.processes.namespaces import mount_disk

DAMAGES: Final = ("block deleted", "block emptied", "bit flipped")
UNREADABLE: Final = "block unreadable"
SHA1: Final = 0x11
SHA256: Final = 0x12
HASHES: Final[Mapping[int, Callable[[bytes], bytes]]] = {
    SHA1: lambda data: hashlib.sha1(data, usedforsecurity=False).digest(),
    SHA256: lambda data: hashlib.sha256(data).digest(),
    0x13: lambda data: hashlib.sha512(data).digest(),
    0x16: lambda data: hashlib.sha3_256(data).digest(),
    0x19: lambda data: hashlib.shake_256(data).digest(64),
    0x1E: lambda data: blake3(data).digest(64),  # This length crashes Kubo's ``dag/export``.
    0xB220: lambda data: hashlib.blake2b(data, digest_size=32).digest(),
}
"""The hash functions by their multihash codes."""
_RAW: Final = b"\x01\x55"
_DISK_MIB: Final = 512

Links = dict[bytes, tuple[bytes, ...]]
"""The CIDs that each block links to, by its CID."""


def multihash_of(cid: bytes) -> bytes:
    return cid[read_varint(cid, 1)[1] :] if cid[0] == 1 else cid


def hash_block(data: bytes, code: int) -> bytes:
    """Return the multihash of ``data``."""
    digest = HASHES[code](data)
    return varint(code) + varint(len(digest)) + digest


def key_of(multihash: bytes) -> str:
    """Return the key of a block in Kubo's datastore."""
    return base64.b32encode(multihash).decode().rstrip("=")


def block_file(repository: Path, cid: bytes) -> Path:
    """Return where Kubo's flatfs keeps the block."""
    key = key_of(multihash_of(cid))
    return repository / "blocks" / key[-3:-1] / f"{key}.data"


def read_good(repository: Path, cid: bytes) -> bytes | None:
    """Return the block, or None if its file is missing, is unreadable or has another hash."""
    try:
        data = block_file(repository, cid).read_bytes()
    except OSError:
        return None
    multihash = multihash_of(cid)
    return data if hash_block(data, read_varint(multihash, 0)[0]) == multihash else None


def learn_links(links: Links, root: bytes, repositories: Sequence[Path]) -> None:
    """Add the dag-pb nodes below ``root`` to ``links``. A node that no repository has stays unknown."""
    waiting = [root]
    while waiting:
        cid = waiting.pop()
        if cid not in links and not cid.startswith(_RAW):
            copies = (read_good(repository, cid) for repository in repositories)
            if data := next(filter(None, copies), None):
                links[cid] = tuple(dict.fromkeys(link.cid for link in decode_node(data).links))
        waiting += links.get(cid, ())


def damage(repository: Path, cid: bytes, kind: str, dice: random.Random) -> bool:
    """Do ``UNREADABLE`` or one of ``DAMAGES`` to a block. Return False if it is not good any longer."""
    path, data = block_file(repository, cid), bytearray(read_good(repository, cid) or b"")
    if not data:
        return False
    try:
        if kind == "block deleted":
            path.unlink()
            return True
        if kind == UNREADABLE:
            # Nothing is mapped at the address 0, so a read fails with EIO, as at a bad sector.
            path.with_suffix(".link").symlink_to("/proc/self/mem")
            path.with_suffix(".link").replace(path)
            return True
        with path.open("r+b") as file:
            if kind == "block emptied":
                file.truncate()
            else:
                data[dice.randrange(len(data))] ^= 1 << dice.randrange(8)
                file.write(data)
    except FileNotFoundError:
        return False
    return True


def delete_if_unreadable(repository: Path, cid: bytes) -> None:
    if (path := block_file(repository, cid)).is_symlink():
        path.unlink(missing_ok=True)


def write_limit(repository: Path, limit_bytes: int) -> None:
    """Set ``StorageMax`` of a Kubo that does not run."""
    config = json.loads((repository / "config").read_text())
    config["Datastore"]["StorageMax"] = f"{limit_bytes}B"
    (repository / "config").write_text(json.dumps(config))


def mount_blocks(repository: Path) -> None:
    """Move the block files of a stopped Kubo to a file system of their own, which can be filled."""
    blocks = repository / "blocks"
    aside = blocks.rename(repository / "aside")
    mount_disk(blocks, _DISK_MIB)
    shutil.copytree(aside, blocks, dirs_exist_ok=True)
    shutil.rmtree(aside)


def unmount_blocks(repository: Path) -> None:
    """Undo :func:`mount_blocks` if it was done. The block files are kept."""
    if (blocks := repository / "blocks").is_mount():
        aside = shutil.copytree(blocks, repository / "aside", symlinks=True)
        # Another thread may be reading a block.
        subprocess.run(["umount", "--lazy", str(blocks)], check=True)
        aside.replace(blocks)


def leave_free(repository: Path, free_bytes: int | None) -> bool:
    """Resize the file system of :func:`mount_blocks`. None restores its first size.

    Returns False if Kubo has meanwhile written more than ``free_bytes``.
    """
    blocks = repository / "blocks"
    assert blocks.is_mount(), blocks
    used_bytes = shutil.disk_usage(blocks).used
    size = (
        f"{_DISK_MIB}m" if free_bytes is None else max(1, used_bytes + free_bytes)
    )  # 0 is no limit.
    command = ["mount", "-o", f"remount,size={size}", str(blocks)]
    return subprocess.run(command, check=False, capture_output=True).returncode == 0


def stop_compactions(repository: Path) -> None:
    """Keep pebble from merging its new tables. A merge that meets a flipped bit would end Kubo, too."""
    config = json.loads((repository / "config").read_text())
    config["Datastore"]["Spec"] |= {"l0CompactionThreshold": 1000, "l0StopWritesThreshold": 2000}
    (repository / "config").write_text(json.dumps(config))


def flip_in_tables(repository: Path, marker: bytes) -> bool:
    """Flip the bit after ``marker`` in pebble's tables, and tell whether one has it. A second call undoes that."""
    is_found = False
    for path in repository.glob("pebbleds/*.sst"):
        data = bytearray(path.read_bytes())
        if (offset := data.find(marker)) >= 0:
            data[offset + len(marker)] ^= 1
            path.write_bytes(data)
            is_found = True
    return is_found
