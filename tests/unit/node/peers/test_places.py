"""The file that records the member behind each address."""

import threading
from pathlib import Path

import pytest

from node.peers.places import MAX_PLACES, Holder, Places
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.storage.filesystem import RealFileSystem
from tests.support.raft.fake_filesystem import FakeFileSystem

ENTRIES = ("/ip4/10.0.0.1/tcp/9096", "/ip4/10.0.0.2/tcp/9096")


async def test_restart_finds_the_entries_and_the_latest_names(tmp_path: Path) -> None:
    names = [f"/dns4/n{number}/tcp/9096" for number in range(MAX_PLACES)]
    holders = dict.fromkeys((*ENTRIES, *names, "/ip4/10.0.0.3/tcp/9096"), Holder("a"))

    await Places(RealFileSystem(), tmp_path, ENTRIES).update(holders)

    assert [*ENTRIES, *names[2:]] == list(Places(RealFileSystem(), tmp_path, ENTRIES).holders)


def test_damaged_file_is_refused(tmp_path: Path) -> None:
    (tmp_path / "FOUNDERS").write_text('{"seats": [')

    with pytest.raises(StorageError, match="FOUNDERS is damaged"):
        Places(RealFileSystem(), tmp_path, ENTRIES)


async def test_event_loop_does_not_wait_for_the_disk() -> None:
    files, writers = FakeFileSystem(), set()
    files.mkdir("/raft")
    files.after_change = lambda: writers.add(threading.current_thread())

    await Places(files, Path("/raft"), ENTRIES).update({ENTRIES[0]: Holder("a")})

    assert [False] == [writer is threading.current_thread() for writer in writers]
