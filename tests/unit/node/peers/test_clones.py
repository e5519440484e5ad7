"""The record of addresses. ``tests/simulation/founders/clones.py`` covers the search."""

from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio

from node.config import Folder
from node.errors import FolderError
from node.peers.clones import CloneCheck
from tests.support.node.cluster_fakes import OTHER, OWN
from tests.support.raft.fake_filesystem import FakeFileSystem

LOOPBACK, ORIGINAL, CLONE = (f"/ip4/{ip}/tcp/1" for ip in ("127.0.0.1", "192.0.2.1", "192.0.2.2"))


async def test_clone_finds_an_original_that_got_its_address_after_its_start(autojump_clock) -> None:
    files, folder = FakeFileSystem(), Folder(Path("/peer"))
    files.mkdir("/peer")
    original = CloneCheck(files, folder, OWN, [LOOPBACK])
    original.record([LOOPBACK])
    with trio.move_on_after(6):
        await original.keep_recording(lambda: [ORIGINAL, LOOPBACK])

    identify = AsyncMock(side_effect=lambda address: OWN if address == ORIGINAL else OTHER)
    with pytest.raises(FolderError, match=ORIGINAL):
        await CloneCheck(files, folder, OWN, [CLONE, LOOPBACK]).search(identify, AsyncMock(), ())
