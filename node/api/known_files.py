"""Remembers the CIDs of a folder's files on the client's disk, for ``add --skip-unchanged``.

Invariants:

1. A list belongs to one set of paths, one cluster, and one choice of the options that shape a file's CID.
2. A list has a checksum of its entries and of what it belongs to. With a wrong checksum it counts as empty,
   because a wrong CID or size would pin other content than the user's.
3. A list is replaced by a rename. Two uploads may lose each other's list, but never mix them.
4. All lists together take at most ``MAX_BYTES``. The least recently written ones go first.
"""

import os
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from node.api.upload_parts import Stamp

MAX_BYTES: Final = 256 * 1024 * 1024
"""A file takes about 80 bytes plus its path, so this is enough for about two million files."""
_LEAST_BYTES: Final = 16 * 1024
"""A smaller list counts as this size, which limits the number of lists."""
_FORMAT: Final = 1
_CHECKSUM_BYTES: Final = 32
_SHAPING_OPTIONS: Final = ("chunker", "cid-version", "hash", "layout", "raw-leaves")


class KnownFile(NamedTuple):
    """What an upload made of a file."""

    stamp: Stamp
    cid: bytes
    dag_bytes: int


class Listing(NamedTuple):
    """The result of one upload."""

    root: bytes
    files: dict[bytes, KnownFile]
    """The keys are the names of the upload's parts."""


class KnownFiles:
    """The list of one folder. Its methods block."""

    def __init__(
        self, paths: Sequence[str | os.PathLike[str]], cluster: str, query: Mapping[str, str]
    ) -> None:
        """``cluster`` is any text that tells one cluster from another."""
        self._paths = paths
        self._settings = _FORMAT, cluster, [query.get(name, "") for name in _SHAPING_OPTIONS]

    def load(self) -> Listing:
        """Return the stored list. It is empty if none can be read."""
        with suppress(OSError, msgspec.DecodeError):
            path = self._path()
            with path.open("rb") as file:
                checksum = file.read(_CHECKSUM_BYTES)
                data = file.read(min(MAX_BYTES, os.fstat(file.fileno()).st_size))
            if checksum == _checksum(path, data):
                return msgspec.msgpack.decode(data, type=Listing)
        return Listing(b"", {})

    def save(self, listing: Listing) -> None:
        """Replace the list, and remove old ones beyond the limit. Raises ``OSError``."""
        path, data = self._path(), msgspec.msgpack.encode(listing)
        if (size_bytes := _CHECKSUM_BYTES + len(data)) > MAX_BYTES:
            raise OSError(f"the list of {len(listing.files)} files exceeds {MAX_BYTES} bytes")
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        _remove_oldest(path, MAX_BYTES - max(size_bytes, _LEAST_BYTES))
        descriptor, new = tempfile.mkstemp(dir=path.parent)
        try:
            with os.fdopen(descriptor, "wb") as file:
                file.writelines([_checksum(path, data), data])
            Path(new).replace(path)
        finally:
            Path(new).unlink(missing_ok=True)

    def _path(self) -> Path:
        # Links are not resolved, so a link that moves to each new snapshot of a folder keeps its list.
        paths = sorted(os.path.abspath(path) for path in self._paths)  # noqa: PTH100
        return _folder() / sha256(ascii((paths, self._settings)).encode()).hexdigest()


def _folder() -> Path:
    """Return the folder of all lists, or raise ``OSError``."""
    for cache in (os.environ.get("XDG_CACHE_HOME", ""), os.path.expanduser("~/.cache")):  # noqa: PTH111
        if Path(cache).is_absolute():
            return Path(cache, "raft-node", "uploads")
    raise OSError("this user has no home folder")


def _checksum(path: Path, data: bytes) -> bytes:
    return sha256(path.name.encode() + data).digest()


def _remove_oldest(replaced: Path, room_bytes: int) -> None:
    """Remove the files beside ``replaced``, except for the newest ones that fit into ``room_bytes``."""
    others = []
    for path in replaced.parent.iterdir():
        with suppress(FileNotFoundError):  # Another upload may remove or rename it.
            others += [(path.lstat(), path)] if path != replaced else []
    for status, path in sorted(others, key=lambda other: -other[0].st_mtime_ns):
        if (room_bytes := room_bytes - max(status.st_size, _LEAST_BYTES)) < 0:
            path.unlink(missing_ok=True)
