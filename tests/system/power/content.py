"""Random folders to upload, and the check of a copy by its block files."""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from pinstate.cid import parse_cid, raw_sha256_cid
from tests.system.content_chaos.disks import Links, block_file, learn_links, read_good

FORM: Final = {"Content-Type": "multipart/form-data; boundary=b0undary"}
_PART: Final = (
    '--b0undary\r\nContent-Disposition: form-data; name="file"; filename="{}"\r\n'
    "Content-Type: application/{}\r\n\r\n"
)
_FILE_BYTES: Final = 6000


@dataclass(frozen=True, slots=True)
class Content:
    """A folder. If it is uploaded with raw leaves, each of its files is one block."""

    files: dict[str, bytes]

    @classmethod
    def random(cls, count: int) -> Content:
        return cls({f"file-{number}": os.urandom(_FILE_BYTES) for number in range(count)})

    @property
    def leaves(self) -> list[bytes]:
        return [raw_sha256_cid(data) for data in self.files.values()]

    def form(self) -> bytes:
        """Return the body of an upload."""
        parts = [_PART.format("folder", "x-directory").encode()]
        for name, data in self.files.items():
            parts.append(_PART.format(f"folder%2F{name}", "octet-stream").encode() + data)
        return b"\r\n".join([*parts, b"--b0undary--\r\n"])

    def count_present(self, repository: Path) -> int:
        """Count the files whose blocks have a block file, whatever is in it."""
        return sum(block_file(repository, leaf).exists() for leaf in self.leaves)

    def count_torn(self, repository: Path) -> int:
        """Count this folder's leaf blocks that are in ``repository`` with a wrong hash."""
        return sum(
            block_file(repository, leaf).exists() and read_good(repository, leaf) is None
            for leaf in self.leaves
        )

    def count_bad(self, root: str, repository: Path) -> int:
        """Count the blocks of the copy that are missing or have a wrong hash."""
        links: Links = {}
        learn_links(links, parse_cid(root), [repository])
        blocks = {parse_cid(root), *self.leaves}.union(*links.values())
        return sum(read_good(repository, cid) is None for cid in blocks)
