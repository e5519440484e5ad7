"""Reads and damages the block files of Kubo, without asking Kubo."""

from __future__ import annotations

import base64
import hashlib
import random
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from node.ipfs.dag_pb import decode_node

DAMAGES: Final = ("block deleted", "block emptied", "bit flipped")
_RAW: Final = b"\x01\x55"
_DIGEST_BYTES: Final = 32
"""All uploads use SHA-256."""

Links = dict[bytes, tuple[bytes, ...]]
"""The CIDs that each block links to, by its CID."""


def block_file(repository: Path, cid: bytes) -> Path:
    """Return where Kubo's flatfs keeps the block."""
    key = base64.b32encode(cid[-_DIGEST_BYTES - 2 :]).decode().rstrip("=")
    return repository / "blocks" / key[-3:-1] / f"{key}.data"


def read_good(repository: Path, cid: bytes) -> bytes | None:
    """Return the block, or None if its file is missing or has another hash."""
    try:
        data = block_file(repository, cid).read_bytes()
    except FileNotFoundError:
        return None
    return data if hashlib.sha256(data).digest() == cid[-_DIGEST_BYTES:] else None


def learn_links(links: Links, root: bytes, repositories: Sequence[Path]) -> None:
    """Add the nodes below ``root`` to ``links``. A node that no repository has stays unknown."""
    if root not in links and not root.startswith(_RAW):
        copies = (read_good(repository, root) for repository in repositories)
        if data := next(filter(None, copies), None):
            links[root] = tuple(dict.fromkeys(link.cid for link in decode_node(data).links))
    for child in links.get(root, ()):
        learn_links(links, child, repositories)


def damage(repository: Path, cid: bytes, kind: str, dice: random.Random) -> bool:
    """Do one of ``DAMAGES`` to the file of a block. Return False if it is not good any longer."""
    path, data = block_file(repository, cid), bytearray(read_good(repository, cid) or b"")
    if not data:
        return False
    try:
        if kind == "block deleted":
            path.unlink()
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
