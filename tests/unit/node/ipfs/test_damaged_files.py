"""An upload that meets a damaged file of a managed Kubo lets its repetition replace that file."""

from types import SimpleNamespace

import pytest
import trio

from node.blocks.upload_content import UploadContent
from node.errors import IPFSError
from node.ipfs.damaged_files import setting_unreadable_aside
from node.ipfs.integrity import Flaw
from node.rpc.causes import ipfs_error
from pinstate.cid import raw_sha256_cid
from tests.unit.node.kubo.flatfs import write_block


class Daemon:
    """Has one block, which a pin covers."""

    def __init__(self, repository, found, *, is_managed=True):
        self.path, self._found = write_block(repository, b"data", stored=b"date"), found
        config = SimpleNamespace(repository=repository)
        self.kubo = SimpleNamespace(config=config) if is_managed else None
        self.removal_lock = trio.Lock()

    async def read_checked(self, cid):
        assert raw_sha256_cid(b"data") == cid
        return self._found if self.path.exists() else Flaw.MISSING

    async def remove_if_altered(self, _cid):
        raise IPFSError("pinned via another block")

    async def blocks(self, root):
        yield root, b"date"


CASES = pytest.mark.parametrize(
    ("is_damaged", "is_managed"), [(True, True), (False, True), (True, False)]
)


@CASES
async def test_unreadable_file_is_renamed(tmp_path, is_damaged, is_managed):
    ipfs = Daemon(tmp_path, Flaw.UNREADABLE if is_damaged else b"data", is_managed=is_managed)

    with pytest.raises(IPFSError, match="input/output error") as raised:
        async with setting_unreadable_aside(ipfs):
            raise ipfs_error(f"read {ipfs.path}: input/output error")

    is_moved = is_damaged and is_managed
    assert is_moved == ("repeat the upload" in str(raised.value))
    assert b"date" == ipfs.path.with_suffix(".damaged" if is_moved else ".data").read_bytes()


@CASES
async def test_altered_file_of_a_pin_is_renamed(tmp_path, is_damaged, is_managed):
    ipfs = Daemon(tmp_path, Flaw.ALTERED if is_damaged else b"data", is_managed=is_managed)
    content = UploadContent(raw_sha256_cid(b"data"), ipfs, ipfs)
    content.altered = content.cid

    is_moved = await content.remove_altered()

    assert is_moved == (is_damaged and is_managed)
    assert b"date" == ipfs.path.with_suffix(".damaged" if is_moved else ".data").read_bytes()
