"""A real daemon cures a database that is damaged while it runs, and names the cure if it cannot."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
import trio

from tests.project.compatibility.write_data import cid_of, wait_for_content
from tests.support.kubo.server import on_loopback
from tests.support.kubo.stocked import StockedKubo
from tests.support.processes.daemons import Daemon, made_peers

pytestmark = pytest.mark.timeout(180)

KEPT, REMOVED, NEW = range(3)


def request(daemon: Daemon, method: str, number: int) -> None:
    daemon.wait_until(lambda status: status["leader"])
    with daemon.http() as http:
        http.request(method, f"/pins/{cid_of(number)}").raise_for_status()


def damage_and_use(daemon: Daemon, ipfs: StockedKubo) -> None:
    path = daemon.folder / "ipfs-pins.sqlite"
    path.mkdir()  # Unlike a permission, this also stops root.
    daemon.start()
    assert 2 == daemon.wait()
    assert "let the peer's user write this file" in daemon.said()
    path.rmdir()
    daemon.start()
    for number in KEPT, REMOVED:
        request(daemon, "POST", number)
    wait_for_content(ipfs, map(cid_of, [KEPT, REMOVED]))

    with closing(sqlite3.connect(path)) as record, path.open("r+b", buffering=0) as file:
        [(root,)] = record.execute("SELECT rootpage FROM sqlite_master WHERE name = 'forgotten'")
        record.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        file.seek((root - 1) * 4096)
        file.write(bytes(4096))
        record.execute("PRAGMA user_version = 0")  # The peer drops its cache of the pages.
    request(daemon, "DELETE", REMOVED)

    daemon.wait_for("it is replaced")
    request(daemon, "POST", NEW)
    wait_for_content(ipfs, map(cid_of, [KEPT, NEW]))
    assert 0 == daemon.stop()
    assert "Traceback" not in daemon.said()


async def test_daemon_recovers_from_an_unusable_record(tmp_path: Path, nursery) -> None:
    ipfs = StockedKubo()
    with made_peers(tmp_path, ipfs=(await on_loopback(ipfs, nursery),)) as [daemon]:
        await trio.to_thread.run_sync(damage_and_use, daemon, ipfs)
