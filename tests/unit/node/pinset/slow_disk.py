"""A pinset on a disk whose reads the test controls."""

import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from node.pinset import reader
from node.pinset.database import Database, Position
from node.pinset.loading import load
from node.pinset.reader import Reader
from node.pinset.stored_state import StoredPinState
from node.pinset.writer import Writer
from pinstate.cid import raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from pinstate.pin_protobuf import encode_pin

CIDS = sorted(raw_sha256_cid(b"%d" % number) for number in range(300))


class Disk:
    """A database whose queries take ``query_s`` on the reader's clock."""

    def __init__(self, database: Database, patch: pytest.MonkeyPatch) -> None:
        self.now = self.query_s = 0.0
        self.loop_queries = 0
        self.state = StoredPinState(database.newest(), Reader(is_inline=False))
        self.writer = Writer(database)
        borrow = database._borrow

        def counted() -> object:
            self.now += self.query_s
            self.loop_queries += threading.current_thread() is threading.main_thread()
            return borrow()

        patch.setattr(database, "_borrow", counted)
        patch.setattr(reader, "monotonic", lambda: self.now)

    def write(self, *ops: LogOp) -> None:
        self.state = self.state.apply(ops).handed_to(self.writer, Position())
        self.writer.write(self.writer.added_steps)


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Disk]:
    with closing(load(tmp_path, [(cid, encode_pin(Pin.of(cid))) for cid in CIDS])) as database:
        disk = Disk(database, monkeypatch)
        with closing(disk.writer):
            yield disk
