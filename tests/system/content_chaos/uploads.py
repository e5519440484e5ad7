"""Makes the content of uploads, and remembers what the cluster has acknowledged."""

import random
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from tests.system.content_chaos.last_copies import EVERYWHERE

FACTORS: Final = (2, 2, 3, EVERYWHERE)
_SHARED_PIECES: Final = 12
_SMALL_CHUNK_BYTES: Final = 4096
_DEFAULT_CHUNK_BYTES: Final = 262_144
_MIB: Final = 2**20
_BOUNDARY: Final = "boundary-of-the-content-chaos"
_FORM_HEAD: Final = (
    f'--{_BOUNDARY}\r\nContent-Disposition: form-data; name="file"; filename="upload"\r\n'
    "Content-Type: application/octet-stream\r\n\r\n"
).encode()
_FORM_TAIL: Final = f"\r\n--{_BOUNDARY}--\r\n".encode()

Pieces = tuple[tuple[int, int], ...]
"""The seed and the size in bytes of each piece of a file."""


def content(pieces: Pieces, max_bytes: int = sys.maxsize) -> bytes:
    data = bytearray()
    for seed, size_bytes in pieces:
        if len(data) < max_bytes:
            data += random.Random(seed).randbytes(size_bytes)
    return bytes(data[:max_bytes])


@dataclass(slots=True)
class Upload:
    """A file, a folder or another DAG, which gets one pin."""

    files: Mapping[str, Pieces]
    """By the path below the root, which is empty for a single file. Another DAG has no files."""
    options: Mapping[str, str]
    factor: int
    """The latest factor that the cluster has acknowledged."""
    unknown_factors: set[int] = field(default_factory=set)
    """Those of requests that failed, and may have taken effect."""
    root: bytes = b""
    is_streamed: bool = False
    """Whether the request hides its length, as an upload from a pipe does. Only for a single file."""

    @property
    def size_bytes(self) -> int:
        return sum(size_bytes for pieces in self.files.values() for _, size_bytes in pieces)

    def request(self) -> dict[str, Any]:
        """Return the arguments for httpx. A single file is made while it is sent, because it may be huge."""
        if "" not in self.files:
            return {"files": self.parts()}
        headers = {"Content-Type": f"multipart/form-data; boundary={_BOUNDARY}"}
        if not self.is_streamed:
            headers["Content-Length"] = str(len(_FORM_HEAD) + self.size_bytes + len(_FORM_TAIL))
        return {"headers": headers, "content": self._form()}

    def _form(self) -> Iterator[bytes]:
        yield _FORM_HEAD
        yield from (content((piece,)) for piece in self.files[""])
        yield _FORM_TAIL

    def parts(self) -> list[tuple[str, tuple[str, bytes, str]]]:
        """Return the form for ``POST /add``, as httpx takes it."""
        parts, folders = [], set()
        for path, pieces in sorted(self.files.items()):
            names = f"upload{path}".split("/")
            for depth in range(1, len(names)):
                if (folder := "/".join(names[:depth])) not in folders:
                    folders.add(folder)
                    parts.append((folder, b"", "application/x-directory"))
            parts.append(("/".join(names), content(pieces), "application/octet-stream"))
        return [("file", part) for part in parts]


def plain_file(dice: random.Random, size_bytes: int, factor: int, *holders: str) -> Upload:
    """Return a file that shares no block. Without ``holders``, the cluster chooses them."""
    options = {"user-allocations": ",".join(holders)} if holders else {}
    return Upload({"": ((dice.getrandbits(64), size_bytes),)}, options, factor)


def large_file(dice: random.Random, mebibytes: int, factor: int) -> Upload:
    pieces = tuple((dice.getrandbits(64), _MIB) for _ in range(mebibytes))
    return Upload({"": pieces}, {}, factor, is_streamed=dice.random() < 0.7)


def folder_version(dice: random.Random, factor: int) -> Upload:
    """Return a new version of one folder. All versions share 8 MiB."""
    files = {f"/photos/{number}": ((_SHARED_PIECES + number, 2 * _MIB),) for number in range(4)}
    return Upload({"/notes": ((dice.getrandbits(64), 200_000),), **files}, {}, factor)


def make_upload(dice: random.Random) -> Upload:
    """Return an upload whose root no other upload has. Its other blocks may be shared."""

    def own(least_bytes: int, most_bytes: int) -> tuple[int, int]:
        return dice.getrandbits(64), dice.randint(least_bytes, most_bytes)

    def shared(most: int) -> Pieces:
        seeds = dice.choices(range(_SHARED_PIECES), k=dice.randint(1, most))
        return tuple((seed, _SMALL_CHUNK_BYTES) for seed in seeds)

    shapes = {"one block": 6, "some blocks": 5, "shared": 5, "folder": 5, "deep": 1, "large": 1}
    (shape,) = dice.choices(list(shapes), list(shapes.values()))
    files: dict[str, Pieces]
    if shape == "one block":
        files = {"": (own(16, _SMALL_CHUNK_BYTES),)}
    elif shape == "some blocks":
        files = {"": (own(5_000, 60_000),)}
    elif shape == "shared":
        files = {"": (*shared(6), own(16, 10_000))}
    elif shape == "folder":
        files = {f"/{name}": (own(16, 20_000),) for name in "abc"[: dice.randint(1, 3)]}
        files |= {"/inner/own": (own(16, 20_000),), "/inner/shared": shared(2)}
    elif shape == "deep":  # More leaves than the 174 that fit into one node.
        files = {"": (own(180 * _SMALL_CHUNK_BYTES, 200 * _SMALL_CHUNK_BYTES),)}
    else:  # From 2 MiB, a holder fetches an upload itself.
        files = {"": (own(1_000_000, 4_000_000),)}
    chunk_bytes = _DEFAULT_CHUNK_BYTES if shape == "large" else _SMALL_CHUNK_BYTES
    options = {"chunker": f"size-{chunk_bytes}", "cid-version": dice.choice("01")}
    return Upload(files, options, dice.choice(FACTORS))
