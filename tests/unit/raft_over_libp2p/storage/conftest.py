from pathlib import Path

import pytest

from raft_over_libp2p.storage.filesystem import RealFileSystem
from tests.support.raft.disks import Disk
from tests.support.raft.fake_filesystem import FakeFileSystem


@pytest.fixture(params=["real", "fake"])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Disk:
    if request.param == "real":
        return Disk(RealFileSystem(), str(tmp_path))
    fs = FakeFileSystem()
    fs.mkdir("/root")
    return Disk(fs, "/root")
