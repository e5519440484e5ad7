"""Gives a storage test its own directory, on the real file system or on a simulated one."""

import os
from dataclasses import dataclass

from raft_over_libp2p.storage.filesystem import FileSystem
from tests.support.raft.fake_filesystem import FakeFileSystem


@dataclass(frozen=True)
class Disk:
    """A file system and an empty directory on it, private to one test."""

    fs: FileSystem
    root: str

    def truncate(self, name: str, size: int) -> None:
        if isinstance(self.fs, FakeFileSystem):
            self.fs.open_file(f"{self.root}/{name}").truncate(size)
        else:
            os.truncate(f"{self.root}/{name}", size)
